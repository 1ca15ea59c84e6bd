//! The last release, from which users upgrade to this checkout.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;

use crate::history::release_or_first;
use crate::progress::{note, step};
use crate::shell::program;
use crate::{checkout, images, paths};

const COMMIT: &str = "27d8ffc4";

/// Returns its commit, and says so if another one stands in for it.
pub(crate) fn commit() -> Result<String> {
    let commit = release_or_first(COMMIT, &paths::root())?;
    if commit != COMMIT {
        note(&format!(
            "the history lacks the last release, {COMMIT}, so its first commit stands in for it"
        ));
    }
    Ok(commit)
}

/// The folder into which [`build`] puts its sources, with the chart and the CRDs.
pub(crate) fn folder() -> Result<PathBuf> {
    // All end-to-end tests are told this folder, but only the upgrade test needs a history.
    let commit = release_or_first(COMMIT, &paths::root()).unwrap_or_else(|_| COMMIT.to_owned());
    Ok(paths::cache()?.join(format!("release-{commit}")))
}

/// Builds the programs of its image once, and returns the operator. The others are beside it.
pub(crate) fn build() -> Result<PathBuf> {
    let commit = commit()?;
    let folder = folder()?;
    let programs = folder.join("programs");
    if !programs.exists() {
        step(&format!("building the release {commit}"), || {
            fs::create_dir_all(&folder)?;
            let archive = folder.join("sources.tar");
            let git = program("git").args(["archive", &commit, "--output"]);
            git.arg(&archive).dir(paths::root()).quiet()?;
            // With the commit's times, cargo could take the build of an earlier release for current.
            let tar = program("tar").args(["--extract", "--touch", "--file"]);
            tar.arg(archive).dir(&folder).quiet()?;

            let names = [&["rivven-operator"], &images::BESIDE_OPERATOR[..]].concat();
            let built = checkout::build_other(&folder, &names)?;
            Ok(fs::rename(built, &programs)?)
        })?;
    }
    Ok(programs.join("rivven-operator"))
}
