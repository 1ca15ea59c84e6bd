//! Installs or unpacks Debian packages, and creates Debian systems in folders. Starts no service.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};

use crate::paths;
use crate::progress::step;
use crate::shell::{Run, program};

pub(crate) const FOR_CLUSTER: &[&str] = &[
    "conntrack",
    "iproute2",
    "iptables",
    "kmod",
    "libseccomp2",
    "openssl",
    "xfsprogs",
];
pub(crate) const FOR_PIPELINES: &[&str] = &[POSTGRESQL, "python3-venv"];
pub(crate) const FOR_TESTS: &[&str] = &["curl", "e2fsprogs", "jq", "strace", "time"];
pub(crate) const FOR_SYSTEMS: &[&str] = &["debian-archive-keyring", "debootstrap"];
pub(crate) const FOR_MACHINES: &[&str] = &["e2fsprogs", "qemu-system-x86"];
pub(crate) const FOR_IMAGE: &[&str] = &["buildah"];

const POSTGRESQL: &str = "postgresql";
/// While this file exists, installing PostgreSQL creates no server that would take port 5432 at every boot.
const NO_SERVER: &str = "/etc/postgresql-common/createcluster.d/rivven-operator.conf";

/// Serializes the use of apt, and knows whether this process has updated the package lists.
struct Apt {
    is_updated: bool,
}

impl Apt {
    fn lock() -> MutexGuard<'static, Self> {
        static APT: Mutex<Apt> = Mutex::new(Apt { is_updated: false });
        APT.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn command(&mut self) -> Run {
        if !std::mem::replace(&mut self.is_updated, true)
            && let Err(error) = program("apt-get").arg("update").quiet()
        {
            // One broken third-party source must not keep Debian's packages from being installed.
            println!("    continuing with the package lists that exist: {error:#}");
        }
        program("apt-get")
            // Unattended upgrades hold the lock for minutes after a boot.
            .args(["--yes", "-o", "DPkg::Lock::Timeout=600"])
            .env("DEBIAN_FRONTEND", "noninteractive")
            // Otherwise Ubuntu restarts every service whose libraries are outdated.
            .env("NEEDRESTART_SUSPEND", "1")
    }
}

/// Returns the packages that [`install`] would install.
pub(crate) fn missing<'a>(packages: &[&'a str]) -> Vec<&'a str> {
    packages
        .iter()
        .copied()
        .filter(|package| !is_installed(package))
        .collect()
}

fn is_installed(package: &str) -> bool {
    if package == POSTGRESQL {
        // Any version will do, and the package would add the newest beside it.
        return postgres_version().is_some();
    }
    let status =
        program("dpkg-query").args(["--show", "--showformat=${db:Status-Status}\n", package]);
    status
        .read()
        .is_ok_and(|status| status.lines().any(|line| line == "installed"))
}

/// The newest major version of PostgreSQL that is installed.
fn postgres_version() -> Option<String> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions
        .filter(|version| version.path().join("bin/initdb").exists())
        .filter_map(|version| version.file_name().into_string().ok())
        .max()
}

pub(crate) fn postgres_extensions() -> Result<()> {
    install(&[POSTGRESQL])?;
    let version = postgres_version().context("PostgreSQL is not in /usr/lib/postgresql")?;
    let [repack, partman] = ["repack", "partman"].map(|it| format!("postgresql-{version}-{it}"));
    install(&[&repack, &partman])
}

pub(crate) fn install(packages: &[&str]) -> Result<()> {
    let mut apt = Apt::lock();
    let missing = missing(packages);
    if missing.is_empty() {
        return Ok(());
    }
    step(
        &format!("installing Debian's {}", missing.join(", ")),
        || {
            if let Some(folder) = Path::new(NO_SERVER)
                .parent()
                .filter(|_| missing.contains(&POSTGRESQL))
            {
                fs::create_dir_all(folder)?;
                fs::write(NO_SERVER, "create_main_cluster = false\n")?;
            }
            let install = apt
                .command()
                .args(["install", "--no-install-recommends", "--no-remove"]);
            let installed = install.args(&missing).quiet();
            let _ = fs::remove_file(NO_SERVER);
            installed
        },
    )
}

/// Unpacks packages into the cache instead of installing them, which would start their servers at
/// boot. `a|b` means the first package that this release has.
pub(crate) fn unpacked(name: &str, packages: &[&str]) -> Result<PathBuf> {
    const UNPACK: &str = r#"for file in *.deb; do dpkg-deb --extract "$file" .; rm "$file"; done"#;
    let mut apt = Apt::lock();
    cached(name, &packages.join(" "), |root| {
        let exists = |name: &&str| {
            program("apt-get")
                .args(["download", "--print-uris", name])
                .succeeds()
        };
        let chosen = packages.iter().map(|&names| match names.rsplit_once('|') {
            Some((others, last)) => others.split('|').find(exists).unwrap_or(last),
            None => names,
        });
        apt.command()
            .arg("download")
            .args(chosen)
            .dir(root)
            .quiet()?;
        program("bash").args(["-euc", UNPACK]).dir(root).quiet()
    })
}

/// Creates a Debian system in the cache, with these options of `debootstrap`.
pub(crate) fn system(name: &str, release: &str, options: &[&str]) -> Result<PathBuf> {
    install(FOR_SYSTEMS)?;
    cached(name, &format!("{release} {}", options.join(" ")), |root| {
        // With a mount namespace of its own, an interrupted run leaves no mount in the folder.
        let debootstrap = program("unshare").args(["--mount", "debootstrap", "--force-check-gpg"]);
        debootstrap.args(options).arg(release).arg(root).quiet()
    })
}

/// Fills an empty folder of the cache, unless that was completed with the same `key`.
fn cached(name: &str, key: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let root = paths::cache()?.join(name);
    let stamp = root.join(".unpacked");
    if !fs::read_to_string(&stamp).is_ok_and(|filled| filled == key) {
        step(&format!("unpacking {name}"), || {
            let _ = fs::remove_dir_all(&root);
            fs::create_dir_all(&root)?;
            fill(&root)?;
            Ok(fs::write(stamp, key)?)
        })?;
    }
    Ok(root)
}
