//! The end-to-end tests. They run on a local Kubernetes that stays up for the next run.

use std::path::PathBuf;
use std::sync::Mutex;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;

use super::level;
use super::tally::{Show, Tally, count, with_test_output};
use crate::checkout::{self, Test};
use crate::cluster::Cluster;
use crate::kubernetes::Release;
use crate::shell::{Run, program, propagate_panic};
use crate::{images, paths, tools};

/// The package that needs Kubernetes.
pub(super) const E2E: &str = "tests/e2e";
pub(super) const CLUSTER: Cluster = Cluster::Test;
/// The tests that run alone, because they measure, count requests or change the nodes.
const ALONE: &str = "alone::";
/// How many of the remaining tests run concurrently. They spend most of their time waiting.
const SIDE_BY_SIDE: usize = 8;
/// The modules whose tests take minutes. They start first, to shorten the whole run.
const LONG: [&str; 10] = [
    INSTALLATION,
    SOAK,
    "life::",
    "tls_proxy::",
    "rebuild::",
    "pipeline::",
    "storage::",
    "one_broker::",
    "monitoring::",
    "certificates::",
];
/// The module of the test that [`soak`] runs with more records.
const SOAK: &str = "soak::";
const INSTALLATION: &str = "installation::";
/// The module whose clients are outside the cluster's network.
const FROM_OUTSIDE: &str = "external::";
/// The modules that need connect workers, which take long to build.
const WITH_WORKERS: [&str; 6] = [
    INSTALLATION,
    "access::",
    "connect::",
    "tls_proxy::",
    "pipeline::",
    "postgres::",
];
/// The module that makes nodes fail. It needs a bucket and a database.
const ON_NODES: &str = "alone::nodes::";
/// The module that needs network policies to be enforced.
const WITH_NETWORK_POLICIES: &str = "alone::network_policies::";

/// Runs the tests whose name contains one of `names`. Without names, runs those not limited to `--long`.
pub(crate) fn run(names: &[String], release: bool) -> Result<()> {
    if release {
        checkout::use_released()?;
    }
    let tests = checkout::tests(&["--test", "all"])?.tests;
    let show: Show = &mut |line| println!("{line}");
    let tally = one_at_a_time(&tests, names, show)? + side_by_side(&tests, names, show)?;
    match (tally.passed, tally.failed) {
        (0, 0) => bail!("no test has such a name"),
        (_, 0) => Ok(()),
        (_, failed) => bail!("{failed} tests failed"),
    }
}

/// Returns the test program and the selected test names: serial tests if `alone`, else parallel tests.
fn chosen<'a>(tests: &'a [Test], names: &[String], alone: bool) -> Result<(&'a Test, Vec<String>)> {
    let Some(test) = tests.iter().find(|test| test.package == package(E2E)) else {
        bail!("there are no end-to-end tests");
    };
    let is_named = !names.is_empty();
    let mut names = test.names(names)?;
    names.retain(|name| name.starts_with(ALONE) == alone);
    names.retain(|name| is_named || level::includes(test, name));
    Ok((test, names))
}

fn is_of(files: &[&str], name: &str) -> bool {
    files.iter().any(|file| name.starts_with(file))
}

/// Runs the tests that `names` selects and that must run alone.
pub(super) fn one_at_a_time(tests: &[Test], names: &[String], show: Show) -> Result<Tally> {
    let (test, names) = chosen(tests, names, true)?;
    if names.is_empty() {
        return Ok(Tally::default());
    }
    CLUSTER.up_with_test_broker()?;
    if names
        .iter()
        .any(|name| name.starts_with(WITH_NETWORK_POLICIES))
    {
        tools::network_policies()?;
    }
    if names.iter().any(|name| name.starts_with(ON_NODES)) {
        tools::for_pipelines()?;
    }
    no_operator_is_left()?;
    show(&format!(
        "\n     Running {} end-to-end tests, one at a time",
        names.len()
    ));
    let run = with_cluster(test.run())?.args(["--exact", "--test-threads=1"]);
    let tally = count(with_test_output(run.args(names)), show)?;
    if tally.failed == 0 {
        // Wait until the tests' operator has removed the finalizers of the deleted objects.
        nothing_hangs()?;
    }
    Ok(tally)
}

