//! Shows that each guard of the state machines is needed.

use anyhow::Result;

use crate::paths;
use crate::shell::program;

/// Builds `fsm/` alone, so that no program gets the feature that switches guards off.
pub(crate) fn run(name: Option<&str>) -> Result<()> {
    program("cargo")
        .args(["test", "--locked", "--package", "rivven-fsm"])
        .args(["--features", "guard-switch", "--test", "fsm"])
        // A build without these is taken for a release, which refuses the feature.
        .arg("--config=profile.dev.package.rivven-fsm.debug-assertions=true")
        .args(["sequences::necessity::", "--", "--nocapture"])
        .env("RIVVEN_GUARD", name.unwrap_or_default())
        .dir(paths::root())
        .show()
}
