//! The end-to-end tests, and the other tasks that use the tests' Kubernetes.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use super::mode::{EXACT_BOUNDS, Mode};
use super::programs::{self, Needs, Program, is_in_module, is_long};
use super::tally::Tally;
use crate::cluster::Cluster;
use crate::kubernetes::Release;
use crate::shell::{Run, both, program};
use crate::{checkout, debian, images, last_release, paths, tools};

pub(super) const CLUSTER: Cluster = Cluster::Test;
/// The programs that the short tests run, besides those of the operator's image.
pub(super) const PROGRAMS: [&str; 2] = ["rivvend", "kubectl-rivven"];
/// The module of the tests that run one at a time, because they measure, count requests or change the nodes.
pub(super) const ALONE: &str = "alone";
/// The module whose clients are outside the cluster's network.
const FROM_OUTSIDE: &str = "external";
/// The module of the test that [`soak`] runs with more records.
pub(super) const SOAK: &str = "soak";
/// The module of the tests that begin with the last release.
const UPGRADE: &str = "upgrade";
/// The module that recovers the recommended sample, with its bucket and a pipeline.
const GAME_DAY: &str = "game_day";
/// The module of the tests that need only an API server.
const API: &str = "api";

/// How many of the other tests run at a time. With optimized programs, they spend most of their time waiting.
///
/// Four tests with unoptimized programs keep two cores busy. Pods take precedence over the API server and the kubelet,
/// so more tests would only delay the start of each pod.
fn side_by_side() -> u32 {
    if checkout::is_optimized() { 8 } else { 4 }
}

/// Runs these tests. The cluster stays up for the next run.
pub(super) fn run(mode: &Mode, program: &Program, tests: &[String]) -> Result<Tally> {
    prepare(tests)?;
    let (alone, others): (Vec<_>, Vec<_>) = tests
        .iter()
        .cloned()
        .partition(|test| is_in_module(test, ALONE));
    let (outside, inside): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|test| is_in_module(test, FROM_OUTSIDE));
    let (outside, inside) = both(
        || mode.count(with_cluster_variables(program.run())?, &outside, None),
        || mode.count(with_cluster(program.run())?, &inside, Some(side_by_side())),
    )?;
    let mut tally = outside + inside;
    if !alone.is_empty() {
        finish(&tally)?;
        no_operator_is_left()?;
        tally = tally + mode.count(with_cluster(program.run())?, &alone, Some(1))?;
    }
    finish(&tally).map(|()| tally)
}

fn prepare(tests: &[String]) -> Result<()> {
    xtask_preflight::require(xtask_preflight::Task::Test).map_err(anyhow::Error::msg)?;
    debian::install(debian::FOR_TESTS)?;
    checkout::build(&PROGRAMS)?;
    CLUSTER.up_with_test_broker()?;
    for image in images::mirrored_broker() {
        CLUSTER.load(&image, &[(&tools::broker()?, "/app")])?;
    }
    if tests
        .iter()
        .any(|test| is_long(test) || is_in_module(test, GAME_DAY))
    {
        tools::for_pipelines()?;
    }
    // The game day needs nothing else, whatever its length.
    let long = || {
        tests
            .iter()
            .filter(|test| is_long(test) && !is_in_module(test, GAME_DAY))
    };
    if long().next().is_some() {
        CLUSTER.start_cert_manager()?;
    }
    if long().any(|test| is_in_module(test, UPGRADE)) {
        CLUSTER.load_last_release()?;
    }
    // An upgrade needs none of these, which take many minutes to build.
    if long().any(|test| !is_in_module(test, UPGRADE)) {
        checkout::build(&["measure"])?;
        tools::network_policies()?;
        CLUSTER.load_released_worker()?;
    }
    // Apply the CRDs first: tests that create them concurrently would conflict.
    apply_definitions()?;
    no_operator_is_left()
}

fn tests_in(program: &Program, module: &str) -> Result<Vec<String>> {
    let mut tests = program.tests()?;
    tests.retain(|test| is_in_module(test, module));
    ensure!(!tests.is_empty(), "no test was selected");
    Ok(tests)
}

/// After a failure, objects are left for inspection.
fn finish(tally: &Tally) -> Result<()> {
    if tally.failed == 0 {
        nothing_hangs()
    } else {
        Ok(())
    }
}

/// Removes the cluster before and after `tests`.
pub(super) fn on_new_cluster(tests: impl FnOnce() -> Result<Tally>) -> Result<Tally> {
    CLUSTER.down()?;
    let (tally, removed) = (tests(), CLUSTER.down());
    tally.and_then(|tally| removed.map(|()| tally))
}

fn test_program() -> Result<Program> {
    let mut programs = programs::build(|it| it.needs == Needs::Kubernetes, true)?;
    programs.pop().context("there are no end-to-end tests")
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
    // Plain manifests first, which kubectl validates strictly. Helm must adopt them, and leave them behind.
    let commands = r#"kubectl apply --server-side --dry-run=server -f deploy/crds
        kubectl apply -f deploy/crds
        helm install rivven-operator charts/rivven-operator
        helm uninstall rivven-operator
        kubectl delete -f deploy/crds
        helm install rivven-operator charts/rivven-operator --namespace rivven-system --create-namespace
        "$0" --exact "$@""#;
    let test = test_program()?;
    tools::for_cluster()?;
    script
        .args(["bash", "-euc", commands])
        .arg(test.run().command().get_program())
        .args(tests_in(&test, API)?)
        .env(
            "PATH",
            format!("{}:{}", paths::bin()?.display(), std::env::var("PATH")?),
        )
        .env("RIVVEN_E2E_ROOT", paths::root())
        .dir(paths::root())
        .show()
}

/// Runs the soak test, and prints its progress. Without an amount, it has its short form.
pub(crate) fn soak(gigabytes: Option<u32>, has_exact_bounds: bool) -> Result<()> {
    let test = test_program()?;
    let names = tests_in(&test, SOAK)?;
    CLUSTER.up()?;
    CLUSTER.start_cert_manager()?;
    apply_definitions()?;
    no_operator_is_left()?;
    let run = with_cluster(test.run())?;
    let run = if has_exact_bounds {
        run.env(EXACT_BOUNDS, "1")
    } else {
        run
    };
    let run = match gigabytes {
        Some(gigabytes) => run.env("RIVVEN_SOAK_GB", gigabytes.to_string()),
        None => run,
    };
    run.args(["--exact", "--nocapture"]).args(names).show()?;
    nothing_hangs()
}

/// Runs the measurements of `docs/reference/performance.md` with the release build, on a new Kubernetes.
pub(crate) fn measure(args: &[String]) -> Result<()> {
    checkout::build(&["measure"])?;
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

/// Recreates the tests' Kubernetes cluster, with the release build.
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
        .env("RIVVEN_E2E_LAST_RELEASE", last_release::folder()?)
        .env("RIVVEN_E2E_MEASURE", checkout::path("measure"))
        .env("RIVVEN_E2E_PLUGIN", checkout::path("kubectl-rivven")))
}
