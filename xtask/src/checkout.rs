//! Builds this checkout. Everything shares the build of `cargo test`, except for long suites and
//! measurements, which are optimized and static.
//!
//! No command selects a package, because cargo would then choose other features and compile everything again.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;

use crate::paths;
use crate::progress::step;
use crate::shell::{Run, program};

pub(crate) const TARGET: &str = "x86_64-unknown-linux-gnu";
/// Static programs, for images that hold nothing else.
pub(crate) const STATIC: &str = "-C target-feature=+crt-static";

static IS_OPTIMIZED: AtomicBool = AtomicBool::new(false);
static RELEASED: OnceLock<PathBuf> = OnceLock::new();

/// Selects the optimized profile. Call it before the first build.
pub(crate) fn optimize() {
    IS_OPTIMIZED.store(true, Ordering::Relaxed);
}

/// Makes a cargo command build static programs.
pub(crate) fn statically(cargo: Run) -> Run {
    cargo.args(["--target", TARGET]).env("RUSTFLAGS", STATIC)
}

/// A cargo command for all packages of this checkout.
pub(crate) fn cargo(what: &str) -> Run {
    let cargo = program("cargo").args([what, "--locked"]).dir(paths::root());
    if IS_OPTIMIZED.load(Ordering::Relaxed) {
        statically(cargo).arg("--profile=local")
    } else {
        cargo
    }
}

/// Builds programs of this checkout.
pub(crate) fn build(names: &[&str]) -> Result<()> {
    if xtask_preflight::prebuilt_programs().is_some() {
        return Ok(());
    }
    step(&format!("building {}", names.join(", ")), || {
        // There are no examples, but the flag enables the features that the tests enable.
        let build = cargo("build").arg("--examples");
        let build = build.args(names.iter().flat_map(|name| ["--bin", name]));
        build.followed().map(|warnings| eprint!("{warnings}"))
    })
}

/// The folder in which [`build`] puts programs.
pub(crate) fn folder() -> PathBuf {
    let xtask = std::env::current_exe().unwrap_or_default();
    if IS_OPTIMIZED.load(Ordering::Relaxed) {
        static_folder("local")
    } else {
        xtask.parent().map(Path::to_owned).unwrap_or_default()
    }
}

fn static_folder(profile: &str) -> PathBuf {
    let xtask = std::env::current_exe().unwrap_or_default();
    let target = xtask.ancestors().nth(2).unwrap_or(&xtask);
    target.join(TARGET).join(profile)
}

/// The path of a built program.
pub(crate) fn path(name: &str) -> PathBuf {
    let released = RELEASED.get().filter(|released| released.ends_with(name));
    released.cloned().unwrap_or_else(|| folder().join(name))
}

/// Builds a program with the release profile, which takes minutes.
pub(crate) fn released(name: &str) -> Result<PathBuf> {
    step(&format!("building {name} as it is released"), || {
        let build = statically(program("cargo").args(["build", "--release", "--locked"]));
        let build = build.args(["--package", name, "--bin", name]);
        build.dir(paths::root()).quiet()
    })?;
    Ok(static_folder("release").join(name))
}

/// Builds the released operator, and makes [`path`] return it from now on.
pub(crate) fn use_released() -> Result<()> {
    let operator = released("rivven-operator")?;
    println!("the release build has {} bytes", operator.metadata()?.len());
    RELEASED.get_or_init(|| operator);
    Ok(())
}
