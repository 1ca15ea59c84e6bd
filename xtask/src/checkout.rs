//! Builds this checkout. Everything shares the build of `cargo test`, except for most long suites, which are
//! optimized and static, and the one release build, which is both published and measured.
//!
//! No other build selects a package, because cargo would then choose other features and compile everything again.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;

use crate::linking::{STATIC, TARGET, statically};
use crate::progress::{note, step};
use crate::shell::{Run, program};
use crate::{images, paths, tools};

static IS_OPTIMIZED: AtomicBool = AtomicBool::new(false);
static RELEASED: OnceLock<PathBuf> = OnceLock::new();

/// Selects the profile of the following builds.
pub(crate) fn set_optimized(is_optimized: bool) {
    IS_OPTIMIZED.store(is_optimized, Ordering::Relaxed);
}

pub(crate) fn is_optimized() -> bool {
    IS_OPTIMIZED.load(Ordering::Relaxed)
}

/// A cargo command for all packages of this checkout.
pub(crate) fn cargo(what: &str) -> Run {
    let cargo = program("cargo").args([what, "--locked"]).dir(paths::root());
    if is_optimized() {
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
    let warnings = step(&format!("building {}", names.join(", ")), || {
        build_command(names).followed()
    })?;
    warnings.lines().for_each(note);
    Ok(())
}

fn build_command(names: &[&str]) -> Run {
    // There are no examples, but the flag enables the features that the tests enable.
    let build = cargo("build").arg("--examples");
    build.args(names.iter().flat_map(|name| ["--bin", name]))
}

/// Builds programs from the sources of another commit, and returns their folder. The dependencies
/// that this checkout has compiled are used again.
pub(crate) fn build_other(sources: &Path, names: &[&str]) -> Result<PathBuf> {
    let output = sources.join("target");
    build_command(names)
        .dir(sources)
        .env("CARGO_BUILD_BUILD_DIR", target())
        .env("CARGO_TARGET_DIR", &output)
        .env("CARGO_INCREMENTAL", "0")
        // As in this checkout's manifest. With other build scripts, cargo would compile the dependencies again.
        .env("CARGO_PROFILE_DEV_BUILD_OVERRIDE_CODEGEN_UNITS", "16")
        // A wrapper gives the workspace's crates other file names, so they do not replace those of this checkout.
        .env("RUSTC_WORKSPACE_WRAPPER", "env")
        .quiet()?;
    Ok(output.join(folder().strip_prefix(target())?))
}

/// The folder in which [`build`] puts programs.
pub(crate) fn folder() -> PathBuf {
    let xtask = std::env::current_exe().unwrap_or_default();
    if is_optimized() {
        static_folder(TARGET, "local")
    } else {
        xtask.parent().map(Path::to_owned).unwrap_or_default()
    }
}

fn static_folder(platform: &str, profile: &str) -> PathBuf {
    target().join(platform).join(profile)
}

/// Cargo's target folder.
pub(crate) fn target() -> PathBuf {
    let xtask = std::env::current_exe().unwrap_or_default();
    xtask.ancestors().nth(2).unwrap_or(&xtask).to_owned()
}

/// The path of a built program.
pub(crate) fn path(name: &str) -> PathBuf {
    match RELEASED.get() {
        Some(released) if shipped().any(|it| it == name) => released.join(name),
        _ => folder().join(name),
    }
}

/// The programs of a release.
pub(crate) fn shipped() -> impl Iterator<Item = &'static str> {
    ["rivven-operator", "kubectl-rivven"]
        .into_iter()
        .chain(images::BESIDE_OPERATOR)
}

/// The Rust target of this machine.
pub(crate) fn host() -> Result<String> {
    let rustc = program("rustc").args(["--print", "host-tuple"]);
    Ok(rustc.dir(paths::root()).read()?.trim().to_owned())
}

/// Builds the programs as they are released, and returns their folder. They are built together, because
/// each alone would get other features of its dependencies, and so be another program.
pub(crate) fn released() -> Result<PathBuf> {
    let host = host()?;
    let build = program(tools::cargo_auditable()?)
        .args([
            "auditable",
            "build",
            "--release",
            "--locked",
            "--target",
            &host,
        ])
        .args(shipped().flat_map(|name| ["--package", name]))
        .env("RUSTFLAGS", STATIC)
        .dir(paths::root());
    step("building the programs as they are released", || {
        build.quiet()
    })?;
    Ok(static_folder(&host, "release"))
}

/// Builds the released programs, and makes [`path`] return them from now on.
pub(crate) fn use_released() -> Result<()> {
    let folder = released()?;
    RELEASED.get_or_init(|| folder);
    Ok(())
}
