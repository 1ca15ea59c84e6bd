//! The development tasks of this repository: `cargo xtask <task>`.

mod background;
mod certificates;
mod changes;
mod checkout;
mod cluster;
mod debian;
mod demo;
mod download;
mod generate;
mod guards;
mod history;
mod images;
mod kubernetes;
mod last_release;
mod linking;
// Included by path, so that the tasks need none of the dependencies of `rivven-test-support`.
#[path = "../../testkit/support/src/manual.rs"]
mod manual;
mod mutants;
mod paths;
mod processes;
mod progress;
mod quick_start;
mod ready_made;
mod release;
mod rustdoc;
mod shell;
mod site;
mod test;
mod tools;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use cluster::Cluster;
use test::{Depth, Suite};

#[derive(Parser)]
#[command(
    name = "cargo xtask",
    about = "The development tasks of this repository"
)]
struct Cli {
    #[command(subcommand)]
    task: Task,
    /// The Kubernetes release of local clusters.
    #[arg(long, global = true, value_enum, default_value_t)]
    kubernetes: kubernetes::Release,
}

#[derive(Subcommand)]
enum Task {
    /// Installs the operator on a local Kubernetes, and takes a cluster through all its phases.
    Demo(demo::Options),
    /// Adds to `cargo test` what needs the released broker, databases or Kubernetes: every feature once.
    Test {
        /// Runs only the tests of any tier whose name contains one of these, and builds only what they need.
        #[arg(conflicts_with_all = ["long", "only"])]
        names: Vec<String>,
        /// Runs nothing, and lists every test with its tier. Fails if a long suite selects no test.
        #[arg(long, conflicts_with_all = ["names", "long", "only"])]
        list: bool,
        /// Runs a suite of long tests instead, or all of them in turn, which takes hours.
        #[arg(long, value_name = "SUITE", num_args = 0..=1, default_missing_value = "all")]
        long: Option<Suite>,
        /// The size of the suite's campaigns.
        #[arg(long, value_enum, default_value_t, requires = "long")]
        depth: Depth,
        /// Runs only the parts whose name contains this.
        #[arg(long)]
        only: Option<String>,
    },
    /// Checks a release: `cargo doc`, and every long suite except the benchmarks and `machines`. It takes hours.
    /// A second call runs only what has not passed.
    CheckRelease {
        /// Forgets the earlier results of the selected parts.
        #[arg(long, conflicts_with = "show")]
        again: bool,
        /// Runs nothing, and prints the results so far.
        #[arg(long)]
        show: bool,
        /// Runs only the parts whose name in the table contains this.
        #[arg(long, conflicts_with = "show")]
        only: Option<String>,
    },
    /// Compiles the tools that the long suites on Kubernetes need. `check-release` calls this.
    #[command(hide = true)]
    LongTools,
    /// Checks the dependencies for security advisories. It needs the internet.
    Advisories,
    /// Checks that the libraries' documentation builds without a warning.
    Doc,
    /// Installs what the tasks need from Debian. The test of stock machines calls this before a boot.
    #[command(hide = true)]
    Packages,
    /// Runs the README's quick start on the cluster of `up`. The stock machines call this.
    #[command(hide = true)]
    QuickStart,
    /// Switches off one guard at a time, and names the safety property that then fails.
    Guards {
        /// Only the guards whose kind, group or reason contains this, such as `ReplicaOutOfSync`.
        name: Option<String>,
    },
    /// Puts one fault at a time into `fsm/src`, and lists those that its tests miss.
    Mutants {
        /// Which sample to take. Each number gives other mutants.
        #[arg(default_value_t = 0)]
        sample: usize,
        /// The least number of mutants in a sample.
        #[arg(long, default_value = "40")]
        size: std::num::NonZeroUsize,
        /// Only the mutants of this file or line, such as `change/rollback.rs:36`. It can be repeated.
        #[arg(long, value_name = "PLACE")]
        only: Vec<String>,
    },
    /// Runs the end-to-end tests. The local Kubernetes stays up, so that the next run is quick.
    E2e {
        /// Runs only the tests whose name contains one of these: a file, as `rollout::`, or a test.
        names: Vec<String>,
        /// Uses the release build, which takes minutes to compile.
        #[arg(long)]
        release: bool,
    },
    /// Puts gigabytes through a broker with a small volume and little memory, and fails if memory, open
    /// files, disk use or the time to start grow with the records that have expired.
    Soak {
        /// The amount of data.
        #[arg(default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        gigabytes: u32,
    },
    /// Measures how fast a CDC source copies and streams, with and without `pack_changes`.
    Benchmark,
    /// Measures requests, time and scale, and writes them to `docs/reference/performance.md`.
    Measure {
        /// Parts (`requests`, `time`, `scale`, `secured-scale`) and options. `-- --help` lists them.
        #[arg(allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Replaces the Kubernetes of the tests. `measure` calls this between its runs.
    #[command(hide = true)]
    Renew,
    /// Tests the CRDs and every sample on the oldest supported Kubernetes.
    Oldest,
    /// Starts a local Kubernetes with the images of the broker and of the operator.
    Up {
        /// The cluster: `demo` or `test`.
        #[arg(long, default_value = "demo")]
        name: Cluster,
    },
    /// Deletes the local Kubernetes clusters and their files.
    Down {
        /// Only this cluster: `demo` or `test`.
        #[arg(long)]
        name: Option<Cluster>,
    },
    /// Writes the generated files, or checks that they are current.
    Generate {
        /// Change nothing; fail if a file is stale.
        #[arg(long)]
        check: bool,
    },
    /// Builds the manual as a site with a search, in `target/site`.
    Site {
        /// Also tests its links, diagrams and search. That needs Node.js and Chromium.
        #[arg(long)]
        check: bool,
    },
    /// Writes everything that is published into one folder, and checks it.
    Release {
        /// A new or empty folder, instead of `target/release-assets`.
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        /// A folder with prebuilt programs, in one subfolder per target. Without it, the programs
        /// for this machine are built.
        #[arg(long, value_name = "DIR")]
        programs: Option<PathBuf>,
        /// A folder with the manual's site. Without it, the site is built.
        #[arg(long, value_name = "DIR")]
        site: Option<PathBuf>,
        #[command(flatten)]
        to: release::Destination,
    },
}

impl Task {
    fn announce(&self) -> Result<()> {
        let for_tests = |more| [debian::FOR_PIPELINES, debian::FOR_TESTS, more].concat();
        match self {
            Self::Up { name } => changes::announce(*name, &[]),
            Self::Test {
                long: Some(suite), ..
            } => changes::announce(Cluster::Test, &for_tests(&suite.packages())),
            Self::CheckRelease { show: false, .. } => {
                changes::announce(Cluster::Test, &for_tests(&Suite::Image.packages()))
            }
            Self::Test { names, list, .. } if *list || !names.is_empty() => Ok(()),
            Self::Test { .. } | Self::E2e { .. } => {
                changes::announce(Cluster::Test, &for_tests(&[]))
            }
            Self::Soak { .. } | Self::Measure { .. } => changes::announce(Cluster::Test, &[]),
            _ => Ok(()),
        }
    }

