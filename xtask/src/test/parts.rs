//! The parts of a test run.

use std::fs;
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};

use super::end_to_end::{self, CLUSTER, E2E, package};
use super::schedule::Lane;
use super::tally::{ONE, Show, Tally, count, with_test_output};
use super::{level, optional};
use crate::checkout::{self, Built, Test};
use crate::shell::{self, Run, program};
use crate::{debian, generate, paths, quick_start, tools};

/// The conformance tests of a broker. They mostly wait, so many run in parallel.
const CONFORMANCE: &str = "tests/conformance";
/// The packages whose tests start the released broker.
const WITH_BROKER: [&str; 4] = [
    CONFORMANCE,
    "crates/backup",
    "crates/proxy",
    "crates/trimmer",
];

const WORKER_PACKAGE: &str = "crates/worker";
pub(super) const WORKER: &str = "worker";

pub(super) type Part = (&'static str, fn(Show) -> Result<Tally>);

pub(super) const SIDE_BY_SIDE: &str = "end to end, side by side";
const QUICK_START: &str = "quick start";
pub(super) const WITHOUT_CLUSTER: &str = "tests without a cluster";
pub(super) const MODEL: &str = "proofs and model";
pub(super) const BROKER: &str = "what a broker must answer";
pub(super) const ONE_AT_A_TIME: &str = "end to end, one at a time";

/// Returns which other parts may run at the same time as a part.
pub(super) fn lane(part: &str) -> Lane {
    match part {
        QUICK_START | SIDE_BY_SIDE | ONE_AT_A_TIME => Lane::Cluster,
        MODEL | BROKER => Lane::Background,
        _ => Lane::Main,
    }
}

pub(super) const PARTS: &[Part] = &[
    ("format", |_| {
        cargo(&["fmt", "--all", "--check"]).show().map(|()| ONE)
    }),
    ("programs", |_| {
        // They are built first, so that the quick start can run while the other tests compile. The test
        // programs named `all` keep the second core busy while the operator compiles.
        checkout::tests(&["--test", "all"]).map(|_| ONE)
    }),
    (QUICK_START, |_| {
        // The chart installs the CRDs, so it needs a new cluster.
        CLUSTER.down()?;
        let tested = CLUSTER.up().and_then(|()| quick_start::test(CLUSTER));
        let removed = CLUSTER.down();
        tested.and(removed).map(|()| ONE)
    }),
    ("build and clippy", |_| lints()),
    ("licences and dependencies", |_| {
        cargo_deny(&["bans", "licenses", "sources"]).map(|()| ONE)
    }),
    ("shell scripts", |_| shell_scripts()),
    ("Python types", |_| {
        let mypy =
            program(tools::python()?).args(["-m", "mypy", "--strict", "--cache-dir=/dev/null"]);
        mypy.args(["published.py", "campaign/clients.py", "examples/orders.py"])
            .arg(package(WORKER_PACKAGE).join("tests/all/support/lake.py"))
            .dir(paths::root().join("crates/proxy/tests/all"))
            .show()
            .map(|()| ONE)
    }),
    ("chart and manifests", |_| chart()),
    (MODEL, |show| {
        // These tests use only simulated time, so they can run at idle priority. With more threads
        // than cores, they use all the CPU time that other parts leave.
        let run = |test: &Test| test.run().env("RUST_TEST_THREADS", "4").behind_all();
        let tally = run_all(tests()?.iter().filter(|test| is_timeless(test)), run, show);
        shell::nobody_is_behind();
        tally
    }),
    (SIDE_BY_SIDE, |show| {
        // Start from scratch, as on a fresh machine.
        CLUSTER.down()?;
        end_to_end::side_by_side(tests()?, &[], show)
    }),
    (WITHOUT_CLUSTER, |show| {
        let others = [&WITH_BROKER[..], &[E2E, WORKER_PACKAGE]].concat();
        let tests = tests()?.iter().filter(|test| {
            !is_timeless(test) && !others.iter().any(|other| test.package == package(other))
        });
        run_all(tests, Test::run, show)
    }),
    ("alerts and dashboards", |_| monitoring()),
    (BROKER, |show| {
        install_for_broker()?;
        let (broker, python) = (tools::broker()?, tools::python()?);
        let tests = tests()?
            .iter()
            .filter(|test| WITH_BROKER.map(package).contains(&test.package));
        let with = |test: &Test| {
            let run = test
                .run()
                .env("RIVVEN_RELEASED_BROKER", &broker)
                .env("RIVVEN_PYTHON", &python);
            if test.package == package(CONFORMANCE) {
                run.env("RUST_TEST_THREADS", "6")
            } else {
                run.env("RUST_TEST_THREADS", "3")
            }
        };
        run_all(tests, with, show)
    }),
    (ONE_AT_A_TIME, |show| {
        // These tests measure, count requests or change the nodes.
        let tally = end_to_end::one_at_a_time(tests()?, &[], show);
        // Nothing is left behind.
        let removed = CLUSTER.down();
        let tally = tally?;
        removed.map(|()| tally)
    }),
    // It starts after the parallel end-to-end tests have ended, because its load would delay their probes.
    (WORKER, |show| {
        install_for_worker()?;
        run_all([worker_tests()?].into_iter(), Test::run, show)
    }),
];

fn install_for_broker() -> Result<()> {
    debian::install(&[debian::FOR_CLUSTER, debian::FOR_TESTS].concat())?;
    tools::for_pipelines()?;
    if level::is_long() {
        tools::connect()?;
    }
    optional::PYTHON_CLIENT.install()
}

pub(super) fn install_for_worker() -> Result<()> {
    debian::install(&[debian::FOR_CLUSTER, debian::FOR_TESTS].concat())?;
    tools::for_pipelines()?;
    for install in [tools::broker, tools::connect, tools::mariadb] {
        install()?;
    }
    if level::is_long() {
        for server in [
            optional::NEWEST_POSTGRES,
            optional::OPENSEARCH,
            optional::AZURITE,
        ] {
            server.install()?;
        }
    }
    optional::MYSQL.install()
}

pub(super) fn worker_tests() -> Result<&'static Test> {
    let is_worker = |test: &&Test| test.is(&package(WORKER_PACKAGE), "all");
    tests()?
        .iter()
        .find(is_worker)
        .context("the worker's tests")
}

