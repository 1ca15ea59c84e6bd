//! The two test levels: the short level tests every feature once, and the long level runs every case.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};

use super::optional::{self, Entry};
use crate::checkout::Test;
use crate::paths;
use crate::shell::Run;

static IS_LONG: AtomicBool = AtomicBool::new(false);
static IS_EXACT: AtomicBool = AtomicBool::new(false);

/// The environment variables that make tests run their long form.
const VARIABLES: [(&str, &str); 5] = [
    ("RIVVEN_LONG", "1"),
    ("RIVVEN_FAULTS", "50"),
    ("RIVVEN_BACKUP_LONG", "1"),
    ("RIVVEN_BENCHMARK_SCALE", "3"),
    ("RIVVEN_LOSSES", "20"),
];

/// The environment variable that makes tests check their tight bounds.
pub(super) const EXACT_BOUNDS: &str = "RIVVEN_EXACT_BOUNDS";

const LONG_ONLY: &str = include_str!("long.txt");
const BENCHMARKS: &str = include_str!("benchmarks.txt");

pub(super) fn select(is_long: bool) {
    IS_LONG.store(is_long, Ordering::Relaxed);
}

pub(super) fn is_long() -> bool {
    IS_LONG.load(Ordering::Relaxed)
}

/// Selects only the benchmarks from now on, with the bounds that hold only for a release build or on an idle machine.
pub(super) fn use_exact_bounds() {
    IS_EXACT.store(true, Ordering::Relaxed);
}

pub(super) fn is_exact() -> bool {
    IS_EXACT.load(Ordering::Relaxed)
}

/// Passes the test level (short or long) to a test program.
pub(super) fn apply(test: Run) -> Run {
    let variables = VARIABLES.into_iter().filter(|_| is_long());
    let variables = variables.chain(is_exact().then_some((EXACT_BOUNDS, "1")));
    let variables =
        variables.chain((!optional::MYSQL.is_available()).then_some(("RIVVEN_WITHOUT_MYSQL", "1")));
    variables.fold(test, |test, (name, value)| test.env(name, value))
}

fn entries(list: &'static str) -> impl Iterator<Item = Entry> {
    let entries = list.lines().filter(|line| !line.starts_with('#'));
    entries.filter_map(|line| line.split_once(' '))
}

fn is_listed((folder, start): (&str, &str), program: &Test, name: &str) -> bool {
    program.package == paths::root().join(folder) && name.starts_with(start)
}

/// Returns true if this level runs the test.
pub(super) fn includes(program: &Test, name: &str) -> bool {
    let names_it = |entry| is_listed(entry, program, name);
    let missing = || optional::ALL.iter().filter(|server| !server.is_available());
    if missing()
        .flat_map(|server| server.tests)
        .copied()
        .any(names_it)
    {
        return false;
    }
    if is_exact() {
        return entries(BENCHMARKS).any(names_it);
    }
    is_long()
        || !entries(LONG_ONLY).any(names_it)
        || missing()
            .flat_map(|server| server.substitutes)
            .copied()
            .any(names_it)
}

/// Returns the tests of a program that this level runs.
pub(super) fn names(program: &Test) -> Result<Vec<String>> {
    let mut names = program.names(&[])?;
    names.retain(|name| includes(program, name));
    Ok(names)
}

/// Fails if an entry of a list matches no test. Otherwise a renamed test would run at the wrong level.
pub(super) fn check_list(programs: &[Test]) -> Result<()> {
    let mut stale: Vec<_> = entries(LONG_ONLY).chain(entries(BENCHMARKS)).collect();
    stale.extend(
        optional::ALL
            .iter()
            .flat_map(|server| [server.tests, server.substitutes].concat()),
    );
    for program in programs {
        for name in program.names(&[])? {
            stale.retain(|&entry| !is_listed(entry, program, &name));
        }
    }
    ensure!(
        stale.is_empty(),
        "the lists in xtask/src/test name tests that do not exist: {stale:?}"
    );
    Ok(())
}
