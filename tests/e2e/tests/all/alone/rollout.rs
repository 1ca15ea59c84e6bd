//! How long brokers are down in a rollout, how soon a refusal is reported, and node drains.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use kube::api::{EvictParams, ListParams};
use rivven_e2e::load::Load;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::Phase;
use rivven_operator::names;
use rivven_test_support::bounds;
use serde_json::json;
use tokio::process::Command;

const PARTITIONS: u32 = 6;
/// The test broker elects a new leader within a second after the old one stops responding, or within
/// two seconds if the Raft leader is down too.
const ELECTION: Duration = Duration::from_secs(1);
/// The milliseconds added to each restart, to simulate a broker that reads its records. Otherwise
/// the kubelet's delay of a second would be a third of a restart of two or three seconds.
const RECOVERY: &str = "10000";

/// Whether the broker reports itself in every in-sync set.
async fn is_in_sync(address: &str, node: &str) -> bool {
    let asked = async {
        let limit = Duration::from_secs(1);
        rivven_conformance::wire::Wire::connect(address, limit)
            .await?
            .cluster_metadata(&[])
            .await
    };
    let Ok(Ok(metadata)) = tokio::time::timeout(Duration::from_secs(1), asked).await else {
        return false;
    };
    let topics = metadata.topics;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions).peekable();
    partitions.peek().is_some()
        && partitions.all(|partition| partition.isr.iter().any(|member| member == node))
}

/// Returns when a broker's pod began to terminate, the time until the broker reported itself in
/// sync, and the time until the kubelet noticed.
///
/// Until the kubelet notices, the disruption budget blocks the next eviction.
async fn restart_of(
    place: &Place,
    ordinal: u32,
    uid: &str,
) -> Result<(Instant, Duration, Duration)> {
    let (pods, node) = (place.api::<Pod>(), names::pod("x", ordinal));
    let began = wait::closely(&format!("{node} is asked to stop"), || async {
        let pod = pods.get_opt(&node).await?;
        let stays = pod.is_some_and(|pod| {
            pod.uid().as_deref() == Some(uid) && pod.metadata.deletion_timestamp.is_none()
        });
        Ok((!stays).then(Instant::now))
    })
    .await?;
    let door = place.door(&node, names::CLIENT_PORT).await?;
    wait::closely(&format!("{node} is back in sync"), || async {
        let pod = pods.get_opt(&node).await?;
        let is_new = pod.is_some_and(|pod| pod.uid().as_deref() != Some(uid));
        Ok((is_new && is_in_sync(&door.address, &node).await).then_some(()))
    })
    .await?;
    let back = began.elapsed();
    wait::closely(&format!("{node} is ready"), || async {
        let status = pods.get_opt(&node).await?.and_then(|pod| pod.status);
        let conditions = status
            .and_then(|status| status.conditions)
            .unwrap_or_default();
        Ok(conditions
            .iter()
            .any(|c| c.type_ == "Ready" && c.status == "True")
            .then_some(()))
    })
    .await?;
    Ok((began, back, began.elapsed()))
}

#[tokio::test]
async fn a_node_drain_evicts_only_one_broker_and_loses_no_acknowledged_record() -> Result<()> {
    operator::ensure(&[]).await?;
    let place = Place::alone("drained").await?;
    let load = Load::on_three(&place, 3, PARTITIONS, json!({})).await?;
    let nodes = kube::Api::<Node>::all(rivven_e2e::client().await?);
    let node = nodes
        .list(&ListParams::default())
        .await?
        .items
        .first()
        .context("a node")?
        .name_any();
    nodes.cordon(&node).await?;
    let drained = async {
        let evicted =
            async |pod: &str| match place.api::<Pod>().evict(pod, &EvictParams::default()).await {
                Ok(_) => Ok(true),
                Err(kube::Error::Api(refused)) if refused.code == 429 => Ok(false),
                Err(error) => Err(error),
            };
        // The budget may still be closed for the replicas of the new topic.
        wait::until("the first may go", || async {
            Ok(evicted("rivven-x-1").await?.then_some(()))
        })
        .await?;
        wait::until("nowhere to go", || async {
            let status = place.status("x").await?;
            Ok((status.reason.as_deref() == Some("Unschedulable")).then_some(()))
        })
        .await?;
        for pod in ["rivven-x-0", "rivven-x-2"] {
            ensure!(
                !evicted(pod).await?,
                "{pod} must stay while another is away"
            );
        }
        anyhow::Ok(())
    }
    .await;
    // Uncordon even after a failure, because other tests need the node.
    nodes.uncordon(&node).await?;
    drained?;
    place.cluster_is("x", Phase::Ready).await?;
    load.finish("a node drained and cordoned").await?;
    place.done().await
}

