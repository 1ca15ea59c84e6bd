//! Takes a three-broker cluster through all seven values of `status.phase` while a producer writes.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::kubectl::{CLUSTER, Watch, apply, change, kubectl, wait};
use crate::{checkout, images};

/// A cluster of three test brokers, because no released broker can form a cluster.
const CLUSTERED: &str = "tests/cluster/clustered.yaml";
const PRODUCER: &str = "tests/cluster/producer.yaml";
const OBJECT: &str = "rivvencluster/clustered";
const TOPIC: &str = "rivventopic/payments";
const KILLED: &str = "rivven-clustered-1";
const PHASES: [&str; 7] = [
    "Pending",
    "Provisioning",
    "Ready",
    "Upgrading",
    "Scaling",
    "Degraded",
    "Terminating",
];
/// Prints the phase, reason and message. The reason names the safety check that the operator waits for.
const COLUMNS: &str =
    "--output=jsonpath={.status.phase}{'\\t'}{.status.reason}: {.status.message}{'\\n'}";

pub(super) fn run() -> Result<()> {
    for (image, program, place) in [
        (images::test_broker(), "rivvend", "/app"),
        (images::load_generator(), "load", "/load"),
    ] {
        CLUSTER.load(&image, &[(&checkout::path(program), place)])?;
    }
    // Delete the producer and the cluster that an interrupted demo may have left.
    kubectl(&[
        "delete",
        "--ignore-not-found",
        "-f",
        PRODUCER,
        "-f",
        CLUSTERED,
    ])?;
    let mut watch = Watch::start(&[
        "rivvenclusters",
        "--field-selector=metadata.name=clustered",
        COLUMNS,
    ])?;
    println!(
        "==> applying {CLUSTERED}: three test brokers, because no released one can form a cluster"
    );
    apply(CLUSTERED, [OBJECT, TOPIC])?;
    kubectl(&["apply", "-f", PRODUCER])?;
    wait("pod/producer", "{.status.phase}=Running")?;
    println!("==> a producer writes to topic payments");

    change(
        OBJECT,
        "a changed setting restarts one broker at a time",
        &json!({ "config": { "logLevel": "debug" } }),
    )?;
    change(OBJECT, "a fourth broker joins", &json!({ "replicas": 4 }))?;
    change(
        OBJECT,
        "the volumes grow",
        &json!({ "storage": { "size": "2Gi" } }),
    )?;
    println!("==> {KILLED} is killed (SIGKILL)");
    CLUSTER.kill(KILLED, "SIGKILL")?;
    wait(OBJECT, "{.status.phase}=Degraded")?;
    wait(OBJECT, "{.status.phase}=Ready")?;
    report()?;

    println!("==> the cluster is deleted");
    kubectl(&["delete", OBJECT, "--wait=false"])?;
    wait(OBJECT, "{.status.phase}=Terminating")?;
    kubectl(&[
        "delete",
        "--ignore-not-found",
        "--timeout=10m",
        TOPIC,
        OBJECT,
        "pod/producer",
    ])?;
    let lines = watch.end();
    for phase in PHASES {
        let was_shown = lines.iter().any(|line| line.starts_with(phase));
        ensure!(was_shown, "the cluster was never {phase}");
    }
    Ok(())
}

/// Stops the producer, which then reads all of its records back.
fn report() -> Result<()> {
    CLUSTER
        .kill("producer", "SIGTERM")
        .context("the producer ended before the last step")?;
    wait(
        "pod/producer",
        "{.status.containerStatuses[0].state.terminated.reason}",
    )?;
    let report = kubectl(&["logs", "producer"])?;
    let report: Value = serde_json::from_str(&report).context("the producer's report")?;
    println!(
        "==> {} records acknowledged, {} of them lost; the longest a partition was silent: {} ms",
        report["acknowledged"], report["lost"], report["partition_ms"]
    );
    ensure!(report["acknowledged"] != 0, "no record was acknowledged");
    ensure!(report["lost"] == 0, "records were lost");
    Ok(())
}
