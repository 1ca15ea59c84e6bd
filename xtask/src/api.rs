//! Compares the public Rust API of every published library with that of the last release.

use anyhow::Result;

use crate::shell::program;
use crate::{last_release, paths, tools};

/// It misses changed types and hidden items, which `tests/unit/released_api.rs` covers.
pub(crate) fn check() -> Result<()> {
    program(tools::cargo_semver_checks()?)
        .args([
            "semver-checks",
            "--workspace",
            "--baseline-rev",
            last_release::COMMIT,
        ])
        .args(["--release-type", "minor"])
        // The only feature switches guards off, for tests.
        .arg("--default-features")
        // Otherwise the dependencies are compiled twice for each library.
        .env("CARGO_BUILD_BUILD_DIR", paths::cache()?.join("api"))
        .dir(paths::root())
        .show()
}
