//! The long tests, in suites that run independently of each other.

use std::fmt;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use super::end_to_end::{self, ALONE, CLUSTER, SOAK, on_new_cluster};
use super::mode::{Depth, EXACT_BOUNDS, Mode, SEED, seed};
use super::programs::{self, Needs, Program, is_in_module, is_long};
use super::tally::{ONE, Part, Tally};
use super::{optional, selection, systems};
use crate::{checkout, debian, guards, quick_start, tools};

/// The module of the tests that have a tight bound.
const BENCHMARK: &str = "benchmark";
/// The tests that measure the rate of a source.
const SOURCE_BENCHMARK: &str = "source_benchmark::";
const ON_POSTGRES: Selection = Selection::Database(["postgres", "losses::"]);
const ON_MARIADB: Selection = Selection::Database(["mysql", "mariadb"]);

/// The tests that one part of a suite runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selection {
    /// The long tests and the campaigns for which [`Suite::of`] names this suite.
    Of(Suite),
    /// The worker's tests whose name contains one of these words.
    Database([&'static str; 2]),
    /// Those with a tight bound that need no Kubernetes.
    Bounds,
    /// The other tests with a tight bound.
    ClusterBounds,
    /// Those whose name contains this, from the programs of a suite.
    Named(Suite, &'static str),
}

impl Selection {
    fn has_program(self, program: &Program) -> bool {
        let suite = Suite::of(program, "");
        match self {
            Self::Of(Suite::Statements) | Self::Database(_) => suite == Suite::Worker,
            Self::Of(Suite::Serial | Suite::Nodes | Suite::Soak) | Self::ClusterBounds => {
                suite == Suite::Cluster
            }
            Self::Of(wanted) | Self::Named(wanted, _) => suite == wanted,
            Self::Bounds => suite != Suite::Cluster && program.may_have(BENCHMARK),
        }
    }

    fn has_test(self, program: &Program, test: &str) -> bool {
        match self {
            Self::Of(suite) => {
                Suite::of(program, test) == suite && (is_long(test) || program.is_campaign(test))
            }
            // The benchmarks take longest, and measure the worker, not the database's version.
            Self::Database(words) => {
                words.iter().any(|word| test.contains(word))
                    && !is_in_module(test, BENCHMARK)
                    && !is_in_module(test, optional::MYSQL.module)
            }
            Self::Bounds | Self::ClusterBounds => is_in_module(test, BENCHMARK),
            Self::Named(_, part) => test.contains(part),
        }
    }

    fn run(self, mode: &Mode) -> Result<Tally> {
        let has_test = |program: &Program, test: &str| self.has_test(program, test);
        selection::run(mode, |program| self.has_program(program), has_test)?.not_empty()
    }

    /// Returns the names of its tests in these programs. Fails if there is none: a test program
    /// that is given no name would run every test.
    pub(super) fn tests(self, programs: &[Program]) -> Result<Vec<String>> {
        let mut selected = Vec::new();
        for program in programs.iter().filter(|it| self.has_program(it)) {
            let tests = program.tests()?.into_iter();
            selected.extend(tests.filter(|test| self.has_test(program, test)));
        }
        ensure!(!selected.is_empty(), "{self:?} selects no test");
        Ok(selected)
    }
}

/// Prints how many tests each suite selects, part by part. Fails if a selection is empty.
pub(super) fn list(programs: &[Program]) -> Result<()> {
    println!("\n{:<20} selected tests", "suite");
    for suite in Suite::each() {
        let mut counts = Vec::new();
        for selection in suite.selections() {
            counts.push(selection.tests(programs)?.len().to_string());
        }
        if counts.is_empty() {
            counts.push("the quick start".to_owned());
        }
        println!("{:<20} {}", suite.to_string(), counts.join(" + "));
    }
    Ok(())
}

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
    /// Many records through one small broker: five gigabytes in a search.
    Soak,
    /// The quick start on stock Debian 12 and 13, under emulation.
    Machines,
    /// The quick start with the image from the Dockerfile.
    Image,
    /// The quick start with the programs that cargo installs from the packaged crates and from a git URL.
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

    pub(super) fn each() -> impl Iterator<Item = Self> {
        Self::value_variants()
            .iter()
            .copied()
            .filter(|it| *it != Self::All)
    }

    /// Why a release does not need this suite. It holds for a tag and for the check alike.
    pub(super) const fn exemption(self) -> Option<&'static str> {
        match self {
            Self::Benchmarks | Self::ClusterBenchmarks => Some("it needs an idle machine"),
            Self::Machines => Some("emulation takes too long"),
            _ => None,
        }
    }

    /// What its [`parts`](Self::parts) select. A part that runs a script selects nothing.
    fn selections(self) -> Vec<Selection> {
        match self {
            Self::Databases => vec![ON_POSTGRES, ON_MARIADB],
            Self::Serial => vec![
                Selection::Of(self),
                Selection::Named(Self::Cluster, "api::"),
            ],
            Self::Machines | Self::Image | Self::Packages => Vec::new(),
            Self::Benchmarks => vec![
                Selection::Bounds,
                Selection::Named(Self::Worker, SOURCE_BENCHMARK),
            ],
            Self::ClusterBenchmarks => vec![Selection::ClusterBounds],
            _ => vec![Selection::Of(self)],
        }
    }

    fn tests(self) -> Result<Tally> {
        let run = || Selection::Of(self).run(&Mode::long()?);
        match self {
            Self::Cluster | Self::Serial | Self::Nodes => on_new_cluster(run),
            _ => run(),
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
                let gigabytes = matches!(Depth::selected(), Depth::Search).then_some(5);
                on_new_cluster(|| end_to_end::soak(gigabytes, false).map(|()| ONE))
            })],
            Self::Machines => vec![
                ("stock Debian 12", || systems::debian_12().map(|()| ONE)),
                ("stock Debian 13", || systems::debian_13().map(|()| ONE)),
            ],
            Self::Image => vec![("Dockerfile", || {
                let archive = systems::image_from_dockerfile()?;
                on_new_cluster(|| systems::quick_start_with(&archive, CLUSTER).map(|()| ONE))
            })],
            Self::Packages => vec![("cargo install", || {
                on_new_cluster(|| systems::quick_start_after_install(CLUSTER).map(|()| ONE))
            })],
            Self::Benchmarks => vec![
                ("bounds without a cluster", || bounds(Selection::Bounds)),
                ("benchmark of sources", || {
                    benchmark(SOURCE_BENCHMARK).map(|()| ONE)
                }),
            ],
            Self::ClusterBenchmarks => vec![("bounds on Kubernetes", || {
                checkout::use_released()?;
                on_new_cluster(|| bounds(Selection::ClusterBounds))
            })],
            Self::All => Self::each().flat_map(Self::parts).collect(),
        }
    }

    /// Whether it runs for long enough that optimizing saves time. The state machine of `proofs` is optimized
    /// in every build, and the other two compile the programs themselves.
    pub(crate) const fn is_optimized(self) -> bool {
        !matches!(self, Self::Proofs | Self::Image | Self::Packages)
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

/// Runs tests of the worker on another version of their database.
fn on_other_database(mode: Mode, tests: Selection) -> Result<Tally> {
    // The suite `statements` runs an odd seed. An even one publishes all tables, which allows more DDL.
    let even = seed()? & !1;
    tests.run(&mode.with(SEED, even.to_string()))
}

fn newest_postgres() -> Result<Tally> {
    if !optional::NEWEST_POSTGRES.install()? {
        return Ok(Tally::default());
    }
    let mode = Mode::long()?.with("RIVVEN_POSTGRES", tools::newest_postgres()?.join("bin"));
    on_other_database(mode, ON_POSTGRES)
}

fn newest_mariadb() -> Result<Tally> {
    let mode = Mode::long()?.with("RIVVEN_MARIADB", tools::newest_mariadb()?.join("usr"));
    on_other_database(mode.with("RIVVEN_WITHOUT_MYSQL", "1"), ON_MARIADB)
}

fn bounds(tests: Selection) -> Result<Tally> {
    tests.run(&Mode::long()?.with(EXACT_BOUNDS, "1"))
}

/// Measures the rate of a CDC source, with the release build of the worker and an optimized broker.
pub(crate) fn benchmark(name: &'static str) -> Result<()> {
    let released = checkout::released()?;
    debian::install(debian::FOR_PIPELINES)?;
    tools::for_pipelines()?;
    let selection = Selection::Named(Suite::Worker, name);
    let programs = programs::build(|it| selection.has_program(it), true)?;
    programs
        .last()
        .context("the worker's tests")?
        .run()
        .args(selection.tests(&programs)?)
        .args(["--exact", "--nocapture", "--test-threads=1"])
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
    fn an_empty_selection_fails() {
        // No program belongs to this suite, so nothing is built.
        let empty = Selection::Of(Suite::Image);
        let error = empty.run(&Mode::default()).err().unwrap();
        assert_eq!(error.to_string(), "no test was selected");
        assert!(empty.tests(&programs::all().unwrap()).is_err());
    }

    const WORKFLOW: &str = include_str!("../../../.github/workflows/ci.yaml");

    /// Returns the text of a job of the workflow.
    fn job(name: &str) -> &'static str {
        let (_, rest) = WORKFLOW.split_once(&format!("\n  {name}:\n")).unwrap();
        rest.split("\n\n").next().unwrap()
    }

    #[test]
    fn a_tag_needs_the_same_suites_as_the_check() {
        let suites = Suite::each().filter(|suite| suite.exemption().is_none());
        let names: Vec<_> = suites.map(|suite| suite.to_string()).collect();
        let line = format!("suite: [{}]", names.join(", "));
        assert!(job("long").contains(&line), "{line}");
        assert!(job("doc").ends_with("run: cargo xtask doc"));
        assert!(job("publish").starts_with("    needs: package\n"));
        let needs = job("package").lines().next().unwrap();
        assert!(needs.contains("long, doc") && !needs.contains("machines"));
    }

    #[test]
    fn each_stock_machine_is_tested_at_night() {
        let parts = Suite::Machines.parts();
        let names: Vec<_> = parts.iter().map(|(name, _)| *name).collect();
        assert!(job("machines").contains(&format!("part: [{}]", names.join(", "))));
        assert!(job("machines").starts_with("    if: github.event_name == 'schedule'\n"));
    }
}
