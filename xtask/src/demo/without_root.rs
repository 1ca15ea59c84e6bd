//! The demo whose pods are processes: the life of the quick start's cluster.

use std::fs;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::json;

use super::first_record::{PROXY, SAMPLE, TRIMMER, one_broker};
use super::kubectl::{CLUSTER, change, kubectl};
use crate::processes::Servers;
use crate::progress::step;
use crate::shell::{both, program};
use crate::{checkout, paths, tools};

const POD: &str = "rivven-quickstart-0";

pub(super) fn run() -> Result<()> {
    let began = Instant::now();
    println!(
        "Tools are kept in {}, and builds in target/. Nothing else on this machine changes.\n",
        paths::cache()?.display()
    );
    both(
        || tools::kubernetes().and_then(|()| tools::broker()),
        || checkout::build(&["rivven-operator", PROXY, TRIMMER, "node"]),
    )?;
    if CLUSTER.state().exists() {
        CLUSTER.down()?;
    }
    let mut servers = step(
        "starting etcd, the API server, the controller manager and the operator",
        || Servers::start(CLUSTER.state(), || CLUSTER.kubectl()),
    )?;
    // The state is deleted after a failure, so show the status first.
    let shown =
        show(began).inspect_err(|_| drop(CLUSTER.kubectl().args(["describe", "rivven"]).show()));
    servers.ensure_running().and(shown)?;
    println!(
        "\nKubernetes stays up. Its node runs single brokers, but no connectors or backups.\n\n  {}\n  kubectl apply -f {SAMPLE}\n  kubectl get rivvenclusters -w\n\nTo remove it:\n\n  cargo xtask down\n",
        CLUSTER.exports()?
    );
    servers.keep()
}

fn show(began: Instant) -> Result<()> {
    let write = || exchange(&["--text", "hello"]).map(|printed| println!("==> {printed}"));
    let mut watch = one_broker(began, write)?;

    let pod = || kubectl(&["get", "pod", POD, "--output=jsonpath={.metadata.uid}"]);
    let (first_pod, spec) = (pod()?, json!({ "config": { "logLevel": "warn" } }));
    change(
        "rivvencluster/quickstart",
        "a changed setting restarts the broker",
        &spec,
    )?;
    ensure!(pod()? != first_pod, "the broker was not restarted");
    let records = exchange(&["--read"])?;
    println!("==> the new broker has the record: {records}");
    ensure!(records.contains("hello"), "the record is lost");

    println!("==> the cluster is deleted, and then the volume that it has retained");
    kubectl(&["delete", "--timeout=5m", "-f", SAMPLE])?;
    kubectl(&[
        "delete",
        "--timeout=5m",
        &format!("persistentvolumeclaim/data-{POD}"),
    ])?;
    let lines = watch.end();
    for phase in [
        "Pending",
        "Provisioning",
        "Ready",
        "Upgrading",
        "Terminating",
    ] {
        let was_shown = lines.iter().any(|line| line.contains(phase));
        ensure!(was_shown, "the cluster was never {phase}");
    }
    Ok(())
}

/// Uses the operator's program as a client, at the address to which the node has moved the broker's port.
fn exchange(args: &[&str]) -> Result<String> {
    let address = fs::read_to_string(
        CLUSTER
            .state()
            .join(format!("addresses/default/{POD}/9292")),
    )?;
    let client =
        program(checkout::path("rivven-operator")).args(["exchange", "--broker", &address]);
    Ok(client
        .args(["--topic", "orders"])
        .args(args)
        .read()?
        .trim()
        .to_owned())
}
