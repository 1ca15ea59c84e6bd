//! When a broker is killed, acknowledged records survive and another broker takes over.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::{A, AGREE, ALL, B, C, Cluster, SPREAD, create_topic, in_sync};
use crate::expect::same;
use crate::load::run_during;
use crate::wait::until;

pub(super) async fn raft(on: &mut Cluster) -> Result<()> {
    let leader = on.leader().await?.id.clone();
    on.node(&leader)?.kill().await?;
    let next = until("another leader", AGREE, || async {
        let next = on.leader().await?.id.clone();
        ensure!(next != leader);
        Ok(next)
    })
    .await?;
    ensure!(on.up().any(|node| node.id == next), "{next} is not up");
    on.propose(create_topic("after-failover", 1, &[&[&next]]))
        .await?;
    on.ready().await
}

pub(super) async fn partition(on: &mut Cluster) -> Result<()> {
    on.topic("failover", 2, &[&ALL]).await?;
    for number in 0..10 {
        on.publish("failover", 0, &format!("{number}")).await?;
    }
    let before = on.read("failover", 0).await?;
    let dead = on.leader_of("failover", 0).await?.id.clone();
    on.node(&dead)?.kill().await?;
    let left: Vec<_> = [A, B, C].into_iter().filter(|id| *id != dead).collect();
    let after = on
        .shows("failover", 0, "led by an in-sync replica that is up", |p| {
            p.leader
                .as_deref()
                .is_some_and(|leader| left.contains(&leader) && p.isr.iter().any(|id| id == leader))
        })
        .await?;
    same("records", &on.read("failover", 0).await?, &before)?;
    // Until the dead broker has left the in-sync set, nothing can be acknowledged.
    on.shows("failover", 0, "without the dead one in sync", |p| {
        in_sync(p, &left)
    })
    .await?;
    let next = on.publish("failover", 0, "after").await?;
    same("next offset", &next, &10)?;
    on.ready().await?;
    let back = on
        .shows("failover", 0, "all in sync again", |p| in_sync(p, &ALL))
        .await?;
    ensure!(back.leader.is_some(), "{after:?}, then {back:?}");
    same("records", &on.read("failover", 0).await?.len(), &11)
}

pub(super) async fn load(on: &mut Cluster) -> Result<()> {
    on.topic("failover-load", 2, SPREAD).await?;
    let mut options = on.load("failover-load");
    options.duration = Duration::from_secs(15);
    let disruption = async {
        let flows = || async {
            let records = on.read("failover-load", 0).await?.len();
            ensure!(records > 5, "{records} records");
            Ok(())
        };
        until("records flow", AGREE, flows).await?;
        let dead = on.leader_of("failover-load", 0).await?.id.clone();
        on.node(&dead)?.kill().await?;
        on.shows("failover-load", 0, "led by another", |p| {
            p.leader.as_ref().is_some_and(|l| *l != dead)
        })
        .await?;
        on.ready().await
    };
    let (report, disrupted) = run_during(&options, Box::pin(disruption)).await;
    disrupted.context("while under load")?;
    let report = report?;
    report.is_intact()?;
    ensure!(
        report.retries.retries > 0,
        "the load noticed nothing: {report:?}"
    );
    Ok(())
}

pub(super) async fn empty_disk(on: &mut Cluster) -> Result<()> {
    // With a follower of Raft, the broker can be back before anybody has missed it.
    let leader = on.follower().await?.id.clone();
    let other = on.leader().await?.id.clone();
    on.topic("emptied", 1, &[&[&leader, &other]]).await?;
    on.publish("emptied", 0, "kept").await?;
    let node = on.node(&leader)?;
    node.kill().await?;
    node.wipe().await?;
    on.ready().await?;
    on.shows("emptied", 0, "led by the other, and in sync again", |p| {
        p.leader.as_ref() == Some(&other) && p.isr.len() == 2
    })
    .await?;
    same("records", &on.read("emptied", 0).await?.len(), &1)
}