/// Runs the other tests that `names` selects, in parallel.
pub(super) fn side_by_side(tests: &[Test], names: &[String], show: Show) -> Result<Tally> {
    let (test, mut names) = chosen(tests, names, false)?;
    if names.is_empty() {
        return Ok(Tally::default());
    }
    CLUSTER.up_with_test_broker()?;
    for image in images::mirrored_broker() {
        CLUSTER.load(&image, &[(&tools::broker()?, "/app")])?;
    }
    if names.iter().any(|name| is_of(&WITH_WORKERS, name)) {
        CLUSTER.load_released_worker()?;
        tools::for_pipelines()?;
    }
    // Apply the CRDs first: tests that create them concurrently would conflict.
    apply_definitions()?;
    no_operator_is_left()?;
    names.sort_by_key(|name| !is_of(&LONG, name));
    let tally = run_side_by_side(test, &names, show)?;
    if tally.failed == 0 {
        nothing_hangs()?;
    }
    Ok(tally)
}

fn apply_definitions() -> Result<()> {
    let definitions = CLUSTER
        .kubectl()
        .args(["apply", "--server-side", "--force-conflicts", "-f"]);
    definitions.arg(paths::root().join("deploy/crds")).quiet()
}

/// Checks that the tests' namespaces finish terminating, because tests do not wait for that. Ignores
/// namespaces that an aborted or failed run never deleted.
fn nothing_hangs() -> Result<()> {
    let ours = [
        "namespaces",
        "--selector",
        "rivven.io/test",
        "--field-selector",
        "status.phase=Terminating",
    ];
    CLUSTER
        .kubectl()
        .arg("wait")
        .args(ours)
        .args(["--for=delete", "--timeout=10m"])
        .quiet()
}

/// Deletes the operators that earlier tests left behind, as failed tests do. Two operators that manage
/// the same objects undo each other's work for ever.
fn no_operator_is_left() -> Result<()> {
    let delete = ["delete", "deployments", "--cascade=foreground"];
    let operators = [
        "--all-namespaces",
        "--selector=app.kubernetes.io/name=rivven-operator",
    ];
    CLUSTER.kubectl().args(delete).args(operators).quiet()
}

/// Runs each test in its own process, so that its output stays together.
fn run_side_by_side(test: &Test, names: &[String], show: Show) -> Result<Tally> {
    let at_once = if level::is_exact() { 1 } else { SIDE_BY_SIDE };
    show(&format!(
        "\n     Running {} end-to-end tests, {at_once} at a time",
        names.len()
    ));
    let (next, tally) = (
        Mutex::new(names.iter()),
        Mutex::new((Tally::default(), show)),
    );
    let work = || -> Result<()> {
        loop {
            let name = next.lock().ok().and_then(|mut names| names.next());
            let Some(name) = name else { return Ok(()) };
            let (run, mut lines) = (with_cluster_variables(test.run())?, Vec::new());
            let run = if name.starts_with(FROM_OUTSIDE) {
                run
            } else {
                run.in_network(&CLUSTER.network())
            };
            let one = with_test_output(run.args(["--exact", name]));
            let counted = count(one, &mut |line| lines.push(line.to_owned()))?;
            if let Ok(mut all) = tally.lock() {
                // Drop the line "running 1 test" of each process.
                lines.retain(|line| !line.is_empty() && !line.starts_with("running "));
                for line in lines {
                    (all.1)(&line);
                }
                all.0 = std::mem::take(&mut all.0) + counted;
            }
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| propagate_panic(worker.join()))
    })?;
    Ok(tally
        .into_inner()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
        .0)
}

/// Runs only the benchmark with many topics.
pub(crate) fn many(topics: u32, only: Option<&str>) -> Result<()> {
    let operator = checkout::released("rivven-operator")?;
    CLUSTER.up_with_test_broker()?;
    CLUSTER.load_operator(&operator)?;
    let many = program(checkout::built("many")?)
        .arg(topics.to_string())
        .args(only);
    with_cluster(many)?
        .env(level::EXACT_BOUNDS, "1")
        .env("RIVVEN_E2E_OPERATOR", operator)
        .show()
}

