//! The saved results of the check of a release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// The result of one part.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    pub(super) commit: String,
    pub(super) passed: usize,
    pub(super) failed: usize,
    pub(super) seconds: u64,
    pub(super) failures: Vec<String>,
    /// The tests whose server could not be installed.
    pub(super) left_out: BTreeSet<String>,
    /// Repeats the part with the same cases.
    pub(super) command: String,
}

impl Outcome {
    pub(super) fn has_passed(&self) -> bool {
        self.failed == 0 && self.left_out.is_empty()
    }

    pub(super) fn cells(&self) -> String {
        let result = match self.failed {
            0 if self.has_passed() => "passed",
            0 => "INCOMPLETE",
            _ => "FAILED",
        };
        format!(
            "{result} | {} | {} | {} | {}",
            self.commit, self.passed, self.failed, self.seconds
        )
    }
}

pub(super) struct Results {
    file: PathBuf,
    by_name: BTreeMap<String, Outcome>,
}

impl Results {
    /// Reads the results of the commits that still `count`.
    pub(super) fn load(file: PathBuf, counts: impl Fn(&str) -> bool) -> Result<Self> {
        let mut by_name = BTreeMap::<String, Outcome>::new();
        if file.exists() {
            by_name = serde_json::from_slice(&fs::read(&file)?)
                .with_context(|| format!("{} is damaged, so delete it", file.display()))?;
        }
        by_name.retain(|_, outcome| counts(&outcome.commit));
        Ok(Self { file, by_name })
    }

    pub(super) fn get(&self, name: &str) -> Option<&Outcome> {
        self.by_name.get(name)
    }

    pub(super) fn save(&mut self, name: String, outcome: Outcome) -> Result<()> {
        self.by_name.insert(name, outcome);
        self.write()
    }

    pub(super) fn forget(&mut self, is_selected: impl Fn(&str) -> bool) -> Result<()> {
        self.by_name.retain(|name, _| !is_selected(name));
        self.write()
    }

    /// Replaces the file in one step, because an interruption must not cost the results of hours.
    fn write(&self) -> Result<()> {
        let next = self.file.with_extension("next");
        fs::write(&next, serde_json::to_vec_pretty(&self.by_name)?)?;
        Ok(fs::rename(next, &self.file)?)
    }
}
