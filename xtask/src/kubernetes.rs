//! The Kubernetes releases that tests run on. Each version is defined in one place.

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};

use anyhow::Result;
use clap::ValueEnum;

use crate::paths;
use crate::progress::step;
use crate::shell::program;

/// The oldest release that the CRDs and the chart install on.
const MINIMUM: &str = "1.28.15";

pub(crate) const PROGRAMS: [&str; 5] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "kube-proxy",
];

static SELECTED: OnceLock<Release> = OnceLock::new();
static BUILDING: Mutex<()> = Mutex::new(());

#[derive(Clone, Copy, Default, PartialEq, ValueEnum)]
pub(crate) enum Release {
    /// The newest release that conda-forge has. The others must be compiled.
    #[default]
    Prebuilt,
    /// The oldest release that Kubernetes supports.
    OldestSupported,
    /// The current release.
    Newest,
}

impl Release {
    pub(crate) const fn version(self) -> &'static str {
        match self {
            Self::Prebuilt => "1.34.3",
            Self::OldestSupported => "1.35.12",
            Self::Newest => "1.37.3",
        }
    }

    /// Selects the release for every cluster that this run starts.
    pub(crate) fn select(self) {
        SELECTED.get_or_init(|| self);
    }

    pub(crate) fn selected() -> Self {
        SELECTED.get().copied().unwrap_or_default()
    }

    /// The folder with this release's server binaries.
    pub(crate) fn folder(self) -> Result<PathBuf> {
        if self == Self::Prebuilt {
            paths::bin()
        } else {
            folder(self.version())
        }
    }

    /// Compiles this release's server binaries, unless they are prebuilt.
    pub(crate) fn compile(self) -> Result<()> {
        if self != Self::Prebuilt {
            build(self.version(), self.folder()?, &PROGRAMS)?;
        }
        Ok(())
    }
}

/// Returns the path of the API server binary for version [`MINIMUM`].
pub(crate) fn minimum_api_server() -> Result<PathBuf> {
    Ok(build(MINIMUM, folder(MINIMUM)?, &PROGRAMS[..1])?.join(PROGRAMS[0]))
}

fn folder(version: &str) -> Result<PathBuf> {
    Ok(paths::cache()?.join(format!("kubernetes-{version}")))
}

fn build(version: &str, folder: PathBuf, programs: &[&str]) -> Result<PathBuf> {
    let _building = BUILDING.lock();
    let stamp = folder.join(".built");
    if !fs::read_to_string(&stamp).is_ok_and(|built| built == version) {
        step(
            &format!("compiling Kubernetes {version}, which takes minutes"),
            || {
                program(paths::root().join("tests/cluster/build.sh"))
                    .arg(version)
                    .arg(&folder)
                    .args(programs)
                    .quiet()
            },
        )?;
        fs::write(stamp, version)?;
    }
    Ok(folder)
}