/// The nodes of the brokers, by pod.
async fn nodes_of(place: &Place) -> Result<BTreeMap<String, String>> {
    let pods = place.select::<Pod>("rivven.io/cluster=x").await?;
    let node = |pod: &Pod| {
        pod.spec
            .as_ref()
            .and_then(|spec| spec.node_name.clone())
            .unwrap_or_default()
    };
    Ok(pods.iter().map(|pod| (pod.name_any(), node(pod))).collect())
}

async fn run(program: String, args: &[&str]) -> Result<()> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null());
    rivven_e2e::commands::output(&mut command).await.map(drop)
}

mod long {
    use super::*;

    #[tokio::test]
    async fn every_node_is_drained_in_turn_and_nothing_is_lost() -> Result<()> {
        const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
        operator::ensure(&[]).await?;
        let (root, bin) = (
            rivven_e2e::variable("RIVVEN_E2E_ROOT")?,
            rivven_e2e::variable("RIVVEN_BIN")?,
        );
        for number in ["2", "3"] {
            run(format!("{root}/tests/cluster/node.sh"), &[number]).await?;
        }
        let nodes = kube::Api::<Node>::all(rivven_e2e::client().await?);
        for node in NODES {
            nodes.uncordon(node).await?;
        }
        let drained = async {
            let place = Place::alone("drains").await?;
            let load = Load::on_three(&place, 3, PARTITIONS, json!({})).await?;
            let spread: BTreeSet<String> = nodes_of(&place).await?.into_values().collect();
            ensure!(spread.len() == 3, "brokers run apart: {spread:?}");
            for node in NODES {
                let (began, selector) = (Instant::now(), "--pod-selector=rivven.io/cluster=x");
                run(
                    format!("{bin}/kubectl"),
                    &[
                        "drain",
                        node,
                        selector,
                        "--delete-emptydir-data",
                        "--timeout=2m",
                    ],
                )
                .await?;
                place.as_wanted("x").await?;
                ensure!(
                    nodes_of(&place).await?.values().all(|other| other != node),
                    "{node} is empty"
                );
                println!(
                    "{node} drained: {:.2} s until as wanted",
                    began.elapsed().as_secs_f64()
                );
                nodes.uncordon(node).await?;
            }
            load.finish("three nodes drained in turn").await?;
            place.done().await
        }
        .await;
        // Even after a failure, leave only the first node schedulable for the other tests.
        nodes.uncordon(NODES[0]).await?;
        for node in &NODES[1..] {
            nodes.cordon(node).await?;
        }
        drained
    }

    mod benchmark {
        use super::*;

        #[tokio::test]
        async fn a_rollout_loses_nothing_and_adds_little_to_the_restarts_themselves() -> Result<()>
        {
            operator::ensure(&[]).await?;
            let place = Place::alone("rollout").await?;
            let recovery = json!({ "env": [{ "name": "TEST_RECOVERY_MS", "value": RECOVERY }] });
            let load = Load::on_three(&place, 3, PARTITIONS, recovery).await?;
            let before = place.pods("x").await?;
            let restarts = async {
                let each = before
                    .iter()
                    .filter_map(|(pod, uid)| Some((names::ordinal("x", pod)?, uid)));
                futures::future::try_join_all(
                    each.map(|(ordinal, uid)| restart_of(&place, ordinal, uid)),
                )
                .await
            };
            let rolled = async {
                place
                    .change("x", json!({ "config": { "logLevel": "debug" } }))
                    .await?;
                let began = wait::closely("Upgrading", || async {
                    Ok((place.status("x").await?.phase == Some(Phase::Upgrading))
                        .then(Instant::now))
                })
                .await?;
                place.cluster_is("x", Phase::Ready).await?;
                anyhow::Ok((began, Instant::now()))
            };
            let (restarts, rolled) = futures::future::try_join(restarts, rolled).await?;
            let first = restarts
                .iter()
                .map(|(began, ..)| *began)
                .min()
                .context("a restart")?;
            for (ordinal, (began, own, ready)) in restarts.iter().enumerate() {
                let at = |after: &Duration| (*began + *after - first).as_secs_f64();
                println!(
                    "broker {ordinal}: stops at {:.2} s, in sync at {:.2} s, ready at {:.2} s",
                    at(&Duration::ZERO),
                    at(own),
                    at(ready)
                );
            }
            let own: f64 = restarts.iter().map(|(_, own, _)| own.as_secs_f64()).sum();
            let ready: f64 = restarts.iter().map(|(.., ready)| ready.as_secs_f64()).sum();
            let whole = (rolled.1 - rolled.0.min(first)).as_secs_f64();
            println!(
                "rollout of three: {whole:.2} s; the restarts until in sync {own:.2} s, ratio {:.2}; until their pods are ready {ready:.2} s, ratio {:.2}",
                whole / own,
                whole / ready,
            );
            let silence = load.finish("rollout").await?;
            let after = place.pods("x").await?;
            ensure!(
                before
                    .iter()
                    .all(|(pod, uid)| after.get(pod).is_some_and(|now| now != uid)),
                "each was restarted"
            );
            // Writes that waited for a restarting broker would stop for longer than its recovery.
            let recovery = Duration::from_millis(RECOVERY.parse()?);
            ensure!(
                silence <= bounds::limit(ELECTION + Duration::from_secs(1), recovery),
                "writes stopped for {silence:?}"
            );
            let most = bounds::limit(1.2, 2.0);
            ensure!(
                whole / own <= most,
                "at most {most} times: {whole:.2} s of {own:.2} s"
            );
            place.done().await
        }

