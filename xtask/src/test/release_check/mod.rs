//! Checks a release: the libraries' documentation, and the long suites at the depth `release`. Each result is saved at once, so
//! a second call runs only what was interrupted or has failed.

mod results;

use std::time::Instant;

use anyhow::{Result, ensure};

use self::results::{Outcome, Results};
use super::tally::{ONE, Part};
use super::{Depth, Suite, command_of, mode, optional, programs, repetition, run_part};
use crate::background::Background;
use crate::history::git;
use crate::shell::program;
use crate::{checkout, last_release, paths, rustdoc};

const DOC: Part = ("cargo doc", || rustdoc::check().map(|()| ONE));

/// A row of the table.
struct Check {
    /// `None` for the documentation.
    suite: Option<Suite>,
    part: Part,
}

impl Check {
    fn all() -> Vec<Self> {
        let of_suites = Suite::each().flat_map(|suite| {
            let parts = suite.parts().into_iter();
            parts.map(move |part| (Some(suite), part))
        });
        // The documentation comes first, because a fix for it changes the code that the suites test.
        let all = [(None, DOC)].into_iter().chain(of_suites);
        all.map(|(suite, part)| Self { suite, part }).collect()
    }

    fn name(&self) -> String {
        let (part, _) = self.part;
        self.suite
            .map_or_else(|| part.to_owned(), |suite| format!("{suite}: {part}"))
    }

    /// Why the check of a release leaves it out.
    fn exemption(&self) -> Option<&'static str> {
        self.suite?.exemption()
    }

    fn needs_long_tools(&self) -> bool {
        matches!(
            self.suite,
            Some(Suite::Cluster | Suite::Serial | Suite::Nodes | Suite::Soak)
        )
    }

    fn is_due(&self, results: &Results) -> bool {
        self.exemption().is_none() && !results.get(&self.name()).is_some_and(Outcome::has_passed)
    }

    /// Runs what has not passed in the `earlier` run.
    fn run(&self, commit: String, earlier: Option<&Outcome>) -> Result<Outcome> {
        let repeated = earlier.and_then(|it| it.repetition.as_ref());
        *repetition::current() = repeated.cloned();
        let seed = mode::seed()?;
        if repeated.is_some() {
            println!("Repeating {} with its seed, {seed}", self.name());
        }
        checkout::set_optimized(self.suite.is_some_and(Suite::is_optimized));
        let began = Instant::now();
        let tally = run_part(self.part);
        let command = match self.suite {
            Some(suite) => format!("{} --only '{}'", command_of(suite)?, self.part.0),
            None => "cargo xtask doc".to_owned(),
        };
        let outcome = Outcome {
            commit,
            seconds: began.elapsed().as_secs(),
            command,
            ..Outcome::new(tally, std::mem::take(&mut *optional::left_out()), seed)
        };
        let failed_tests = repeated.and_then(|it| it.tests.as_ref());
        Ok(match earlier.zip(failed_tests) {
            Some((earlier, tests)) => outcome.after(earlier.clone(), tests),
            None => outcome,
        })
    }
}

pub(crate) fn run(again: bool, only: Option<&str>) -> Result<()> {
    Depth::Release.select();
    let commit = clean_commit()?;
    let mut results = saved_results()?;
    let is_selected = |name: &str| name.contains(only.unwrap_or_default());
    let mut due = Check::all();
    due.retain(|check| is_selected(&check.name()));
    ensure!(!due.is_empty(), "no part has such a name");
    if again {
        results.forget(is_selected)?;
    }
    due.retain(|check| check.is_due(&results));
    let mut long_tools = build_long_tools(&due)?;
    if only.is_none() {
        build(&due)?;
    }
    for check in due {
        // Otherwise the suite would build the same tool into the same file.
        if check.needs_long_tools() {
            std::mem::replace(&mut long_tools, Background::DONE).finish()?;
        }
        let outcome = check.run(commit.clone(), results.get(&check.name()))?;
        // Each part builds what has changed, so its result would be that of other code.
        ensure!(
            clean_commit()? == commit,
            "the checkout has changed during the check: run it in a separate worktree"
        );
        results.save(check.name(), outcome)?;
    }
    conclude(&results, is_selected)
}

/// Prints the results so far.
pub(crate) fn show() -> Result<()> {
    conclude(&saved_results()?, |_| true)
}

/// Builds each profile at once, so that code that does not compile ends the check in its first minutes.
fn build(due: &[Check]) -> Result<()> {
    for is_optimized in [false, true] {
        let has_profile = |suite: Suite| suite.is_optimized() == is_optimized;
        let mut suites = due.iter().filter_map(|check| check.suite);
        if suites.any(has_profile) {
            checkout::set_optimized(is_optimized);
            programs::build(|program| has_profile(Suite::of(program, "")), true)?;
        }
    }
    Ok(())
}

/// Uses the minutes in which the earlier suites only wait for a broker.
fn build_long_tools(due: &[Check]) -> Result<Background> {
    if !due.iter().any(Check::needs_long_tools) {
        return Ok(Background::DONE);
    }
    let build = program(std::env::current_exe()?).arg("long-tools");
    Background::start("building the tools for Kubernetes".to_owned(), &build)
}

