//! The saved results of the check of a release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::test::mode::SEED;
use crate::test::repetition::Repetition;

/// The result of one part.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    pub(super) commit: String,
    /// The commits on which the other tests have passed, if only the failed ones ran on `commit`.
    #[serde(default)]
    pub(super) earlier_commits: Vec<String>,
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

    /// What must run again. `None` if the part has no seed.
    pub(super) fn repetition(&self) -> Option<Repetition> {
        let (seed, _) = self.command.strip_prefix(SEED)?.split_once(' ')?;
        let lines = self.failures.iter();
        let tests: Vec<_> = lines.filter_map(|it| failed_test(it)).collect();
        // After any other failure, such as a crash, it is unknown which tests have run.
        let are_all = tests.len() == self.failed && self.left_out.is_empty();
        Some(Repetition {
            seed: seed.strip_prefix('=')?.parse().ok()?,
            tests: are_all.then_some(tests),
        })
    }

    /// Adds the earlier run, of which this one has repeated only the failed tests.
    pub(super) fn after(self, earlier: &Self) -> Self {
        let mut earlier_commits = earlier.earlier_commits.clone();
        earlier_commits.push(earlier.commit.clone());
        Self {
            earlier_commits,
            passed: earlier.passed + self.passed,
            seconds: earlier.seconds + self.seconds,
            ..self
        }
    }

    pub(super) fn cells(&self) -> String {
        let result = match self.failed {
            0 if self.has_passed() => "passed",
            0 => "INCOMPLETE",
            _ => "FAILED",
        };
        let mut commits = self.earlier_commits.clone();
        commits.push(self.commit.clone());
        format!(
            "{result} | {} | {} | {} | {}",
            commits.join(", then "),
            self.passed,
            self.failed,
            self.seconds
        )
    }
}

/// The name in `PART: test NAME ... FAILED <1.234s>`.
fn failed_test(line: &str) -> Option<String> {
    let (start, _) = line.split_once(" ... FAILED")?;
    Some(start.rsplit_once(": test ")?.1.to_owned())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(failed: usize, failures: &[&str]) -> Outcome {
        Outcome {
            commit: "first".to_owned(),
            passed: 7,
            failed,
            seconds: 100,
            failures: failures.iter().map(ToString::to_string).collect(),
            command: format!("{SEED}=41 cargo xtask test --long model"),
            ..Outcome::default()
        }
    }

    #[test]
    fn a_part_is_repeated_with_its_seed_and_whole_unless_every_failure_is_a_test() {
        let (test, message) = ("model: test a::b ... FAILED <1.2s>", "model: Error: late");
        let repeated = |outcome: Outcome| outcome.repetition().map(|it| (it.seed, it.tests));
        let only = Some(vec!["a::b".to_owned()]);
        assert_eq!(repeated(failed(1, &[test, message])), Some((41, only)));
        assert_eq!(repeated(failed(2, &[test, message])), Some((41, None)));
        assert_eq!(repeated(failed(1, &[message])), Some((41, None)));
        let incomplete = Outcome {
            left_out: ["NOT TESTED: MySQL".to_owned()].into(),
            ..failed(1, &[test])
        };
        assert_eq!(repeated(incomplete), Some((41, None)));
    }

    #[test]
    fn a_repeated_test_completes_its_part() {
        let repeated = Outcome {
            commit: "second".to_owned(),
            passed: 1,
            seconds: 10,
            ..Outcome::default()
        };
        let cells = repeated.after(&failed(1, &[])).cells();
        assert_eq!(cells, "passed | first, then second | 8 | 0 | 110");
    }
}
