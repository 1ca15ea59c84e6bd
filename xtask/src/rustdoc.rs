//! Checks the documentation of every library.

use anyhow::Result;

use crate::checkout;

/// Builds the documentation, and fails on a warning such as a broken link.
pub(crate) fn check() -> Result<()> {
    // With the examples, the dependencies have the features that Clippy has compiled them with.
    checkout::cargo("doc")
        .args(["--no-deps", "--lib", "--examples"])
        .env("RUSTDOCFLAGS", "--deny=warnings")
        .show()
}