/// Runs the long version of the soak test, and prints its progress.
pub(crate) fn soak(gigabytes: u32, has_exact_bounds: bool) -> Result<()> {
    let tests = checkout::tests(&["--test", "all"])?.tests;
    let (test, names) = chosen(&tests, &[SOAK.to_owned()], false)?;
    CLUSTER.up()?;
    apply_definitions()?;
    no_operator_is_left()?;
    let run = with_cluster(test.run())?;
    let run = if has_exact_bounds {
        run.env(level::EXACT_BOUNDS, "1")
    } else {
        run
    };
    run.env("RIVVEN_SOAK_GB", gigabytes.to_string())
        .args(["--exact", "--nocapture"])
        .args(names)
        .show()?;
    nothing_hangs()
}

/// Runs the measurements of `docs/reference/performance.md` with the release build, on a new Kubernetes.
pub(crate) fn measure(args: &[String]) -> Result<()> {
    checkout::build(&[&["measure", "volumes"], &images::BESIDE_OPERATOR[..]].concat())?;
    renew()?;
    let release = Release::selected().to_possible_value();
    let release = release.context("the name of the Kubernetes release")?;
    let measure = program(checkout::path("measure"))
        .arg("--page")
        .arg(page_for(args)?)
        .arg("--renew")
        .arg(std::env::current_exe()?)
        .arg("--renew=renew")
        .arg(format!("--renew=--kubernetes={}", release.get_name()))
        .args(args);
    // Run outside the cluster's network namespace, whose processes end when the cluster is recreated.
    let measured = with_cluster_variables(measure)?.show();
    measured.and(CLUSTER.down())
}

/// Returns the file that `measure` writes: `docs/reference/performance.md`, or a copy if any option is given,
/// because the published text describes the default sizes.
fn page_for(args: &[String]) -> Result<PathBuf> {
    let published = paths::root().join("docs/reference/performance.md");
    if !args.iter().any(|arg| arg.starts_with('-')) {
        return Ok(published);
    }
    let copy = paths::cache()?.join("performance.md");
    std::fs::copy(published, &copy)?;
    println!("The results are written to {}", copy.display());
    Ok(copy)
}

/// Recreates the tests' Kubernetes cluster, with the operator's release build.
pub(crate) fn renew() -> Result<()> {
    checkout::use_released()?;
    CLUSTER.down()?;
    CLUSTER.up()
}

/// Runs a program in the cluster's network.
fn with_cluster(run: Run) -> Result<Run> {
    Ok(with_cluster_variables(run)?.in_network(&CLUSTER.network()))
}

/// Sets the environment variables of a program that uses the cluster.
fn with_cluster_variables(run: Run) -> Result<Run> {
    let state = CLUSTER.state();
    let run = run
        .env("KUBECONFIG", CLUSTER.kubeconfig())
        .env("RIVVEN_E2E_AUDIT_LOG", state.join("audit/audit.log"));
    // Pass the cluster's variables, for the scripts that tests run themselves.
    let run = CLUSTER
        .variables()?
        .iter()
        .fold(run, |run, (name, value)| run.env(name, value));
    let run = run
        .env("RIVVEN_E2E_HELM", tools::helm()?)
        .env("RIVVEN_E2E_PROMETHEUS", tools::prometheus()?)
        .env("RIVVEN_E2E_ROOT", paths::root());
    let operator = checkout::path("rivven-operator");
    Ok(run
        .env("RIVVEN_E2E_OPERATOR", operator)
        .env("RIVVEN_E2E_MANY", checkout::path("many"))
        .env("RIVVEN_E2E_MEASURE", checkout::path("measure"))
        .env("RIVVEN_E2E_PLUGIN", checkout::path("kubectl-rivven")))
}

pub(super) fn package(folder: &str) -> PathBuf {
    paths::root().join(folder)
}