/// Measures the rate of a CDC source, with the release build of the worker and an optimized broker.
pub(crate) fn benchmark() -> Result<()> {
    debian::install(debian::FOR_PIPELINES)?;
    worker_tests()?
        .run()
        .args(["source_benchmark::", "--nocapture", "--test-threads=1"])
        .env("RIVVEN_BENCHMARK", "1")
        .env(level::EXACT_BOUNDS, "1")
        .env("RIVVEN_RELEASED_BROKER", tools::optimized_broker()?)
        .env("RIVVEN_PROXY", checkout::released("rivven-proxy")?)
        .env("RIVVEN_WORKER", checkout::released("rivven-worker")?)
        .show()
}

/// Builds all test programs and benchmarks on first use.
fn built() -> Result<&'static Built> {
    static BUILT: OnceLock<Built> = OnceLock::new();
    if BUILT.get().is_none() {
        let _ = BUILT.set(checkout::tests(&["--tests", "--bench", "*"])?);
    }
    BUILT.get().context("tests")
}

pub(super) fn tests() -> Result<&'static [Test]> {
    built().map(|built| built.tests.as_slice())
}

fn lints() -> Result<Tally> {
    if !checkout::has_clippy() {
        bail!("clippy is missing: rustup component add clippy");
    }
    match built()?.warnings {
        0 => level::check_list(tests()?).map(|()| ONE),
        warnings => bail!("{warnings} warnings, which stand above"),
    }
}

/// Whether a test program uses only simulated time. These take most of the CPU time: the state
/// machine's proofs, and the operator on a model of Kubernetes under faults.
fn is_timeless(test: &Test) -> bool {
    test.package == package("fsm") || is_model(test)
}

fn is_model(test: &Test) -> bool {
    test.is(&paths::root(), "model")
}

pub(super) fn run_all<'a>(
    tests: impl Iterator<Item = &'a Test>,
    run: impl Fn(&Test) -> Run,
    show: Show,
) -> Result<Tally> {
    let mut tally = Tally::default();
    for test in tests {
        tally = tally + run_named(test, level::names(test)?, run(test), show)?;
    }
    Ok(tally)
}

