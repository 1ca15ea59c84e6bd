//! Cluster formation, which happens only once.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{AGREE, Cluster, member, raft_id};
use crate::expect::{has_fields, same};
use crate::process::Node;
use crate::wait::until;

/// A pod keeps its name when it is replaced, but not its IP address.
pub(super) async fn host_name(binary: &Path) -> Result<()> {
    let mut node = Node::new(binary, "named")?;
    let address = node.cluster_address();
    let (_, port) = address.rsplit_once(':').context("no port")?;
    node.set("RIVVEN_ADVERTISE_ADDR", format!("localhost:{port}"));
    node.start().await?;
    until("the broker reports its name", AGREE, || async {
        let brokers = node.wire().await?.cluster_metadata(&[]).await?.brokers;
        same(
            "host",
            &brokers.first().map(|it| &*it.host),
            &Some("localhost"),
        )
    })
    .await
}

pub(super) async fn before(on: &mut Cluster) -> Result<()> {
    for node in on.up() {
        let health = node.get("/health", 503).await?;
        let expected = json!({ "status": "degraded", "is_leader": false, "leader_id": null, "node_id_str": node.id });
        has_fields(&health, &expected)?;
        same("membership", &on.membership(node).await?, &Vec::new())?;
    }
    Ok(())
}

pub(super) async fn form(on: &mut Cluster) -> Result<()> {
    let first = on.nodes.first().context("no broker")?;
    let answer = on.bootstrap(first, 200).await?;
    let expected = json!({ "success": true, "message": "Cluster bootstrapped successfully" });
    has_fields(&answer, &expected)?;
    on.leader().await?;
    on.formed = true;
    let leader = on.leader().await?;
    for node in on.up() {
        let health = node.get("/health", 200).await?;
        let expected = json!({
            "status": "healthy",
            "is_leader": node.id == leader.id,
            "leader_id": raft_id(&leader.id),
            "node_id": raft_id(&node.id),
            // As in the released broker: true only on a follower that knows a leader.
            "cluster_mode": node.id != leader.id,
        });
        has_fields(&health, &expected)?;
    }
    Ok(())
}

/// The expected membership: three voters, at the addresses given to bootstrap.
fn expected(on: &Cluster) -> Vec<Value> {
    let mut nodes: Vec<Value> = on
        .nodes
        .iter()
        .map(|node| json!({ "id": raft_id(&node.id), "addr": member(node)["addr"], "is_voter": true }))
        .collect();
    nodes.sort_by_key(|node| node["id"].as_u64());
    nodes
}

pub(super) async fn membership(on: &mut Cluster) -> Result<()> {
    for node in on.up() {
        same(&node.id, &on.membership(node).await?, &expected(on))?;
    }
    Ok(())
}

pub(super) async fn again(on: &mut Cluster) -> Result<()> {
    let leader = on.leader().await?.id.clone();
    for node in on.up() {
        let answer = on.bootstrap(node, 500).await?;
        same("success", &answer["success"], &json!(false))?;
        let message = answer["message"].as_str().unwrap_or_default();
        ensure!(message.starts_with("Bootstrap failed: "), "{message}");
    }
    same("leader", &on.leader().await?.id, &leader)?;
    membership(on).await
}

pub(super) async fn brokers(on: &mut Cluster) -> Result<()> {
    let leader = on.leader().await?.id.clone();
    let mut expected: Vec<_> = on
        .nodes
        .iter()
        .map(|node| (node.id.clone(), node.address()))
        .collect();
    expected.sort();
    until("every broker shows all brokers", AGREE, || async {
        for node in on.up() {
            let metadata = node.wire().await?.cluster_metadata(&[]).await?;
            same("controller", &metadata.controller.as_ref(), &Some(&leader))?;
            let mut shown: Vec<_> = metadata
                .brokers
                .iter()
                .map(|b| (b.node_id.clone(), b.address()))
                .collect();
            shown.sort();
            same("brokers", &shown, &expected)?;
        }
        Ok(())
    })
    .await
}

pub(super) async fn metrics(on: &mut Cluster) -> Result<()> {
    for node in on.up() {
        let text = node.api().with_token(None).get("/metrics").await?.text;
        for line in [
            "rivven_raft_cluster_voters 3",
            "rivven_raft_cluster_learners 0",
        ] {
            ensure!(
                text.lines().any(|found| found == line),
                "{}: no line {line:?} in\n{text}",
                node.id
            );
        }
        for name in [
            "rivven_raft_current_term",
            "rivven_raft_last_log_index",
            "rivven_raft_applied_index",
        ] {
            let value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
            ensure!(value.is_some(), "{}: no {name} in\n{text}", node.id);
        }
    }
    Ok(())
}
