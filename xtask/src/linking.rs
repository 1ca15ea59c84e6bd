//! Static programs, for images that hold nothing else.

use crate::shell::Run;

pub(crate) const TARGET: &str = "x86_64-unknown-linux-gnu";
pub(crate) const STATIC: &str = "-C target-feature=+crt-static";

/// Makes a cargo command build static programs.
pub(crate) fn statically(cargo: Run) -> Run {
    cargo.args(["--target", TARGET]).env("RUSTFLAGS", STATIC)
}
