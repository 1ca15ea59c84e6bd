//! Runs the quick start with what users bring: a stock Debian, the image from the Dockerfile, and the
//! programs from `cargo install`. The scripts are in `tests/systems`.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::progress::step;
use crate::shell::{Run, both, program};
use crate::{checkout, debian, images, paths, quick_start, tools};

/// Debian 12 has nothing but what its installer adds, which shows a missing package.
pub(super) fn debian_12() -> Result<()> {
    stock_machine("bookworm", &[])
}

/// Debian 13 already runs services, which must not be disturbed.
pub(super) fn debian_13() -> Result<()> {
    stock_machine("trixie", &["docker.io", "docker-cli", "postgresql"])
}

fn stock_machine(release: &str, services: &[&str]) -> Result<()> {
    const INSTALLER: &str = "--include=linux-image-amd64,systemd-sysv,udev,dbus,apparmor,zstd";
    let programs = [
        "xtask",
        "xtask-preflight",
        "volumes",
        "rivvend",
        "rivven-operator",
    ];
    let programs = [&programs[..], &images::BESIDE_OPERATOR].concat();
    let system = || {
        tools::for_cluster()?;
        tools::optimized_broker()?;
        debian::install(debian::FOR_MACHINES)?;
        debian::system(&format!("debian-{release}"), release, &[INSTALLER])
    };
    let (system, ()) = both(system, || checkout::build(&programs))?;
    step(
        &format!("running the quick start on Debian {release}"),
        || {
            script("machine.sh")?
                .env("RIVVEN_SERVICES", services.join(" "))
                .arg(system)
                .args(programs.into_iter().map(checkout::path))
                .show()
        },
    )
}

/// Returns the path of the image's archive.
pub(super) fn image_from_dockerfile() -> Result<PathBuf> {
    // The official image of Rust adds these packages to Debian's slim one.
    const SLIM: [&str; 2] = [
        "--variant=minbase",
        "--include=ca-certificates,gcc,libc6-dev",
    ];
    debian::install(debian::FOR_IMAGE)?;
    let system = debian::system("debian-slim", "bookworm", &SLIM)?;
    let archive = paths::cache()?.join("rivven-operator.tar");
    let build = script("dockerfile.sh")?
        .arg(system)
        .arg(images::operator())
        .arg(&archive);
    let printed = step("building the Dockerfile", || build.followed())?;
    println!("{printed}");
    Ok(archive)
}

pub(super) fn quick_start_with(archive: &Path, cluster: Cluster) -> Result<()> {
    cluster.up_without_operator(&[])?;
    cluster.script("import.sh")?.arg(archive).quiet()?;
    quick_start::test(cluster)
}

/// Installs the operator from a git URL. Then installs all shipped programs from their packaged crates, and runs the quick
/// start with those.
pub(super) fn quick_start_after_install(cluster: Cluster) -> Result<()> {
    let root = paths::cache()?.join("packages/installed");
    let from = |source| anyhow::Ok(script("packages.sh")?.arg(source).arg(&root));
    let install = from("git")?.arg("rivven-operator");
    step("installing from a git URL", || install.followed())?;
    let operator = program(root.join("bin/rivven-operator"));
    let version = operator.arg("--version").read()?;
    ensure!(version.contains(env!("CARGO_PKG_VERSION")), "{version}");
    let install = from("crates")?.args(checkout::shipped());
    step("installing from the packaged crates", || install.followed())?;
    cluster.up_without_operator(&[])?;
    cluster.load_operator(&root.join("bin/rivven-operator"))?;
    quick_start::test(cluster)?;
    let plugin = cluster.client(&root.join("bin/kubectl-rivven"));
    let status = plugin.arg("status").read()?;
    ensure!(status.contains("quickstart"), "{status}");
    Ok(())
}

/// Each script has its own mount namespace, so that an interrupted run leaves no mount.
fn script(name: &str) -> Result<Run> {
    let script = program("unshare")
        .arg("--mount")
        .arg(paths::root().join("tests/systems").join(name));
    Ok(script
        .env("RIVVEN_CACHE", paths::cache()?)
        .dir(paths::root()))
}
