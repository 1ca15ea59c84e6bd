//! The long tests, in suites that run independently of each other.

use std::convert::identity;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use super::end_to_end::{self, CLUSTER, E2E, package};
use super::parts::{self, PARTS, Part};
use super::tally::{ONE, Show, Tally, count};
use super::{level, optional, systems};
use crate::checkout::{self, Test};
use crate::kubernetes::Release;
use crate::shell::{Run, program};
use crate::{debian, guards, tools};

/// The worker's tests that make up the suite `statements`.
const GENERATED: &str = "generated::";

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Suite {
    /// Every case of the proofs and fault matrices, and the other tests that start no server.
    Model,
    /// The campaigns of conformance tests, backup and proxy on the released broker.
    Broker,
    /// The worker's campaigns, and its sinks on real servers.
    Worker,
    /// Generated statements, DDL and failovers on each database, compared with topic and lake.
    Statements,
    /// The sources on the newest PostgreSQL and MariaDB.
    Databases,
    /// The end-to-end tests that run side by side, with their fault campaigns.
    Cluster,
    /// The end-to-end tests that run one at a time, and the oldest Kubernetes.
    Serial,
    /// Five gigabytes through one small broker.
    Soak,
    /// The quick start on stock Debian 12 and 13, under emulation.
    Machines,
    /// The quick start with the image from the Dockerfile.
    Image,
    /// The tight bounds on time, rates and memory. It needs an idle machine.
    Benchmarks,
    /// Every other suite.
    All,
}

impl Suite {
    pub(super) fn parts(self) -> Vec<Part> {
        // The parts that the short level has too, and those of this suite alone.
        let (shared, own): (&[&str], &[Part]) = match self {
            Self::Model => (
                &[parts::MODEL, parts::WITHOUT_CLUSTER],
                &[
                    ("guards", |_| guards::run(None).map(|()| ONE)),
                    // Only the simulator has one, but rustdoc must analyze every library to find it.
                    ("doc tests", |show| count(checkout::examples()?, show)),
                ],
            ),
            Self::Broker => (&[parts::BROKER], &[]),
            Self::Worker => (
                &[],
                &[(parts::WORKER, |show| {
                    worker(|name| !name.starts_with(GENERATED), identity, show)
                })],
            ),
            Self::Statements => (
                &[],
                &[("generated statements", |show| {
                    worker(|name| name.starts_with(GENERATED), identity, show)
                })],
            ),
            Self::Databases => (
                &[],
                &[
                    ("newest PostgreSQL", newest_postgres),
                    ("newest MariaDB", newest_mariadb),
                ],
            ),
            Self::Cluster => (
                &[],
                &[(parts::SIDE_BY_SIDE, |show| {
                    on_new_cluster(|| end_to_end::side_by_side(parts::tests()?, &[], show))
                })],
            ),
            Self::Serial => (
                &[parts::ONE_AT_A_TIME],
                &[("oldest Kubernetes", |_| parts::oldest().map(|()| ONE))],
            ),
            Self::Soak => (
                &[],
                &[("soak", |_| {
                    on_new_cluster(|| end_to_end::soak(5, false).map(|()| ONE))
                })],
            ),
            Self::Machines => (
                &[],
                &[
                    ("stock Debian 12", |_| systems::debian_12().map(|()| ONE)),
                    ("stock Debian 13", |_| systems::debian_13().map(|()| ONE)),
                ],
            ),
            Self::Image => (
                &[],
                &[("Dockerfile", |_| {
                    let archive = systems::image_from_dockerfile()?;
                    on_new_cluster(|| systems::quick_start_with(&archive, CLUSTER).map(|()| ONE))
                })],
            ),
            Self::Benchmarks => (
                &[],
                &[
                    ("bounds without a cluster", bounds_without_cluster),
                    ("bounds on Kubernetes", bounds_on_kubernetes),
                    ("benchmark of sources", |_| parts::benchmark().map(|()| ONE)),
                ],
            ),
            Self::All => (&[], &[]),
        };
        let shared = PARTS.iter().filter(|(name, _)| shared.contains(name));
        shared.chain(own).copied().collect()
    }

    /// The Debian packages that it needs besides those of the short level.
    pub(crate) fn packages(self) -> Vec<&'static str> {
        use debian::{FOR_IMAGE, FOR_MACHINES, FOR_SYSTEMS};
        match self {
            Self::Databases => FOR_SYSTEMS.to_vec(),
            Self::Machines => [FOR_SYSTEMS, FOR_MACHINES].concat(),
            Self::Image => [FOR_SYSTEMS, FOR_IMAGE].concat(),
            Self::All => [FOR_SYSTEMS, FOR_MACHINES, FOR_IMAGE].concat(),
            _ => Vec::new(),
        }
    }
}

