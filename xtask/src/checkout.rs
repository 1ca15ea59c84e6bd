//! Builds this checkout for the local Kubernetes and the tests, static and lightly optimized.
//!
//! Each build covers the whole workspace, so that programs and tests share compiled dependencies.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, OnceLock, PoisonError};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::paths;
use crate::progress::{Progress, step};
use crate::shell::{Run, program};
use crate::tools::{TARGET, static_cargo};

static PROFILE: OnceLock<&str> = OnceLock::new();
static OVERRIDE: OnceLock<&str> = OnceLock::new();

/// The programs that this process has built.
static BUILT: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

static RELEASED: OnceLock<PathBuf> = OnceLock::new();

/// Selects the profile that optimizes every measured program. Call it before the first build.
pub(crate) fn optimize() {
    PROFILE.get_or_init(|| "local");
}

/// Leaves the operator unoptimized, because optimizing it takes minutes on a single core. Only the
/// tests on the model gain that time back. Call it before the first build.
pub(crate) fn skip_optimizing_the_operator() {
    OVERRIDE.get_or_init(|| "--config=profile.quick.package.rivven-operator.opt-level=0");
}

fn profile() -> &'static str {
    PROFILE.get_or_init(|| "quick")
}

fn is_built(name: &str) -> bool {
    xtask_preflight::prebuilt_programs().is_some()
        || BUILT
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .contains(name)
}

/// The folder in which cargo puts programs.
fn output() -> PathBuf {
    paths::root().join("target").join(TARGET).join(profile())
}

/// The folder with a link to each built program. If the cache is on another file system, every build
/// deletes and copies cargo's own files again, while another thread may be putting them into an image.
fn programs() -> PathBuf {
    xtask_preflight::prebuilt_programs().unwrap_or_else(|| output().join("programs"))
}

/// Records that a program was built, and links it into [`programs`].
fn record(name: &str) -> Result<()> {
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if !built.contains(name) {
        let link = programs().join(name);
        fs::create_dir_all(programs())?;
        if link.exists() {
            fs::remove_file(&link)?;
        }
        fs::hard_link(output().join(name), &link).with_context(|| link.display().to_string())?;
        built.insert(name.to_owned());
    }
    Ok(())
}

/// Builds programs of this checkout.
pub(crate) fn build(names: &[&str]) -> Result<()> {
    let missing: Vec<&str> = names
        .iter()
        .copied()
        .filter(|name| !is_built(name))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    step(&format!("building {}", missing.join(", ")), || {
        let which = missing.iter().flat_map(|name| ["--bin", name]);
        // There are no examples, but the flag enables the features that the tests enable. Without it,
        // the demo and the tests would each compile most dependencies.
        let warnings = cargo_build()?.arg("--examples").args(which).followed()?;
        eprint!("{warnings}");
        Ok(())
    })?;
    missing.into_iter().try_for_each(record)
}

/// Builds a program of this checkout, and returns its path.
pub(crate) fn built(name: &str) -> Result<PathBuf> {
    build(&[name])?;
    Ok(path(name))
}

/// The path at which [`build`] puts a program.
pub(crate) fn path(name: &str) -> PathBuf {
    if let Some(released) = RELEASED.get().filter(|released| released.ends_with(name)) {
        return released.clone();
    }
    programs().join(name)
}

/// Builds a program with the release profile, which takes minutes.
pub(crate) fn released(name: &str) -> Result<PathBuf> {
    step(&format!("building {name} as it is released"), || {
        let build = static_cargo().args(["build", "--release", "--locked", "--target", TARGET]);
        build
            .args(["--package", name, "--bin", name])
            .dir(paths::root())
            .quiet()
    })?;
    Ok(paths::root()
        .join("target")
        .join(TARGET)
        .join("release")
        .join(name))
}

/// Builds the released operator, and makes [`path`] return it from now on.
pub(crate) fn use_released() -> Result<()> {
    let operator = released("rivven-operator")?;
    println!("the release build has {} bytes", operator.metadata()?.len());
    RELEASED.get_or_init(|| operator);
    Ok(())
}

/// A test program.
pub(crate) struct Test {
    /// The folder of its package.
    pub(crate) package: PathBuf,
    file: PathBuf,
}