        #[tokio::test]
        async fn a_refused_change_is_reported_within_a_second_and_changes_nothing() -> Result<()> {
            operator::ensure(&[]).await?;
            let place = Place::alone("refused").await?;
            place
                .clustered(
                    "x",
                    json!({ "config": { "defaultReplicationFactor": 1, "minInsyncReplicas": 1 } }),
                )
                .await?;
            place.cluster_is("x", Phase::Ready).await?;
            place
                .topic(
                    "orders",
                    "x",
                    json!({ "partitions": 1, "replicationFactor": 3 }),
                )
                .await?;
            place.topic_is("orders", Phase::Ready).await?;
            let before = place.pods("x").await?;
            for (spec, back, reason) in [
                (
                    json!({ "replicas": 2 }),
                    json!({ "replicas": 3 }),
                    "ScaleRefused",
                ),
                (
                    json!({ "storage": { "size": "1Mi" } }),
                    json!({ "storage": { "size": "320Mi" } }),
                    "StorageShrinkRefused",
                ),
                (
                    json!({ "version": "0.0.9" }),
                    json!({ "version": "0.1.0" }),
                    "DowngradeRefused",
                ),
                (
                    json!({ "version": "0.4.0" }),
                    json!({ "version": "0.1.0" }),
                    "VersionSkipRefused",
                ),
                (
                    json!({ "storage": { "storageClassName": "other" } }),
                    json!({ "storage": { "storageClassName": "" } }),
                    "StorageClassChangeRefused",
                ),
                (
                    json!({ "maintenanceWindows": [{ "schedule": "0 2 31 2 *", "durationMinutes": 60 }] }),
                    json!({ "maintenanceWindows": null }),
                    "InvalidSpec",
                ),
            ] {
                let began = Instant::now();
                place.change("x", spec).await?;
                let seen = wait::closely(reason, || async {
                    let status = place.status("x").await?;
                    Ok((status.reason.as_deref() == Some(reason)).then_some(status))
                })
                .await?;
                println!("{reason}: seen after {} ms", began.elapsed().as_millis());
                ensure!(
                    began.elapsed() <= Duration::from_secs(bounds::limit(1, 20)),
                    "{reason}: seen after {:?}",
                    began.elapsed()
                );
                ensure!(
                    seen.phase == Some(Phase::Ready) && seen.ready.as_deref() == Some("3/3"),
                    "{seen:?}"
                );
                let message = seen.message.unwrap_or_default();
                ensure!(
                    reason != "ScaleRefused"
                        || message.contains("orders/0") && message.contains('3'),
                    "{message}"
                );
                place.change("x", back).await?;
                wait::until("accepted again", || async {
                    Ok(
                        (place.status("x").await?.reason.as_deref() == Some("AsWanted"))
                            .then_some(()),
                    )
                })
                .await?;
            }
            ensure!(place.pods("x").await? == before, "no broker was touched");
            place.done().await
        }
    }
}
