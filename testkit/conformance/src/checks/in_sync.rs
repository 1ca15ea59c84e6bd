//! What only a broker can guarantee, because the in-sync set can change between the operator's read and its
//! request. Rivven 0.0.22 provides none of it.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{A, ALL, B, Cluster, create_topic};

/// Higher than any epoch that the brokers reach by themselves during a check.
const EPOCH: u64 = 1000;

fn partition(topic: &str) -> Value {
    json!({ "topic": topic, "partition": 0 })
}

fn elect(topic: &str, leader: &str, epoch: u64) -> Value {
    json!({ "UpdatePartitionLeader": { "partition": partition(topic), "leader": leader, "epoch": epoch } })
}

fn reassign(topic: &str, replicas: &[&str]) -> Value {
    json!({ "ReassignPartition": { "partition": partition(topic), "replicas": replicas } })
}

/// Only an error of the command counts, not one of the request.
async fn refuses(on: &Cluster, command: Value) -> Result<()> {
    let body = json!({ "command": command });
    let answer = on.leader().await?.post("propose", &body, 200).await?;
    ensure!(
        answer["response"]["Error"].is_object(),
        "it accepts {command}"
    );
    Ok(())
}

/// Creates a topic with two replicas, and returns the one that is out of sync. That broker is down, so that
/// it cannot catch up.
async fn out_of_sync(on: &mut Cluster, topic: &str) -> Result<String> {
    let leader = on.leader().await?.id.clone();
    let follower = on.follower().await?.id.clone();
    on.propose(create_topic(topic, 1, &[&[&leader, &follower]]))
        .await?;
    on.node(&follower)?.kill().await?;
    on.propose(elect(topic, &leader, EPOCH)).await?;
    let shrunk = json!({ "partition": partition(topic), "isr": [leader], "leader_epoch": EPOCH });
    on.propose(json!({ "UpdatePartitionIsr": shrunk })).await?;
    Ok(follower)
}

pub(super) async fn election(on: &mut Cluster) -> Result<()> {
    let behind = out_of_sync(on, "unclean").await?;
    refuses(on, elect("unclean", &behind, 2 * EPOCH)).await
}

pub(super) async fn last_replica(on: &mut Cluster) -> Result<()> {
    let behind = out_of_sync(on, "last-replica").await?;
    refuses(on, reassign("last-replica", &[&behind])).await
}

pub(super) async fn kept(on: &mut Cluster) -> Result<()> {
    on.topic("kept", 2, &[&[A, B]]).await?;
    // Connect first, and ask only once: the replicas would soon be in sync again anyway.
    let mut wire = on.leader().await?.wire().await?;
    on.propose(reassign("kept", &ALL)).await?;
    let topics = wire.cluster_metadata(&["kept"]).await?.topics;
    let partition = topics.first().and_then(|topic| topic.partitions.first());
    let isr = &partition.context("the partition is missing")?.isr;
    ensure!(isr.len() >= 2, "only {isr:?} is in sync");
    Ok(())
}

pub(super) async fn epoch(on: &mut Cluster) -> Result<()> {
    on.propose(create_topic("epoch", 1, &[&[A, B]])).await?;
    on.propose(elect("epoch", A, EPOCH)).await?;
    on.propose(reassign("epoch", &[B])).await?;
    let stale = json!({ "partition": partition("epoch"), "isr": [A], "leader_epoch": EPOCH });
    refuses(on, json!({ "UpdatePartitionIsr": stale })).await
}
