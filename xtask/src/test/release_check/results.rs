//! The saved results of the check of a release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::test::repetition::Repetition;
use crate::test::tally::Tally;

/// The result of one part.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    pub(super) commit: String,
    /// The commits on which the other tests have passed, if only the failed ones ran on `commit`.
    pub(super) earlier_commits: Vec<String>,
    pub(super) passed: usize,
    pub(super) failed: usize,
    pub(super) seconds: u64,
    pub(super) failures: Vec<String>,
    /// The tests whose server could not be installed.
    pub(super) left_out: BTreeSet<String>,
    /// What must run again. `None` if the part has passed.
    pub(super) repetition: Option<Repetition>,
    /// Repeats the part with the same cases.
    pub(super) command: String,
}

impl Outcome {
    pub(super) fn new(tally: Tally, left_out: BTreeSet<String>, seed: u64) -> Self {
        // After any other failure, such as a crash, it is unknown which tests have run.
        let only_tests_failed = tally.failed_tests.len() == tally.failed && left_out.is_empty();
        let mut outcome = Self {
            passed: tally.passed,
            failed: tally.failed,
            failures: tally.failures,
            left_out,
            ..Self::default()
        };
        if !outcome.has_passed() {
            let tests = only_tests_failed.then_some(tally.failed_tests);
            outcome.repetition = Some(Repetition { seed, tests });
        }
        outcome
    }

    pub(super) fn has_passed(&self) -> bool {
        self.failed == 0 && self.left_out.is_empty()
    }

    /// Completes the `earlier` run with this run, which has repeated only the failed `tests`.
    pub(super) fn after(mut self, earlier: Self, tests: &[String]) -> Self {
        let only_tests_failed = self.repetition.as_ref().is_none_or(|it| it.tests.is_some());
        if only_tests_failed && self.passed + self.failed >= tests.len() {
            let mut earlier_commits = earlier.earlier_commits;
            earlier_commits.push(earlier.commit);
            return Self {
                earlier_commits,
                passed: earlier.passed + self.passed,
                seconds: earlier.seconds + self.seconds,
                ..self
            };
        }
        // The tests stay due. A compile error must not cost the tests that have passed, and renaming a failed
        // test must not let its part pass.
        self.failures.push(format!(
            "These tests have not all run: {}. If you have renamed one, start the part over with `--again`.",
            tests.join(", ")
        ));
        Self {
            failures: self.failures,
            left_out: self.left_out,
            ..earlier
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
    use anyhow::anyhow;

    use super::*;

    const SEED: u64 = 41;

    fn names(tests: &[&str]) -> Vec<String> {
        tests.iter().map(ToString::to_string).collect()
    }

    fn tally(passed: usize, failed_tests: &[&str]) -> Tally {
        Tally {
            passed,
            failed: failed_tests.len(),
            failed_tests: names(failed_tests),
            ..Tally::default()
        }
    }

    fn outcome(commit: &str, tally: Tally) -> Outcome {
        Outcome {
            commit: commit.to_owned(),
            seconds: 10,
            ..Outcome::new(tally, BTreeSet::new(), SEED)
        }
    }

    fn repeats(tests: Option<&[&str]>) -> Repetition {
        let tests = tests.map(names);
        Repetition { seed: SEED, tests }
    }

    /// The outcome of a part in which `a` and `b` failed, after their repetition has ended with `repeated`.
    fn after_repetition(repeated: Tally) -> Outcome {
        let first = outcome("first", tally(7, &["a", "b"]));
        outcome("second", repeated).after(first, &names(&["a", "b"]))
    }

    #[test]
    fn a_part_is_repeated_with_its_seed_and_whole_unless_every_failure_is_a_test() {
        let repetition = |tally| outcome("first", tally).repetition;
        assert_eq!(repetition(tally(7, &[])), None);
        assert_eq!(repetition(tally(7, &["a"])), Some(repeats(Some(&["a"]))));
        let crashed = tally(7, &["a"]) + Tally::failure(&anyhow!("crash"));
        assert_eq!(repetition(crashed), Some(repeats(None)));
        let left_out = ["NOT TESTED: MySQL".to_owned()].into();
        let incomplete = Outcome::new(tally(7, &["a"]), left_out, SEED);
        assert_eq!(incomplete.repetition, Some(repeats(None)));
    }

    #[test]
    fn repeated_tests_complete_their_part() {
        let cells = after_repetition(tally(2, &[])).cells();
        assert_eq!(cells, "passed | first, then second | 9 | 0 | 20");

        let failed_again = after_repetition(tally(1, &["b"]));
        assert_eq!(
            failed_again.cells(),
            "FAILED | first, then second | 8 | 1 | 20"
        );
        assert_eq!(failed_again.repetition, Some(repeats(Some(&["b"]))));
    }

    #[test]
    fn failed_tests_stay_due_until_each_has_run() {
        let one_is_renamed = tally(1, &[]);
        let one_does_not_compile = tally(1, &[]) + Tally::failure(&anyhow!("compile error"));
        for repeated in [one_is_renamed, one_does_not_compile] {
            let outcome = after_repetition(repeated);
            assert_eq!(outcome.cells(), "FAILED | first | 7 | 2 | 10");
            assert_eq!(outcome.repetition, Some(repeats(Some(&["a", "b"]))));
            assert!(outcome.failures.concat().contains("--again"));
        }
    }
}
