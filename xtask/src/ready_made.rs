//! Installs prebuilt programs from conda-forge. That takes seconds, while building them takes minutes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, ensure};

use crate::paths;
use crate::progress::{note, step};
use crate::shell::{Run, program};

/// Serializes installs, so that a second thread finds the programs already installed.
static INSTALLING: Mutex<()> = Mutex::new(());

pub(crate) fn is_available() -> bool {
    program("micromamba").arg("--version").succeeds()
}

/// Installs the programs of these packages into `bin`, if they are missing. Returns `false` if
/// `micromamba` is missing or fails, and the caller must build them.
pub(crate) fn install(
    bin: &Path,
    name: &str,
    packages: &[&str],
    programs: &[&str],
) -> Result<bool> {
    let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    let (stamp, key) = (bin.join(format!(".{name}")), packages.join(" "));
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == key) {
        return Ok(true);
    }
    if !is_available() {
        return Ok(false);
    }
    let root = paths::cache()?.join("ready-made").join(name);
    let made = root.join("made");
    let install = create(&root, &made, packages);
    let installed = step(&format!("installing {key}"), || install.quiet());
    if let Err(error) = &installed {
        note(&format!("    it is built instead: {error:#}"));
    } else {
        for program in programs {
            // Remove the file instead of overwriting it, because the program may be running.
            let _ = fs::remove_file(bin.join(program));
            fs::copy(made.join("bin").join(program), bin.join(program))?;
        }
        fs::write(stamp, key)?;
    }
    let _ = fs::remove_dir_all(root);
    Ok(installed.is_ok())
}

/// Installs a server with its libraries into `prefix`, if it is missing.
pub(crate) fn server(prefix: PathBuf, packages: &[&str]) -> Result<PathBuf> {
    let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    let (stamp, key) = (prefix.join(".installed"), packages.join(" "));
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == key) {
        return Ok(prefix);
    }
    ensure!(
        is_available(),
        "the tests need {key}, which Debian lacks: install micromamba"
    );
    let root = paths::cache()?.join("ready-made/server");
    let _ = fs::remove_dir_all(&prefix);
    let install = create(&root, &prefix, packages);
    let installed = step(&format!("installing {key}"), || install.quiet());
    let _ = fs::remove_dir_all(root);
    installed?;
    fs::write(stamp, key)?;
    Ok(prefix)
}

/// Returns the command that installs packages into `prefix`, with its downloads under `root`.
fn create(root: &Path, prefix: &Path, packages: &[&str]) -> Run {
    program("micromamba")
        .args(["create", "--yes", "--quiet", "--override-channels"])
        .args(["--channel", "conda-forge", "--root-prefix"])
        .arg(root)
        .arg("--prefix")
        .arg(prefix)
        .args(packages)
}