impl Test {
    /// Whether this is the test program `name` of the package in `folder`.
    pub(crate) fn is(&self, folder: &Path, name: &str) -> bool {
        let file = self
            .file
            .file_name()
            .and_then(|file| file.to_str()?.rsplit_once('-'));
        self.package == folder && file.is_some_and(|(stem, _)| stem == name)
    }

    /// Returns the names of its tests that contain one of `filters`, or of all.
    pub(crate) fn names(&self, filters: &[String]) -> Result<Vec<String>> {
        let list = self.run().args(["--list", "--format=terse"]);
        let list = list.args(filters).read()?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }

    /// The command that runs the program as `cargo test` would.
    pub(crate) fn run(&self) -> Run {
        program(&self.file)
            .dir(&self.package)
            .env("CARGO_MANIFEST_DIR", &self.package)
    }
}

impl std::fmt::Display for Test {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.file.display())
    }
}

/// The result of a build.
pub(crate) struct Built {
    pub(crate) tests: Vec<Test>,
    /// How often the compiler or clippy warned.
    pub(crate) warnings: usize,
}

/// Builds the programs, and the test programs that the cargo options in `which` select.
pub(crate) fn tests(which: &[&str]) -> Result<Built> {
    let build = cargo_build()?.args(["--quiet", "--bins", "--message-format=json"]);
    let mut child = build.args(which).command().stdout(Stdio::piped()).spawn()?;
    let (mut tests, mut warnings) = (Vec::new(), 0);
    for line in BufReader::new(child.stdout.take().context("the output of cargo")?).lines() {
        let message: Value = serde_json::from_str(&line?)?;
        if let Some(name) = message["target"]["name"].as_str() {
            Progress::current().update(&format!("compiled {name}"));
        }
        if let Some(printed) = message["message"]["rendered"].as_str() {
            eprint!("{printed}");
            warnings += 1;
        }
        let (Some(file), Some(manifest)) = (
            message["executable"].as_str(),
            message["manifest_path"].as_str(),
        ) else {
            continue;
        };
        if message["target"]["kind"][0] == "bench" {
            continue;
        }
        if message["profile"]["test"] == true {
            let package = Path::new(manifest)
                .parent()
                .context("a manifest in a folder")?
                .to_owned();
            tests.push(Test {
                package,
                file: file.into(),
            });
        } else if let Some(name) = message["target"]["name"].as_str() {
            record(name)?;
        }
    }
    if !child.wait()?.success() {
        bail!("the tests could not be built");
    }
    // Sort, so that the order does not depend on which build finished first.
    tests.sort_by(|a, b| (&a.package, &a.file).cmp(&(&b.package, &b.file)));
    Ok(Built { tests, warnings })
}

/// The command that runs the doc tests.
pub(crate) fn examples() -> Result<Run> {
    Ok(cargo("test")?.args(["--workspace", "--doc", "--quiet"]))
}

/// If Clippy is installed, it replaces rustc for this workspace, so that one pass both builds and
/// lints the code.
const CLIPPY: &str = "clippy-driver";

pub(crate) fn has_clippy() -> bool {
    static INSTALLED: OnceLock<bool> = OnceLock::new();
    *INSTALLED.get_or_init(|| program(CLIPPY).arg("--version").succeeds())
}

fn cargo_build() -> Result<Run> {
    Ok(cargo("build")?.args(["--workspace"]))
}

/// All checkouts share one build directory, so a new clone compiles no dependency. Their own crates
/// stay apart, because cargo hashes the path of the workspace's wrapper into the names of their files.
fn cargo(what: &str) -> Result<Run> {
    let cargo = static_cargo()
        .args([what, "--profile", profile(), "--locked", "--target", TARGET])
        .args(OVERRIDE.get())
        .env("CARGO_BUILD_BUILD_DIR", paths::cache()?.join("build"))
        .env(
            "RUSTC_WORKSPACE_WRAPPER",
            paths::root().join("xtask/compiler.sh"),
        );
    Ok(cargo
        .env("RIVVEN_CLIPPY", if has_clippy() { CLIPPY } else { "" })
        .dir(paths::root()))
}