/// Runs each suite that has a matching part in a process of its own, because their build profiles differ.
pub(super) fn run_each(only: Option<&str>) -> Result<()> {
    let is_selected = |suite: &&Suite| {
        suite
            .parts()
            .iter()
            .any(|(name, _)| name.contains(only.unwrap_or_default()))
    };
    let selected: Vec<_> = Suite::value_variants().iter().filter(is_selected).collect();
    ensure!(!selected.is_empty(), "no long part has such a name");
    let (xtask, mut failed) = (std::env::current_exe()?, Vec::new());
    for suite in selected {
        let run = program(&xtask).args([
            "test",
            "--long",
            &name(suite)?,
            "--kubernetes",
            &name(&Release::selected())?,
        ]);
        if run
            .args(only.map(|only| format!("--only={only}")))
            .show()
            .is_err()
        {
            failed.push(name(suite)?);
        }
    }
    ensure!(
        failed.is_empty(),
        "these suites failed: {}",
        failed.join(", ")
    );
    Ok(())
}

fn name(value: &impl ValueEnum) -> Result<String> {
    Ok(value
        .to_possible_value()
        .context("a value without a name")?
        .get_name()
        .to_owned())
}

fn on_new_cluster(tests: impl FnOnce() -> Result<Tally>) -> Result<Tally> {
    CLUSTER.down()?;
    let (tally, removed) = (tests(), CLUSTER.down());
    tally.and_then(|tally| removed.map(|()| tally))
}

/// Runs some of the worker's tests. They mostly wait, so more run at a time than there are cores.
fn worker(
    is_selected: fn(&str) -> bool,
    configure: impl FnOnce(Run) -> Run,
    show: Show,
) -> Result<Tally> {
    parts::install_for_worker()?;
    let test = parts::worker_tests()?;
    let mut names = level::names(test)?;
    names.retain(|name| is_selected(name));
    let run = configure(test.run().env("RUST_TEST_THREADS", "4"));
    parts::run_named(test, names, run, show)
}

/// The suite `statements` runs all seeds. An even one publishes all tables, which allows more DDL.
fn with_one_seed(run: Run) -> Run {
    run.env("PROPTEST_RNG_SEED", "2")
}

/// The tests with a million rows take longest, and measure the worker, not the database's version.
fn is_large(name: &str) -> bool {
    name.contains("::a_large_")
}

fn newest_postgres(show: Show) -> Result<Tally> {
    if !optional::NEWEST_POSTGRES.is_available() {
        return Ok(Tally::default());
    }
    let programs = tools::newest_postgres()?.join("bin");
    worker(
        |name| (name.contains("postgres") || name.contains("losses::")) && !is_large(name),
        |run| with_one_seed(run).env("RIVVEN_POSTGRES", programs),
        show,
    )
}

fn newest_mariadb(show: Show) -> Result<Tally> {
    let root = tools::newest_mariadb()?.join("usr");
    let uses_mariadb = |name: &str| {
        let mut mysql_only = optional::MYSQL.tests.iter();
        (name.contains("mysql") || name.contains("mariadb"))
            && !is_large(name)
            && !mysql_only.any(|(_, start)| name.starts_with(start))
    };
    let configure = |run| {
        with_one_seed(run)
            .env("RIVVEN_MARIADB", root)
            .env("RIVVEN_WITHOUT_MYSQL", "1")
    };
    worker(uses_mariadb, configure, show)
}

fn bounds_without_cluster(show: Show) -> Result<Tally> {
    level::use_exact_bounds();
    parts::install_for_worker()?;
    let tests = parts::tests()?
        .iter()
        .filter(|test| test.package != package(E2E));
    parts::run_all(
        tests,
        |test: &Test| test.run().arg("--test-threads=1"),
        show,
    )
}

fn bounds_on_kubernetes(show: Show) -> Result<Tally> {
    level::use_exact_bounds();
    let tests = parts::tests()?;
    checkout::use_released()?;
    on_new_cluster(|| {
        Ok(end_to_end::side_by_side(tests, &[], show)?
            + end_to_end::one_at_a_time(tests, &[], show)?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_workflow_runs_every_suite_that_needs_no_idle_machine() {
        let suites = Suite::value_variants()
            .iter()
            .filter(|suite| !matches!(suite, Suite::All | Suite::Benchmarks));
        let names: Vec<_> = suites.map(|suite| name(suite).unwrap()).collect();
        let line = format!("suite: [{}]", names.join(", "));
        assert!(
            include_str!("../../../.github/workflows/ci.yaml").contains(&line),
            "{line}"
        );
    }
}