pub(super) fn run_named(test: &Test, names: Vec<String>, run: Run, show: Show) -> Result<Tally> {
    if names.is_empty() {
        return Ok(Tally::default());
    }
    show(&format!("\n     Running {test}"));
    count(with_test_output(run).arg("--exact").args(names), show)
}

/// Tests the CRDs and every sample on the oldest supported Kubernetes. Not part of every run,
/// because it builds its own API server.
pub(crate) fn oldest() -> Result<()> {
    debian::install(debian::FOR_TESTS)?;
    let (etcd, apiserver) = tools::oldest()?;
    let state = paths::cache()?.join("oldest");
    let script = program(paths::root().join("tests/cluster/oldest.sh"))
        .arg(state)
        .arg(etcd)
        .arg(apiserver);
    // Plain manifests first, which kubectl validates strictly.
    let commands = r#"kubectl apply --server-side --dry-run=server -f deploy/crds
        helm install rivven-operator charts/rivven-operator --namespace rivven-system --create-namespace
        "$0" api::"#;
    let test = tests()?
        .iter()
        .find(|test| test.package == package(E2E))
        .context("the end-to-end tests")?;
    tools::for_cluster()?;
    script
        .args(["bash", "-euc", commands])
        .arg(test.run().command().get_program())
        .env(
            "PATH",
            format!("{}:{}", paths::bin()?.display(), std::env::var("PATH")?),
        )
        .env("RIVVEN_E2E_ROOT", paths::root())
        .dir(paths::root())
        .show()
}

fn cargo_deny(checks: &[&str]) -> Result<()> {
    let deny = program(tools::cargo_deny()?).args(["--log-level", "error", "check"]);
    deny.args(checks).dir(paths::root()).show()
}

/// Not a part of the tests, because its result depends on the day and on the internet.
pub(crate) fn advisories() -> Result<()> {
    cargo_deny(&["advisories"])
}

fn shell_scripts() -> Result<Tally> {
    let check = r#""$0" --severity=warning --external-sources --source-path=SCRIPTDIR .ci/run xtask/*.sh tests/*/*.sh"#;
    program("sh")
        .args(["-c", check])
        .arg(tools::shellcheck()?)
        .dir(paths::root())
        .show()
        .map(|()| ONE)
}

fn chart() -> Result<Tally> {
    let charts =
        ["rivven-operator", "rivven"].map(|chart| paths::root().join("charts").join(chart));
    program(tools::helm()?)
        .args(["lint", "--strict"])
        .args(charts)
        .show()?;
    generate::manifests_are_current(true)?;
    Ok(ONE + ONE)
}

/// Runs the values and commands of `docs/run/monitoring.md` verbatim. They test every alert and the
/// query of every panel.
fn monitoring() -> Result<Tally> {
    let (root, prometheus, helm) = (paths::root(), tools::prometheus()?, tools::helm()?);
    let manual = fs::read_to_string(root.join("docs/run/monitoring.md"))?;
    let blocks = |language: &str| -> Vec<&str> {
        let begin = format!("```{language}\n");
        manual
            .split(&begin)
            .skip(1)
            .filter_map(|rest| rest.split("```").next())
            .collect()
    };
    let (values, commands) = (blocks("yaml"), blocks("bash"));
    let file = paths::cache()?.join("monitoring-values.yaml");
    fs::write(&file, values.concat())?;
    let rendered = program(helm).args([
        "template",
        "rivven-operator",
        "charts/rivven-operator",
        "--values",
    ]);
    let rendered = rendered
        .arg(file)
        .args(["--kube-version", "1.28.0"])
        .dir(&root)
        .read()?;
    for kind in [
        "ServiceMonitor",
        "PodMonitor",
        "PrometheusRule",
        "dashboard",
    ] {
        if !rendered.contains(kind) {
            bail!("the values of docs/run/monitoring.md make no {kind}");
        }
    }
    let path = format!("{}:{}", prometheus.display(), std::env::var("PATH")?);
    for command in commands.iter().copied() {
        program("bash")
            .args(["-euc", command])
            .env("PATH", &path)
            .dir(&root)
            .show()?;
    }
    Ok(Tally {
        passed: 1 + commands.len(),
        ..Tally::default()
    })
}

fn cargo(args: &[&str]) -> Run {
    program("cargo").args(args).dir(paths::root())
}
