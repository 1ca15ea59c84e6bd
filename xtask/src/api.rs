//! Checks the public Rust API of every published library: its documentation, and its changes since the last release.

use std::process::Stdio;

use anyhow::{Result, ensure};

use crate::shell::program;
use crate::{checkout, last_release, paths, tools};

/// Builds the documentation, and fails on a warning such as a broken link.
pub(crate) fn document() -> Result<()> {
    // With the examples, the dependencies have the features that Clippy has compiled them with.
    checkout::cargo("doc")
        .args(["--no-deps", "--lib", "--examples"])
        .env("RUSTDOCFLAGS", "--deny=warnings")
        .show()
}

/// It misses changed types and hidden items, which `tests/unit/released_api.rs` covers.
pub(crate) fn check() -> Result<()> {
    let output = program(tools::cargo_semver_checks()?)
        .args([
            "semver-checks",
            "--workspace",
            "--baseline-rev",
            &last_release::commit()?,
        ])
        .args(["--release-type", "minor"])
        // The only feature switches guards off, for tests.
        .arg("--default-features")
        // Otherwise the dependencies are compiled twice for each library.
        .env("CARGO_BUILD_BUILD_DIR", paths::cache()?.join("api"))
        .dir(paths::root())
        .command()
        .stderr(Stdio::inherit())
        .output()?;
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}");
    ensure!(
        output.status.success(),
        "the comparison with the last release has failed"
    );
    ensure!(
        !report.lines().any(is_forbidden_field),
        "a released struct that is no spec or status has a new field"
    );
    Ok(())
}

fn is_forbidden_field(line: &str) -> bool {
    line.trim_start().starts_with("field ") && !line.contains("/src/api/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_spec_or_status_may_get_a_field() {
        assert!(is_forbidden_field(
            "  field ClusterView.new in /clone/src/cluster/view.rs:30"
        ));
        assert!(!is_forbidden_field(
            "  field RivvenClusterStatus.new in /clone/src/api/status.rs:30"
        ));
    }
}
