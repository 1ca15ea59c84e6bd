//! Changes of Raft's voters and leader.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{A, AGREE, ALL, B, C, Cluster, member, raft_id};
use crate::expect::same;
use crate::process::Node;
use crate::wait::until;

/// A transfer only starts an election, which any voter can win.
pub(super) async fn transfer(on: &mut Cluster) -> Result<()> {
    let (leader, target) = (on.leader().await?, on.follower().await?);
    let body = json!({ "target_node_id": leader.id });
    for (node, error) in [
        (target, "Not the leader - cannot transfer leadership"),
        (leader, "Cannot transfer leadership to self"),
    ] {
        let refusal = node.post("transfer-leadership", &body, 400).await?;
        same("refusal", &refusal["error"], &json!(error))?;
    }
    // A leader can transfer leadership only to a node whose address it received since it started.
    // `add-learner` supplies the address without changing the membership.
    let before = on.membership(leader).await?;
    leader.post("add-learner", &member(target), 200).await?;
    same("membership", &on.membership(leader).await?, &before)?;
    let body = json!({ "target_node_id": target.id });
    let answer = leader.post("transfer-leadership", &body, 200).await?;
    same("success", &answer["success"], &json!(true))?;
    until("the leader steps down", AGREE, || async {
        let health = leader.api().get("/health").await?.json()?;
        same("is_leader", &health["is_leader"], &json!(false))
    })
    .await?;
    on.leader().await.map(drop)
}

pub(super) async fn follower(on: &mut Cluster) -> Result<()> {
    let follower = on.follower().await?;
    let expected = json!({ "error": "Not leader", "code": 307 });
    for (operation, body) in [
        ("change-membership", json!({ "voters": ALL })),
        ("add-learner", member(&on.spare)),
    ] {
        let refusal = follower.post(operation, &body, 307).await?;
        same(operation, &refusal, &expected)?;
    }
    Ok(())
}

pub(super) async fn unknown(on: &mut Cluster) -> Result<()> {
    let leader = on.leader().await?;
    let before = on.membership(leader).await?;
    let voters = json!({ "voters": [A, B, C, "nobody"] });
    let refusal = leader.post("change-membership", &voters, 500).await?;
    let error = refusal["error"].as_str().unwrap_or_default();
    ensure!(
        error.starts_with("Failed to change membership: "),
        "{error}"
    );
    ensure!(
        error.contains("earner") && error.contains("not found"),
        "{error}"
    );
    same("membership", &on.membership(leader).await?, &before)
}

/// Waits until all `nodes` report this `voter` flag for the spare broker. `None` means not a member.
async fn shown(on: &Cluster, nodes: &[&Node], voter: Option<bool>) -> Result<()> {
    let id = raft_id(&on.spare.id);
    until("membership", AGREE, || async {
        for node in nodes {
            let membership = on.membership(node).await?;
            let found = membership
                .iter()
                .find(|node| node["id"] == id)
                .map(|node| node["is_voter"].as_bool());
            same(&node.id, &found, &voter.map(Some))?;
        }
        Ok(())
    })
    .await
}

async fn change(on: &Cluster, voters: &[&str]) -> Result<()> {
    let (leader, voters) = (on.leader().await?, json!({ "voters": voters }));
    let answer = leader.post("change-membership", &voters, 200).await?;
    let expected = json!({ "success": true, "message": "Membership changed successfully" });
    same("change-membership", &answer, &expected)
}

fn all(on: &Cluster) -> Vec<&Node> {
    on.nodes.iter().chain([&on.spare]).collect()
}

pub(super) async fn join(on: &mut Cluster) -> Result<()> {
    on.spare.start().await?;
    let health = on.spare.get("/health", 503).await?;
    same("alone", &health["status"], &json!("degraded"))?;
    let leader = on.leader().await?;
    let answer = leader.post("add-learner", &member(&on.spare), 200).await?;
    let expected: Value = json!({ "success": true, "message": "Learner added successfully", "node_id": raft_id(&on.spare.id) });
    same("add-learner", &answer, &expected)?;
    shown(on, &all(on), Some(false)).await?;
    until("the learner is healthy", AGREE, || {
        on.spare.get("/health", 200)
    })
    .await?;
    change(on, &[A, B, C, &on.spare.id]).await?;
    shown(on, &all(on), Some(true)).await
}

pub(super) async fn leave(on: &mut Cluster) -> Result<()> {
    ensure!(on.spare.is_up(), "nobody has joined");
    change(on, &ALL).await?;
    shown(on, &on.nodes.iter().collect::<Vec<_>>(), None).await?;
    on.spare.stop().await?;
    on.leader().await.map(drop)
}
