//! The long tests, in suites that run independently of each other.

use std::fmt;

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::end_to_end::{self, ALONE, CLUSTER, SOAK, on_new_cluster};
use super::mode::{EXACT_BOUNDS, Mode, SEED, seed};
use super::programs::{self, Needs, Program, is_in_module};
use super::tally::{ONE, Part, Tally};
use super::{optional, selection, systems};
use crate::{checkout, debian, guards, quick_start, tools};

/// The module of the tests that have a tight bound.
const BENCHMARK: &str = "benchmark";

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Suite {
    /// Every case of the state machine's proofs and guards, and the other tests that start no server.
    Proofs,
    /// Every case of the operator's tests on the model of Kubernetes.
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
    /// The end-to-end tests in which nodes fail.
    Nodes,
    /// Five gigabytes through one small broker.
    Soak,
    /// The quick start on stock Debian 12 and 13, under emulation.
    Machines,
    /// The quick start with the image from the Dockerfile.
    Image,
    /// The quick start with the programs that cargo installs from their packages, and from git.
    Packages,
    /// The tight bounds on time, rates and memory, without Kubernetes. It needs an idle machine.
    Benchmarks,
    /// The same on Kubernetes.
    ClusterBenchmarks,
    /// Every other suite.
    All,
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Suite {
    /// The suite that runs the long form of a test. Every test has one.
    pub(super) fn of(program: &Program, test: &str) -> Self {
        let is_in = |module| is_in_module(test, module);
        match program.needs {
            Needs::Nothing if program.is_in("tests/model") => Self::Model,
            Needs::Nothing => Self::Proofs,
            Needs::Servers if !program.is_in("crates/worker") => Self::Broker,
            Needs::Servers if is_in("generated") => Self::Statements,
            Needs::Servers => Self::Worker,
            Needs::Kubernetes if is_in(SOAK) => Self::Soak,
            Needs::Kubernetes if !is_in(ALONE) => Self::Cluster,
            Needs::Kubernetes if is_in("nodes") => Self::Nodes,
            Needs::Kubernetes => Self::Serial,
        }
    }

    /// Runs its tests, from the programs in which the tests of `like` stand.
    fn tests_like(self, like: Self) -> Result<Tally> {
        let has_program = |program: &Program| Self::of(program, "") == like;
        selection::run(&Mode::long()?, has_program, |program, test| {
            Self::of(program, test) == self
        })
    }

    fn tests(self) -> Result<Tally> {
        match self {
            Self::Statements => self.tests_like(Self::Worker),
            Self::Cluster | Self::Serial | Self::Nodes => {
                on_new_cluster(|| self.tests_like(Self::Cluster))
            }
            _ => self.tests_like(self),
        }
    }

    pub(super) fn parts(self) -> Vec<Part> {
        match self {
            Self::Proofs => vec![
                ("proofs", || Self::Proofs.tests()),
                ("guards", || guards::run(None).map(|()| ONE)),
            ],
            Self::Model => vec![("model", || Self::Model.tests())],
            Self::Broker => vec![("what a broker must answer", || Self::Broker.tests())],
            Self::Worker => vec![("worker", || Self::Worker.tests())],
            Self::Statements => vec![("generated statements", || Self::Statements.tests())],
            Self::Databases => vec![
                ("newest PostgreSQL", newest_postgres),
                ("newest MariaDB", newest_mariadb),
            ],
            Self::Cluster => vec![
                ("samples", || {
                    on_new_cluster(|| quick_start::production(CLUSTER).map(|()| ONE))
                }),
                ("end to end, side by side", || Self::Cluster.tests()),
            ],
            Self::Serial => vec![
                ("end to end, one at a time", || Self::Serial.tests()),
                ("oldest Kubernetes", || end_to_end::oldest().map(|()| ONE)),
            ],
            Self::Nodes => vec![("end to end, failing nodes", || Self::Nodes.tests())],
            Self::Soak => vec![("soak", || {
                on_new_cluster(|| end_to_end::soak(5, false).map(|()| ONE))
            })],
            Self::Machines => vec![
                ("stock Debian 12", || systems::debian_12().map(|()| ONE)),
                ("stock Debian 13", || systems::debian_13().map(|()| ONE)),
            ],
            Self::Image => vec![("Dockerfile", || {
                let archive = systems::image_from_dockerfile()?;
                on_new_cluster(|| systems::quick_start_with(&archive, CLUSTER).map(|()| ONE))
            })],
            Self::Packages => vec![
                ("installed from crates", || installed_from("crates")),
                ("installed from git", || installed_from("git")),
            ],
            Self::Benchmarks => vec![
                ("bounds without a cluster", || {
                    bounds(|it| it.needs != Needs::Kubernetes)
                }),
                ("benchmark of sources", || {
                    benchmark("source_benchmark::").map(|()| ONE)
                }),
            ],
            Self::ClusterBenchmarks => vec![("bounds on Kubernetes", || {
                checkout::use_released()?;
                on_new_cluster(|| bounds(|it| it.needs == Needs::Kubernetes))
            })],
            Self::All => {
                let others = Self::value_variants().iter().filter(|it| **it != Self::All);
                others.flat_map(|suite| suite.parts()).collect()
            }
        }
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

fn installed_from(source: &str) -> Result<Tally> {
    on_new_cluster(|| systems::quick_start_from(source, CLUSTER).map(|()| ONE))
}

fn is_worker(program: &Program) -> bool {
    Suite::of(program, "") == Suite::Worker
}

/// Runs the worker's tests whose name contains one of `words`, on another version of their database.
fn on_other_database(mode: Mode, words: [&str; 2]) -> Result<Tally> {
    // The suite `statements` runs more seeds. An even one publishes all tables, which allows more DDL.
    selection::run(
        &mode.with(SEED, (seed()? & !1).to_string()),
        is_worker,
        |_, test| {
            // The benchmarks take longest, and measure the worker, not the database's version.
            words.iter().any(|word| test.contains(word))
                && !is_in_module(test, BENCHMARK)
                && !is_in_module(test, optional::MYSQL.module)
        },
    )
}

fn newest_postgres() -> Result<Tally> {
    if !optional::NEWEST_POSTGRES.install()? {
        return Ok(Tally::default());
    }
    let mode = Mode::long()?.with("RIVVEN_POSTGRES", tools::newest_postgres()?.join("bin"));
    on_other_database(mode, ["postgres", "losses::"])
}

fn newest_mariadb() -> Result<Tally> {
    let mode = Mode::long()?.with("RIVVEN_MARIADB", tools::newest_mariadb()?.join("usr"));
    on_other_database(mode.with("RIVVEN_WITHOUT_MYSQL", "1"), ["mysql", "mariadb"])
}

fn bounds(has_program: fn(&Program) -> bool) -> Result<Tally> {
    selection::run(
        &Mode::long()?.with(EXACT_BOUNDS, "1"),
        |program| has_program(program) && program.may_have(BENCHMARK),
        |_, test| is_in_module(test, BENCHMARK),
    )
}

/// Measures the rate of a CDC source, with the release build of the worker and an optimized broker.
pub(crate) fn benchmark(tests: &str) -> Result<()> {
    let released = checkout::released()?;
    debian::install(debian::FOR_PIPELINES)?;
    tools::for_pipelines()?;
    programs::build(is_worker, true)?
        .pop()
        .context("the worker's tests")?
        .run()
        .args([tests, "--nocapture", "--test-threads=1"])
        .env("RIVVEN_BENCHMARK", "1")
        .env(EXACT_BOUNDS, "1")
        .env("RIVVEN_RELEASED_BROKER", tools::optimized_broker()?)
        .env("RIVVEN_PROXY", released.join("rivven-proxy"))
        .env("RIVVEN_BACKUP", released.join("rivven-backup"))
        .env("RIVVEN_WORKER", released.join("rivven-worker"))
        .show()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_workflow_runs_every_suite_that_needs_no_idle_machine() {
        let suites = Suite::value_variants().iter().filter(|suite| {
            !matches!(
                suite,
                Suite::All | Suite::Benchmarks | Suite::ClusterBenchmarks
            )
        });
        let names: Vec<_> = suites.map(Suite::to_string).collect();
        let line = format!("suite: [{}]", names.join(", "));
        assert!(
            include_str!("../../../.github/workflows/ci.yaml").contains(&line),
            "{line}"
        );
    }
}