    /// Whether the task compares with the speed of a test program, or runs for long enough that optimizing saves time.
    const fn is_optimized(&self) -> bool {
        match self {
            Self::Test {
                long: Some(suite), ..
            } => suite.is_optimized(),
            Self::E2e { release, .. } => *release,
            Self::Soak { .. } => true,
            _ => false,
        }
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    cli.kubernetes.select();
    checkout::set_optimized(cli.task.is_optimized());
    match run(cli.task) {
        Ok(()) => ExitCode::SUCCESS,
        // Omit the backtrace: it shows nothing about the program that failed.
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<()> {
    task.announce()?;
    match task {
        Task::Advisories => test::advisories(),
        Task::Doc => rustdoc::check(),
        Task::Packages => tools::from_debian(),
        Task::QuickStart => quick_start::readme(Cluster::Demo),
        Task::Demo(options) => demo::run(&options),
        Task::Test { list: true, .. } => test::list(),
        Task::Test { names, .. } if !names.is_empty() => test::run_named(&names, None),
        Task::Test {
            only, long, depth, ..
        } => {
            depth.select();
            test::run(only.as_deref(), long)
        }
        Task::CheckRelease { show: true, .. } => test::release_check::show(),
        Task::CheckRelease { again, only, .. } => test::release_check::run(again, only.as_deref()),
        Task::LongTools => tools::for_long_suites(),
        Task::Guards { name } => guards::run(name.as_deref()),
        Task::Mutants { sample, size, only } => mutants::run(sample, size, &only),
        Task::E2e { names, release } => {
            if release {
                checkout::use_released()?;
            }
            test::run_named(&names, Some(test::programs::Needs::Kubernetes))
        }
        Task::Soak { gigabytes } => test::end_to_end::soak(Some(gigabytes), true),
        Task::Benchmark => test::benchmark("source_benchmark::long::a_packing_source"),
        Task::Measure { args } => test::end_to_end::measure(&args),
        Task::Renew => test::end_to_end::renew(),
        Task::Oldest => test::end_to_end::oldest(),
        Task::Up { name } => {
            name.up_with_test_broker()?;
            println!("\n{}", name.exports()?);
            Ok(())
        }
        Task::Down { name } => name.map_or_else(
            || Cluster::Test.down().and(Cluster::Demo.down()),
            Cluster::down,
        ),
        Task::Generate { check } => generate::run(check),
        Task::Site { check } => site::run(check),
        Task::Release {
            out,
            programs,
            site,
            to,
        } => release::run(out, programs.as_deref(), site, &to),
    }
}
