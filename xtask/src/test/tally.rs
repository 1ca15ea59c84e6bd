//! Runs test programs, and counts their results.

use std::io::{BufRead, BufReader};

use anyhow::{Result, bail, ensure};

use crate::progress::Progress;
use crate::shell::Run;

/// A group of tests, with its name.
pub(super) type Part = (&'static str, fn() -> Result<Tally>);

/// The results of a part. A part without a test runner counts as one test.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) passed: usize,
    pub(super) failed: usize,
    /// The names of the failed tests. Other failures, such as a crash, have no name.
    pub(super) failed_tests: Vec<String>,
    /// The failure messages, which the summary repeats.
    pub(super) failures: Vec<String>,
    /// The seconds that each test took.
    pub(super) took: Vec<(f64, String)>,
}

pub(super) const ONE: Tally = Tally {
    passed: 1,
    failed: 0,
    failed_tests: Vec::new(),
    failures: Vec::new(),
    took: Vec::new(),
};

impl Tally {
    /// Fails if no test has run, as after a module was renamed.
    pub(super) fn not_empty(self) -> Result<Self> {
        ensure!(self.passed + self.failed > 0, "no test was selected");
        Ok(self)
    }

    pub(super) fn failure(error: &anyhow::Error) -> Self {
        println!("{error:#}");
        Self {
            failed: 1,
            failures: vec![format!("{error:#}")],
            ..Self::default()
        }
    }
}

impl std::ops::Add for Tally {
    type Output = Self;

    fn add(mut self, other: Self) -> Self {
        self.failed_tests.extend(other.failed_tests);
        self.failures.extend(other.failures);
        self.took.extend(other.took);
        Self {
            passed: self.passed + other.passed,
            failed: self.failed + other.failed,
            ..self
        }
    }
}

/// Runs a test program, shows what it prints, and adds up its `test result:` lines.
pub(super) fn count(tests: Run) -> Result<Tally> {
    // `--report-time` is unstable, so it needs `RUSTC_BOOTSTRAP`.
    let tests = tests
        .args(["--show-output", "-Zunstable-options", "--report-time"])
        .env("RUSTC_BOOTSTRAP", "1");
    // Use one pipe for stdout and stderr, because a failing test prints to both.
    let (output, theirs) = std::io::pipe()?;
    let mut child = tests
        .command()
        .stdout(theirs.try_clone()?)
        .stderr(theirs)
        .spawn()?;
    let lines = BufReader::new(output).lines();
    let tally = read(lines.inspect(|line| {
        if let Ok(line) = line {
            println!("{line}");
        }
    }))?;
    let status = child.wait()?;
    // A test program that crashed printed no result line, so count the crash as a failure.
    if !status.success() && tally.failed == 0 {
        bail!("the tests could not be run: {status}");
    }
    Ok(tally)
}

/// Adds up the output of a test program.
fn read(lines: impl Iterator<Item = std::io::Result<String>>) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut follows_panic = false;
    for line in lines {
        let line = line?;
        // The message of a panic is on the next line. Only that says which wait has timed out.
        let is_panic = line.contains(" panicked at ");
        let has_failed = line.contains(" ... FAILED");
        if is_panic || follows_panic || has_failed || line.starts_with("Error: ") {
            tally.failures.push(line.clone());
        }
        follows_panic = is_panic;
        if let Some((seconds, test)) = timing(&line) {
            // A count would be wrong, because a part starts several processes.
            Progress::current().update(&format!("last finished: {test}"));
            if has_failed {
                tally.failed_tests.push(test.clone());
            }
            tally.took.push((seconds, test));
        }
        if let Some(result) = line.strip_prefix("test result: ") {
            tally.passed += number_before(result, " passed");
            tally.failed += number_before(result, " failed");
            if number_before(result, " ignored") > 0 {
                bail!("a test is ignored; a test that is not run is no test");
            }
        }
    }
    // Some passing tests panic on purpose. Their messages would crowd real failures out of the summary.
    if tally.failed == 0 {
        tally.failures.clear();
    }
    tally.failures.dedup();
    Ok(tally)
}

/// The seconds and the name in `test NAME ... ok <1.234s>`.
fn timing(line: &str) -> Option<(f64, String)> {
    let (name, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let seconds = outcome
        .split_once('<')?
        .1
        .strip_suffix("s>")?
        .parse()
        .ok()?;
    Some((seconds, name.to_owned()))
}

fn number_before(text: &str, word: &str) -> usize {
    let before = text.split(word).next().unwrap_or_default();
    before
        .rsplit(' ')
        .next()
        .and_then(|number| number.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_the_message_of_a_panic() {
        let failure = [
            "thread 'a' panicked at wait.rs:16:9:",
            "timed out waiting for the broker",
        ];
        let result = "note: run with a backtrace\ntest result: FAILED. 0 passed; 1 failed";
        let output = format!("{}\n{result}", failure.join("\n"));
        let tally = read(output.as_bytes().lines()).unwrap();
        assert_eq!(tally.failures, failure);
    }

    #[test]
    fn the_failed_tests_are_named() {
        let output = "test a::b ... ok <0.1s>\ntest a::c ... FAILED <1.2s>\n\
                      test result: FAILED. 1 passed; 1 failed";
        let tally = read(output.as_bytes().lines()).unwrap();
        assert_eq!(tally.failed_tests, ["a::c"]);
    }
}
