//! Runs all tests in groups called parts, times each part, and prints one summary at the end. A part
//! that cannot run fails instead of being skipped.

pub(crate) mod end_to_end;
mod level;
mod optional;
mod parts;
mod schedule;
mod suites;
mod systems;
mod tally;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::progress::{self, Progress};
use crate::tools;
use parts::{PARTS, Part};
pub(crate) use parts::{advisories, benchmark, oldest};
use schedule::Lane;
pub(crate) use suites::Suite;
use tally::{Show, Tally};

/// How many of the slowest tests the summary lists.
const SLOWEST: usize = 10;

type Row = (&'static str, Tally, (Duration, f64));

/// Runs the parts whose name contains `only`.
pub(crate) fn run(only: Option<&str>, long: Option<Suite>) -> Result<()> {
    if long == Some(Suite::All) {
        return suites::run_each(only);
    }
    level::select(long.is_some());
    let overlaps = only.is_none() && long.is_none();
    if overlaps {
        tools::in_advance();
    }
    let busy_before = busy_seconds();
    let began = Instant::now();
    let selected = long
        .map_or_else(|| PARTS.to_vec(), Suite::parts)
        .into_iter()
        .filter(|(name, _)| only.is_none_or(|only| name.contains(only)));
    let rows = schedule::run(selected.map(|part| {
        let lane = if overlaps {
            parts::lane(part.0)
        } else {
            Lane::Main
        };
        (lane, move || run_part(part, lane))
    }));
    println!(
        "\n{:<28} {:>8} {:>8} {:>9} {:>12} {:>14}",
        "part", "passed", "failed", "seconds", "CPU of tests", "CPU of machine"
    );
    for (name, tally, (took, machine)) in &rows {
        println!(
            "{name:<28} {:>8} {:>8} {:>9.1} {:>12.1} {machine:>14.1}",
            tally.passed,
            tally.failed,
            took.as_secs_f64(),
            tally.cpu_seconds
        );
    }
    let took = began.elapsed();
    println!("{:<46} {:>9.1}", "all", took.as_secs_f64());
    if let Some((before, after)) = busy_before.zip(busy_seconds()) {
        println!(
            "{:<46} {:>9.1}",
            "processor time of the machine",
            after - before
        );
    }
    println!();
    let mut slowest: Vec<_> = rows.iter().flat_map(|(_, tally, _)| &tally.took).collect();
    slowest.sort_by(|a, b| b.0.total_cmp(&a.0));
    println!("{:<101} {:>9}", "the slowest tests", "seconds");
    slowest
        .iter()
        .take(SLOWEST)
        .for_each(|(seconds, name)| println!("{name:<101} {seconds:>9.1}"));
    println!();
    let (passed, failed) = rows.iter().fold((0, 0), |(p, f), (_, tally, _)| {
        (p + tally.passed, f + tally.failed)
    });
    for (name, tally, _) in &rows {
        tally
            .failures
            .iter()
            .for_each(|failure| println!("{name}: {failure}"));
    }
    for line in optional::left_out() {
        println!("{line}");
    }
    println!("{passed} passed, {failed} failed");
    if failed > 0 || passed == 0 {
        bail!("the tests did not pass");
    }
    Ok(())
}

fn run_part((name, part): Part, lane: Lane) -> Row {
    if !lane.overlaps_later_jobs() {
        println!("\n=== {name}");
        return timed(name, part, &mut |line| println!("{line}"));
    }
    let mut lines = vec![format!("\n=== {name}, beside others")];
    let row = timed(name, part, &mut |line| lines.push(line.to_owned()));
    // Print all lines at once, so that they do not interleave with those of other parts.
    println!("{}", lines.join("\n"));
    row
}

/// Returns the machine's total CPU time so far. Only this total includes the local Kubernetes, which is
/// not a child of this process.
fn busy_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    // User, nice and system time, in hundredths of a second.
    let ticks = stat.split_whitespace().skip(1).take(3);
    Some(ticks.map(str::parse::<f64>).sum::<Result<f64, _>>().ok()? / 100.0)
}

/// Runs a part. Returns its test counts, its duration, and the machine's CPU time during the part,
/// which includes the parts that ran concurrently.
fn timed(name: &'static str, part: fn(Show) -> Result<Tally>, show: Show) -> Row {
    let (began, before) = (Instant::now(), busy_seconds());

    let outcome = progress::reported(name, || {
        let (progress, mut ended) = (Progress::current(), 0);
        part(&mut |line| {
            if line.starts_with("test ") && line.contains(" ... ") {
                ended += 1;
                progress.update(&format!("tests finished: {ended}"));
            }
            show(line);
        })
    });
    let outcome = outcome.unwrap_or_else(|error| {
        show(&format!("{error:#}"));
        Tally {
            failed: 1,
            failures: vec![format!("{error:#}")],
            ..Tally::default()
        }
    });
    let busy = before.zip(busy_seconds());
    let busy = busy.map_or(0.0, |(before, after)| after - before);
    (name, outcome, (began.elapsed(), busy))
}
