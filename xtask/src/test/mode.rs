//! The sizes and bounds with which tests run.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, OnceLock};

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::repetition;
use super::tally::{Tally, count};
use crate::shell::Run;

/// The environment variable that makes tests check their tight bounds, and benchmarks run at full size.
pub(super) const EXACT_BOUNDS: &str = "RIVVEN_EXACT_BOUNDS";
/// The environment variable that sets the size of every campaign.
const DEPTH: &str = "RIVVEN_DEPTH";

static SELECTED_DEPTH: OnceLock<Depth> = OnceLock::new();

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum Depth {
    /// A sample of each campaign.
    Ci,
    /// Every property and every enumerated case, with fewer repetitions.
    Release,
    /// Every campaign at its full size.
    #[default]
    Search,
}

impl Depth {
    /// Sets the depth of the long suites.
    pub(crate) fn select(self) {
        SELECTED_DEPTH.get_or_init(|| self);
    }

    pub(super) fn selected() -> Self {
        SELECTED_DEPTH.get().copied().unwrap_or_default()
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ci => "ci",
            Self::Release => "release",
            Self::Search => "search",
        }
    }
}

/// The environment variable with the seed of random cases.
pub(super) const SEED: &str = "PROPTEST_RNG_SEED";

/// The seed of the long suites: the given one, or a new one for each run, so that each tries other cases.
pub(super) fn seed() -> Result<u64> {
    // After an odd seed, the generated statements also run the next even one, which publishes other tables.
    static DRAWN: LazyLock<u64> = LazyLock::new(|| (RandomState::new().hash_one(0) >> 33) | 1);
    if let Some(repetition) = &*repetition::current() {
        return Ok(repetition.seed);
    }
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
    /// All tests, at the selected depth.
    pub(super) fn long() -> Result<Self> {
        let mode = Self {
            with_long: true,
            variables: vec![(DEPTH, Depth::selected().name().into())],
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
