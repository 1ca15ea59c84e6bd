//! The demo: starts the most real Kubernetes that this machine allows, and shows the [`tour`] on it.

mod kubectl;
mod pipeline;
mod pods;
mod tour;
mod watch;

use std::time::Instant;

use anyhow::{Result, ensure};
use xtask_preflight::{Task, first_problem};

use self::kubectl::CLUSTER;
pub(crate) use self::pods::Pods;
use self::tour::{FLOW, SAMPLE, Tour};
use crate::processes::Servers;
use crate::progress::{self, step};
use crate::shell::both;
use crate::{changes, checkout, debian, images, paths, tools};

/// The only programs besides the operator that the first record needs. The others are built after it.
const SIDECARS: [&str; 2] = ["rivven-wal-trimmer", "rivven-proxy"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// After the first record, runs the pipeline from PostgreSQL through a topic to S3 instead.
    #[arg(long)]
    pipeline: bool,
    /// How pods run. By default in containers, if this machine allows that.
    #[arg(long, value_enum)]
    pods: Option<Pods>,
    /// Runs the operator on a model of Kubernetes, as on a machine where no real one can run.
    #[arg(long, conflicts_with_all = ["pipeline", "pods"])]
    model: bool,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    progress::show_in_place();
    match options.pods {
        _ if options.model => on_model("--model asks for that."),
        Some(Pods::Processes) => as_processes(options, "--pods asks for that."),
        None if !options.pipeline => match (
            first_problem(Task::Demo),
            first_problem(Task::DemoWithoutRoot),
        ) {
            (None, _) => in_containers(options),
            (Some(obstacle), None) => as_processes(options, &obstacle),
            (Some(_), Some(obstacle)) => on_model(&obstacle),
        },
        _ => in_containers(options),
    }
}

fn in_containers(options: &Options) -> Result<()> {
    println!("Pods run in containers, on a real Kubernetes. Only its storage driver is simulated.");
    changes::announce(
        CLUSTER,
        if options.pipeline {
            debian::FOR_PIPELINES
        } else {
            &[]
        },
    )?;
    let began = Instant::now();
    let operator = checkout::path("rivven-operator");
    if CLUSTER.is_up() {
        // The workers of an earlier demo need the whole image.
        CLUSTER.up()?;
    } else {
        CLUSTER.up_without_operator(&[&["rivven-operator"][..], &SIDECARS].concat())?;
        CLUSTER.load_operator_with(&operator, &SIDECARS)?;
    }
    let show = || {
        install()?;
        let tour = Tour::first_record(Pods::Containers, began)?;
        checkout::build(&images::BESIDE_OPERATOR)?;
        CLUSTER.load_operator(&operator)?;
        if options.pipeline {
            return pipeline::run();
        }
        checkout::build(&["rivvend", "load"])?;
        CLUSTER.load(
            &images::test_broker(),
            &[(&checkout::path("rivvend"), "/app")],
        )?;
        CLUSTER.load(
            &images::load_generator(),
            &[(&checkout::path("load"), "/load")],
        )?;
        tour.finish()
    };
    show().inspect_err(|_| Pods::Containers.diagnose())?;
    print_next_steps()
}

fn as_processes(options: &Options, why: &str) -> Result<()> {
    ensure!(!options.pipeline, "--pipeline needs --pods containers");
    println!(
        "Pods run as processes, so scheduler, kubelet, network and volumes are simulated, and Helm and the operator's permissions are left out: {why}"
    );
    println!(
        "Tools are kept in {}, and builds in target/. Nothing else on this machine changes.\n",
        paths::cache()?.display()
    );
    let began = Instant::now();
    let install = || match tools::control_plane() {
        Err(error) if options.pods.is_none() => Ok(Some(error)),
        installed => installed.and_then(|()| tools::broker()).map(|_| None),
    };
    let build = || checkout::build(&[&["rivven-operator", "node"][..], &SIDECARS].concat());
    if let (Some(obstacle), ()) = both(install, build)? {
        return on_model(&format!("{obstacle:#}"));
    }
    if CLUSTER.state().exists() {
        CLUSTER.down()?;
    }
    let mut servers = step(
        "starting etcd, the API server, the controller manager and the operator",
        || Servers::start(CLUSTER.state(), || CLUSTER.kubectl()),
    )?;
    let show = || {
        let tour = Tour::first_record(Pods::Processes, began)?;
        checkout::build(&["rivven-worker", "rivvend", "load"])?;
        tour.finish()
    };
    let shown = show().inspect_err(|_| Pods::Processes.diagnose());
    servers.ensure_running().and(shown)?;
    print_next_steps()?;
    servers.keep()
}

/// Runs `tests/model/phases/tour.rs`, which shares the build of `cargo test`.
fn on_model(why: &str) -> Result<()> {
    println!(
        "The operator is real, but Kubernetes and time are simulated, and the brokers are test brokers: {why}"
    );
    let test = || checkout::cargo("test").args(["--test", "model"]);
    step("building the operator and the model", || {
        test().arg("--no-run").quiet()
    })?;
    let printed = progress::reported("running the model", || {
        test()
            .args(["--", "phases::tour::", "--show-output"])
            .read()
    })?;
    let lines = printed.lines().skip_while(|line| !line.starts_with("==>"));
    let tour: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    ensure!(!tour.is_empty(), "the model printed no tour:\n{printed}");
    println!("{}", tour.join("\n"));
    Ok(())
}

fn print_next_steps() -> Result<()> {
    println!(
        "\nKubernetes and the operator stay up. To try them:\n\n  {}\n  kubectl apply -f {SAMPLE} -f {FLOW}\n  kubectl get rivvenclusters -w\n\nTo remove them:\n\n  cargo xtask down\n",
        CLUSTER.exports()?
    );
    Ok(())
}

/// Runs `helm upgrade --install`, so that the demo can run again on an existing cluster.
fn install() -> Result<()> {
    step(
        "installing the operator from charts/rivven-operator",
        || {
            // The tag is the same after a rebuild, so an annotation with the binary's hash triggers
            // the pod's restart.
            let hash = tools::file_digest(&checkout::path("rivven-operator"))?;
            let helm = CLUSTER
                .client(&tools::helm()?)
                .args(["upgrade", "--install", "rivven-operator"])
                .arg(paths::root().join("charts/rivven-operator"));
            let helm = helm.args([
                "--namespace",
                "rivven-system",
                "--create-namespace",
                "--set",
                "image.tag=dev",
            ]);
            let helm = helm
                .arg("--set")
                .arg(format!("podAnnotations.rivven\\.io/binary={hash}"));
            helm.args(["--wait", "--timeout", "10m"]).quiet()
        },
    )
}
