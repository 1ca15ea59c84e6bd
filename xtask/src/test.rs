//! Runs tests in groups called parts, one after the other, and prints one summary at the end. A part
//! that cannot run fails instead of being skipped.

mod campaigns;
mod checks;
pub(crate) mod end_to_end;
mod mode;
mod optional;
pub(crate) mod programs;
pub(crate) mod release_check;
mod repetition;
mod selection;
mod suites;
mod systems;
mod tally;

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::{checkout, progress, quick_start};
pub(crate) use checks::advisories;
use end_to_end::{CLUSTER, on_new_cluster};
pub(crate) use mode::Depth;
use mode::{Mode, SEED};
use programs::{Needs, Program};
pub(crate) use suites::{Suite, benchmark};
use tally::{ONE, Part, Tally};

/// How many of the slowest tests the summary lists.
const SLOWEST: usize = 10;

/// What `cargo xtask test` adds to `cargo test` and the static checks.
const PARTS: [Part; 7] = [
    ("tools", || {
        let mut programs = programs::all()?;
        programs.retain(|program| program.needs == Needs::Servers);
        programs
            .iter()
            .try_for_each(selection::install_servers)
            .map(|()| ONE)
    }),
    ("build", || {
        checkout::build(&end_to_end::PROGRAMS)?;
        programs::build(|program| program.needs != Needs::Nothing, false).map(|_| ONE)
    }),
    ("what a broker must answer", || {
        short(|it| it.needs == Needs::Servers && !it.is_in("crates/worker") && !it.is_in("xtask"))
    }),
    ("worker", || {
        short(|it| it.needs == Needs::Servers && it.is_in("crates/worker"))
    }),
    ("release, demo without root", || {
        short(|it| it.needs == Needs::Servers && it.is_in("xtask"))
    }),
    ("quick start", || {
        // The chart installs the CRDs, so it needs a new cluster.
        on_new_cluster(|| {
            CLUSTER
                .up()
                .and_then(|()| quick_start::test(CLUSTER))
                .map(|()| ONE)
        })
    }),
    ("end to end", || {
        on_new_cluster(|| short(|it| it.needs == Needs::Kubernetes))
    }),
];

fn short(has_program: fn(&Program) -> bool) -> Result<Tally> {
    selection::run(&Mode::default(), has_program, |_, _| true)?.not_empty()
}

/// Runs the parts whose name contains `only`.
pub(crate) fn run(only: Option<&str>, long: Option<Suite>) -> Result<()> {
    let mut parts = long.map_or_else(|| [&checks::PARTS[..], &PARTS].concat(), Suite::parts);
    parts.retain(|(name, _)| name.contains(only.unwrap_or_default()));
    ensure!(!parts.is_empty(), "no part has such a name");
    print_seed(long)?;
    let (mut table, mut all, began) = (Vec::new(), Tally::default(), Clock::now());
    for (name, part) in parts {
        let clock = Clock::now();
        let tally = run_part((name, part));
        table.push(clock.row(name, &tally));
        all = all + tally;
    }
    println!(
        "\n{:<30} {:>7} {:>7} {:>9} {:>15}",
        "part", "passed", "failed", "seconds", "processor time"
    );
    println!("{}\n{}\n", table.join("\n"), began.row("all", &all));
    all.took.sort_by(|a, b| b.0.total_cmp(&a.0));
    println!("{:>9}  the slowest tests", "seconds");
    for (seconds, name) in all.took.iter().take(SLOWEST) {
        println!("{seconds:>9.1}  {name}");
    }
    print_seed(long)?;
    conclude(&all)
}

fn run_part((name, part): Part) -> Tally {
    println!("\n=== {name}");
    let mut tally = progress::reported(name, part).unwrap_or_else(|error| Tally::failure(&error));
    for failure in &mut tally.failures {
        failure.insert_str(0, &format!("{name}: "));
    }
    tally
}

/// Called before a suite too, because one that times out has no summary.
fn print_seed(long: Option<Suite>) -> Result<()> {
    if let Some(suite) = long {
        println!("\nTo repeat these cases: {}", command_of(suite)?);
    }
    Ok(())
}

fn command_of(suite: Suite) -> Result<String> {
    let (seed, depth) = (mode::seed()?, Depth::selected().name());
    Ok(format!(
        "{SEED}={seed} cargo xtask test --long {suite} --depth {depth}"
    ))
}

/// Runs the tests whose name contains one of `names`: the short ones, or the long ones if there is no short one.
pub(crate) fn run_named(names: &[String], needs: Option<Needs>) -> Result<()> {
    let any =
        |matches: &dyn Fn(&str) -> bool| names.is_empty() || names.iter().any(|it| matches(it));
    let has_program = |it: &Program| {
        needs.is_none_or(|needs| it.needs == needs) && any(&|name| it.may_have(name))
    };
    let has_test = |_: &Program, test: &str| any(&|name| test.contains(name));
    let mut mode = Mode::default();
    mode.with_long = names.iter().any(|name| name.contains("long::"));
    let mut tally = selection::run(&mode, has_program, has_test)?;
    if tally.passed + tally.failed == 0 {
        mode.with_long = true;
        tally = selection::run(&mode, has_program, has_test)?;
    }
    conclude(&tally)
}

/// Prints every test with the command of the first tier that runs it, and how many each command adds.
pub(crate) fn list() -> Result<()> {
    let mut counts = BTreeMap::new();
    let programs = programs::build(|_| true, true)?;
    for program in &programs {
        for test in program.tests()? {
            let command = match program.needs {
                _ if programs::is_long(&test) => {
                    format!("cargo xtask test --long {}", Suite::of(program, &test))
                }
                Needs::Nothing => "cargo test".to_owned(),
                Needs::Servers | Needs::Kubernetes => "cargo xtask test".to_owned(),
            };
            println!("{command:<36} {:<20} {test}", program.name);
            *counts.entry(command).or_insert(0) += 1;
        }
    }
    println!();
    for (command, count) in counts {
        println!("{command:<36} {count:>5}");
    }
    suites::list(&programs)
}

fn conclude(tally: &Tally) -> Result<()> {
    println!();
    for line in tally.failures.iter().chain(optional::left_out().iter()) {
        println!("{line}");
    }
    println!("{} passed, {} failed", tally.passed, tally.failed);
    ensure!(tally.failed == 0, "the tests did not pass");
    ensure!(tally.passed > 0, "no test has such a name");
    Ok(())
}

/// The time, and the processor time of the whole machine. Only that includes the local Kubernetes, which
/// is not a child of this process.
struct Clock(Instant, f64);

impl Clock {
    fn now() -> Self {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        // User, nice and system time, in hundredths of a second.
        let ticks = stat.split_whitespace().skip(1).take(3);
        let ticks: f64 = ticks.filter_map(|it| it.parse::<f64>().ok()).sum();
        Self(Instant::now(), ticks / 100.0)
    }

    /// A row of the summary, for what has run since this time.
    fn row(&self, name: &str, Tally { passed, failed, .. }: &Tally) -> String {
        let (seconds, busy) = (self.0.elapsed().as_secs_f64(), Self::now().1 - self.1);
        format!("{name:<30} {passed:>7} {failed:>7} {seconds:>9.1} {busy:>15.1}")
    }
}
