//! The last release, from which users upgrade to this checkout.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::progress::step;
use crate::shell::program;
use crate::{checkout, images, paths};

pub(crate) const COMMIT: &str = "f06e7a9e";

/// The folder into which [`build`] puts its sources, with the chart and the CRDs.
pub(crate) fn folder() -> Result<PathBuf> {
    Ok(paths::cache()?.join(format!("release-{COMMIT}")))
}

/// Builds the programs of its image once, and returns the operator. The others are beside it.
pub(crate) fn build() -> Result<PathBuf> {
    let folder = folder()?;
    let programs = folder.join("programs");
    if !programs.exists() {
        step(&format!("building the release {COMMIT}"), || {
            fs::create_dir_all(&folder)?;
            let archive = folder.join("sources.tar");
            let git = program("git").args(["archive", COMMIT, "--output"]);
            let archived = git.arg(&archive).dir(paths::root()).quiet();
            archived.context("this needs a clone with the full history")?;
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
