//! Runs the randomized tests with new seeds. `cargo test` always uses the same seeds.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::checkout;
use crate::test::programs;

/// The randomized tests: their program, and a filter for their names.
const RANDOM: [(&str, &str); 12] = [
    ("fsm", "properties::"),
    ("fsm", "sequences::"),
    ("fsm", "input::"),
    ("model", "extreme_values::"),
    ("unit", "is_handled_or_refused"),
    ("unit", "under_any_network"),
    ("model", "the_order_of_the_controllers"),
    ("worker", "pgoutput::"),
    ("worker_servers", "mysql::decoder::"),
    ("rivven-proxy", "inspect::fuzz::"),
    ("sim", "in_any_order"),
    ("test_broker", "chaos::"),
];

/// Runs random cases for `minutes`, and lets the last test finish. Reports each failure once, with
/// the command that reproduces it.
pub(crate) fn run(minutes: u64) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(minutes * 60);
    let (mut cases, mut failures) = (0, BTreeMap::new());
    // The optimized build runs many more cases.
    checkout::optimize();
    let is_random = |it: &programs::Program| RANDOM.iter().any(|(name, _)| *name == it.name);
    let programs = programs::build(is_random, true)?;
    for (tests, names) in RANDOM.iter().cycle() {
        let seed = RandomState::new().hash_one(cases) >> 32;
        let program = programs.iter().find(|program| program.name == *tests);
        let run = program
            .with_context(|| format!("there is no test program {tests}"))?
            .run();
        let run = run
            .args([names, "--show-output"])
            .env("PROPTEST_RNG_SEED", seed.to_string());
        let output = run.command().output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let drawn: u64 = printed.lines().filter_map(drawn).sum();
        if drawn == 0
            || !(output.status.success() || printed.lines().any(|line| failed(line).is_some()))
        {
            bail!(
                "{tests} could not be run\n{printed}{}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
        cases += drawn;
        for name in printed.lines().filter_map(failed) {
            let again = format!("PROPTEST_RNG_SEED={seed} cargo xtask test {name}");
            if !failures.contains_key(name) {
                println!("{printed}\n{again}\n");
                failures.insert(name.to_owned(), again);
            }
        }
        println!(
            "{cases} cases, {} tests failed; {tests} with PROPTEST_RNG_SEED={seed}",
            failures.len()
        );
        if Instant::now() > end {
            break;
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    for again in failures.values() {
        println!("{again}");
    }
    bail!(
        "{} tests failed; each line above repeats one",
        failures.len()
    )
}

/// Parses `random cases: 8000, PROPTEST_RNG_SEED=1`, which `tests/support/src/seed.rs` prints.
fn drawn(line: &str) -> Option<u64> {
    line.strip_prefix("random cases: ")?
        .split(',')
        .next()?
        .parse()
        .ok()
}

/// Parses `test NAME ... FAILED`.
fn failed(line: &str) -> Option<&str> {
    line.strip_prefix("test ")?.strip_suffix(" ... FAILED")
}
