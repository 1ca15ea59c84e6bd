//! The demo: starts the most real Kubernetes that this machine allows, and shows the [`tour`] on it.

mod kubectl;
mod pipeline;
mod pods;
mod producer;
mod programs;
mod tour;
mod watch;

use std::time::Instant;

use anyhow::{Result, ensure};
use xtask_preflight::{Task, first_problem};

use self::kubectl::CLUSTER;
pub(crate) use self::pods::Pods;
use self::programs::{FIRST, Programs};
use self::tour::{FLOW, SAMPLE, Tour};
use crate::processes::Servers;
use crate::progress::{self, step};
use crate::shell::both;
use crate::{changes, checkout, debian, images, paths, tools};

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
    let released_broker = tools::RELEASED_BROKER.build_in_background()?;
    let programs = if CLUSTER.is_up() {
        CLUSTER.up_without_images(&[&FIRST[..], &images::BESIDE_OPERATOR].concat())?;
        CLUSTER.load_operator(&checkout::path("rivven-operator"))?;
        Programs::WholeImage
    } else {
        CLUSTER.up_without_images(&FIRST)?;
        Programs::GrowingImage
    };
    programs.provide_first()?;
    let tour = Tour {
        pods: Pods::Containers,
        programs,
        began,
    };
    let show = || {
        install()?;
        if options.pipeline {
            tour.show_until_first_record(released_broker)?;
            pipeline::run()
        } else {
            tour.show(released_broker)
        }
    };
    show().inspect_err(|_| Pods::Containers.diagnose())?;
    programs.complete_image()?;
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
    let released_broker = tools::RELEASED_BROKER.build_in_background()?;
    let install = || match tools::control_plane() {
        Err(error) if options.pods.is_none() => Ok(Some(error)),
        installed => installed.map(|()| None),
    };
    let build = || checkout::build(&[&FIRST[..], &["node"]].concat());
    if let (Some(obstacle), ()) = both(install, build)? {
        drop(released_broker);
        return on_model(&format!("{obstacle:#}"));
    }
    if CLUSTER.state().exists() {
        CLUSTER.down()?;
    }
    let mut servers = step(
        "starting etcd, the API server, the controller manager and the operator",
        || Servers::start(CLUSTER.state(), || CLUSTER.kubectl()),
    )?;
    let tour = Tour {
        pods: Pods::Processes,
        programs: Programs::BuildFolder,
        began,
    };
    let shown = tour
        .show(released_broker)
        .inspect_err(|_| Pods::Processes.diagnose());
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
