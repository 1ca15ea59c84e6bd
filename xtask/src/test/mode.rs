//! The sizes and bounds with which tests run.

use std::ffi::OsString;

use anyhow::Result;

use super::tally::{Tally, count};
use crate::shell::Run;

/// The environment variable that makes tests check their tight bounds.
pub(super) const EXACT_BOUNDS: &str = "RIVVEN_EXACT_BOUNDS";
/// The environment variables that make tests run their long form.
const LONG_FORM: [(&str, &str); 5] = [
    ("RIVVEN_LONG", "1"),
    ("RIVVEN_FAULTS", "30"),
    ("RIVVEN_BACKUP_LONG", "1"),
    ("RIVVEN_BENCHMARK_SCALE", "3"),
    ("RIVVEN_LOSSES", "20"),
];

/// How the selected tests run.
#[derive(Clone, Default)]
pub(super) struct Mode {
    /// Whether the tests in modules named `long` can be selected.
    pub(super) with_long: bool,
    variables: Vec<(&'static str, OsString)>,
}

impl Mode {
    /// All tests, each in its long form.
    pub(super) fn long() -> Self {
        Self {
            with_long: true,
            variables: LONG_FORM.map(|(name, value)| (name, value.into())).into(),
        }
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// Runs these tests of a program. Without `threads`, each core runs one.
    pub(super) fn count(&self, run: Run, tests: &[String], threads: Option<u32>) -> Result<Tally> {
        if tests.is_empty() {
            return Ok(Tally::default());
        }
        let is_measured = self.variables.iter().any(|(name, _)| *name == EXACT_BOUNDS);
        let threads = if is_measured { Some(1) } else { threads };
        let run = run.args(threads.map(|threads| format!("--test-threads={threads}")));
        let run = self
            .variables
            .iter()
            .fold(run, |run, (name, value)| run.env(name, value));
        count(run.arg("--exact").args(tests))
    }
}
