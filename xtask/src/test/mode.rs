//! The sizes and bounds with which tests run.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use anyhow::{Context, Result};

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

/// The environment variable with the seed of random cases.
pub(super) const SEED: &str = "PROPTEST_RNG_SEED";

/// The seed of the long suites: the given one, or a new one for each run, so that each tries other cases.
pub(super) fn seed() -> Result<u64> {
    // After an odd seed, the generated statements also run the next even one, which publishes other tables.
    static DRAWN: LazyLock<u64> = LazyLock::new(|| (RandomState::new().hash_one(0) >> 33) | 1);
    let Ok(given) = std::env::var(SEED) else {
        return Ok(*DRAWN);
    };
    let seed = given.parse::<u32>().map(u64::from);
    seed.with_context(|| format!("{SEED} must be a number below 2^32"))
}

/// How the selected tests run.
#[derive(Clone, Default)]
pub(super) struct Mode {
    /// Whether the tests in modules named `long` can be selected.
    pub(super) with_long: bool,
    variables: Vec<(&'static str, OsString)>,
}

impl Mode {
    /// All tests, each in its long form.
    pub(super) fn long() -> Result<Self> {
        let mode = Self {
            with_long: true,
            variables: LONG_FORM.map(|(name, value)| (name, value.into())).into(),
        };
        Ok(mode.with(SEED, seed()?.to_string()))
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