/// Returns the commit that a result belongs to.
fn clean_commit() -> Result<String> {
    let changes = git(&paths::root(), &["status", "--porcelain"])?;
    ensure!(
        changes.is_empty(),
        "each result names its commit, so commit or remove these changes first:\n{changes}"
    );
    git(&paths::root(), &["rev-parse", "--short=8", "HEAD"])
}

/// Results count only for this version, against the same last release, and from this commit's history.
fn saved_results() -> Result<Results> {
    let (version, last) = (env!("CARGO_PKG_VERSION"), last_release::commit()?);
    let file = checkout::target().join(format!("check-{version}-after-{last}.json"));
    Results::load(file, |commit| {
        git(
            &paths::root(),
            &["merge-base", "--is-ancestor", commit, "HEAD"],
        )
        .is_ok()
    })
}

/// Prints the whole table. Fails if a selected part has not passed.
fn conclude(results: &Results, is_selected: impl Fn(&str) -> bool) -> Result<()> {
    let checks = Check::all();
    println!("\n{}", table(&checks, results));
    let due: Vec<_> = checks.iter().filter(|it| it.is_due(results)).collect();
    for outcome in due.iter().filter_map(|check| results.get(&check.name())) {
        for line in outcome.failures.iter().chain(&outcome.left_out) {
            println!("{line}");
        }
        println!("To repeat it: {}\n", outcome.command);
    }
    let verdict = match due.len() {
        0 => "The check has passed.".to_owned(),
        count => {
            format!("{count} parts have not passed; `cargo xtask check-release` runs only those")
        }
    };
    ensure!(!due.iter().any(|it| is_selected(&it.name())), verdict);
    println!("{verdict}");
    Ok(())
}

/// In Markdown, for the notes of the release.
fn table(checks: &[Check], results: &Results) -> String {
    let row = |check: &Check| {
        let cells = match (results.get(&check.name()), check.exemption()) {
            (Some(outcome), _) => outcome.cells(),
            (None, Some(why)) => format!("not run, because {why} | | | |"),
            (None, None) => "not run yet | | | |".to_owned(),
        };
        format!("| {} | {cells} |\n", check.name())
    };
    let head =
        "| Part | Result | Commit | Passed | Failed | Seconds |\n|---|---|---|---|---|---|\n";
    let outcomes = || checks.iter().filter_map(|it| results.get(&it.name()));
    let sum = format!(
        "| Sum | | | {} | {} | {} |\n",
        outcomes().map(|it| it.passed).sum::<usize>(),
        outcomes().map(|it| it.failed).sum::<usize>(),
        outcomes().map(|it| it.seconds).sum::<u64>(),
    );
    head.to_owned() + &checks.iter().map(row).collect::<String>() + &sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(results: &Results) -> Vec<String> {
        let due = Check::all().into_iter().filter(|it| it.is_due(results));
        due.map(|check| check.name()).collect()
    }

    #[test]
    fn a_second_call_runs_only_what_has_not_passed_in_this_history() {
        let folder = tempfile::tempdir().unwrap();
        let load = || Results::load(folder.path().join("check.json"), |it| it != "other").unwrap();
        let (all, mut results) = (due(&load()), load());
        assert_eq!(all[0], "cargo doc");
        assert!(
            !all.iter()
                .any(|it| it.contains("benchmarks") || it.contains("machines"))
        );
        let outcome = |commit: &str, failed, left_out: &[&str]| Outcome {
            commit: commit.to_owned(),
            passed: 7,
            failed,
            left_out: left_out.iter().map(ToString::to_string).collect(),
            ..Outcome::default()
        };
        let outcomes = [
            outcome("first", 0, &[]),
            outcome("first", 1, &[]),
            outcome("second", 0, &["NOT TESTED: MySQL"]),
            outcome("other", 0, &[]),
        ];
        for (name, outcome) in all.iter().zip(outcomes) {
            results.save(name.clone(), outcome).unwrap();
        }
        assert_eq!(due(&load()), all[1..]);
        assert!(conclude(&load(), |_| true).is_err());
        assert!(conclude(&load(), |name| name == all[0]).is_ok());

        let table = table(&Check::all(), &load());
        let expected = [
            "passed | first | 7 | 0",
            "FAILED | first | 7 | 1",
            "INCOMPLETE | second",
            "not run yet",
        ];
        for (name, cells) in all.iter().zip(expected) {
            assert!(table.contains(&format!("| {name} | {cells} |")), "{table}");
        }
        assert!(table.contains("| machines: stock Debian 12 | not run, because"));
        assert!(table.ends_with("| Sum | | | 21 | 1 | 0 |\n"), "{table}");

        for name in &all[1..] {
            results
                .save(name.clone(), outcome("second", 0, &[]))
                .unwrap();
        }
        assert!(conclude(&load(), |_| true).is_ok());
        results.forget(|name| name == all[1]).unwrap();
        assert_eq!(due(&load()), all[1..2]);
        results.forget(|_| true).unwrap();
        assert_eq!(due(&load()), all);
    }
}
