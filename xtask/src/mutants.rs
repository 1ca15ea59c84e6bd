//! Measures the tests of `fsm/` by the share of faults that they find.

use std::num::NonZeroUsize;

use anyhow::{Context, Result};

use crate::shell::program;
use crate::{paths, tools};

/// A sample takes every nth mutant, so that it has some of each folder.
pub(crate) fn run(sample: usize, size: NonZeroUsize, only: &[String]) -> Result<()> {
    let tool = tools::cargo_mutants()?;
    let mutants = || {
        program(&tool)
            .args(["mutants", "--package", "rivven-fsm"])
            .args(only.iter().flat_map(|place| filters(place)))
            .dir(paths::root())
    };
    let samples = (mutants().arg("--list").read()?.lines().count() / size).max(1);
    mutants()
        .arg(format!("--shard={}/{samples}", sample % samples))
        .args([
            "--sharding=round-robin",
            "--gitignore=true",
            "--output=target",
        ])
        .args([
            "--cap-lints=true",
            "--cargo-arg=--lib",
            "--cargo-arg=--test=fsm",
        ])
        // A mutant changes one function, so an incremental build in small units is fastest here.
        .arg("--cargo-arg=--config=profile.dev.package.rivven-fsm.codegen-units=256")
        .env("CARGO_INCREMENTAL", "1")
        .env("CARGO_PROFILE_DEV_LTO", "false")
        // The first failure settles a mutant. Only the unstable test harness can stop there.
        .args(["--", "--", "-Zunstable-options", "--fail-fast"])
        .env("RUSTC_BOOTSTRAP", "1")
        .show()
        .context("target/mutants.out/missed.txt lists the mutants that no test has found")
}

/// Also filters by file, because `--re` lets every mutant pass that deletes a field.
fn filters(place: &str) -> [String; 2] {
    let file = place.split_once(':').map_or(place, |(file, _)| file);
    [format!("--file=**/{file}"), format!("--re={place}")]
}
