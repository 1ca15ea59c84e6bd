//! The pod that writes numbered records during the tour, and then reads them back.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::kubectl::{CLUSTER, delete, wait};
use super::pods::Pods;
use crate::images;

pub(super) const POD: &str = "pod/producer";

/// What a producer found when it read its records back.
pub(super) struct Report {
    pub(super) acknowledged: u64,
    pub(super) lost: u64,
    pub(super) duplicates: u64,
    pub(super) longest_pause_ms: u64,
}

/// Starts a producer that connects to the brokers itself, and retries until each record is acknowledged.
pub(super) fn start(cluster: &str, brokers: u32, topic: &str, partitions: u32) -> Result<()> {
    println!("==> a producer writes numbered records during the next steps");
    let address =
        |ordinal| format!("rivven-{cluster}-{ordinal}.rivven-{cluster}-headless.default.svc:9292");
    let flags: Vec<_> = (0..brokers)
        .map(|ordinal| format!("--bootstrap={}", address(ordinal)))
        .collect();
    let flags = format!("{} --partitions={partitions}", flags.join(" "));
    run(&[load_generator(topic, &flags)])
}

/// Starts a producer that fails at its first error, with the forwarder beside it.
pub(super) fn start_with_forwarder(cluster: &str, topic: &str) -> Result<()> {
    const FORWARDER: &str = "127.0.0.1:9292";
    println!("==> a producer that never reconnects or retries writes through rivven-proxy forward");
    let forwarder = json!({
        "name": "forwarder",
        "image": images::operator(),
        "command": ["/rivven-proxy", "forward"],
        "args": [format!("--listen={FORWARDER}"), format!("--broker=rivven-{cluster}.default.svc:9292")],
    });
    // It waits for an answer as long as the published clients do.
    let flags = format!("--bootstrap={FORWARDER} --producers=1 --no-retry --limit=30s");
    run(&[load_generator(topic, &flags), forwarder])
}

fn load_generator(topic: &str, flags: &str) -> Value {
    let args = format!("--topic={topic} --rate=50 --duration=30m {flags}");
    json!({
        "name": "producer",
        "image": images::load_generator(),
        "args": args.split(' ').collect::<Vec<_>>(),
    })
}

fn run(containers: &[Value]) -> Result<()> {
    let pod = json!({ "spec": { "containers": containers } });
    CLUSTER
        .kubectl()
        .args(["run", "producer", "--restart=Never"])
        .args([
            format!("--image={}", images::load_generator()),
            format!("--overrides={pod}"),
        ])
        .quiet()?;
    wait(POD, "{.status.phase}=Running")
}

/// Stops the producer, and deletes its pod. Fails if the producer has failed.
pub(super) fn stop(pods: Pods) -> Result<Report> {
    println!("==> the producer stops, and reads every acknowledged record back");
    pods.kill(POD, "producer", "TERM")
        .context("the producer ended before the last step")?;
    wait(
        POD,
        r#"{.status.containerStatuses[?(@.name=="producer")].state.terminated.reason}"#,
    )?;
    let printed: Value = pods
        .log(POD, "producer")?
        .parse()
        .context("the producer ended without a report")?;
    let number = |name: &str| {
        printed[name]
            .as_u64()
            .with_context(|| format!("the producer's report lacks {name}"))
    };
    let report = Report {
        acknowledged: number("acknowledged")?,
        lost: number("lost")?,
        duplicates: number("duplicates")?,
        longest_pause_ms: number("partition_ms")?,
    };
    println!(
        "    {} acknowledged, {} missing; the longest that a partition was silent: {} ms",
        report.acknowledged, report.lost, report.longest_pause_ms
    );
    ensure!(report.acknowledged > 0, "no record was acknowledged");
    ensure!(report.lost == 0, "records were lost");
    delete(&[POD])?;
    Ok(report)
}
