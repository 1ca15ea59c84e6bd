//! The guarantees of replication, and their limits.

use std::time::Duration;

use crate::support::wire::{Load, missing, progress};
use crate::support::{ALL, CLUSTER, Cluster, lead, topic};
use rivven_test_support::wait::until;
use rivven_test_support::wire::publish;
use serde_json::json;

#[tokio::test(start_paused = true)]
async fn killing_a_broker_loses_no_acknowledged_record() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster
        .propose(topic("t", 2, &[ALL, &["b1", "b2", "b0"]]))
        .await;
    let loads = [0, 1].map(|partition| Load::start(&cluster.links, "t", partition));
    for victim in ALL {
        progress(&loads).await;
        cluster.kill(victim).await;
        progress(&loads).await;
        cluster.start(victim).await;
        cluster.in_sync(victim, ALL).await;
    }
    for (load, partition) in loads.into_iter().zip(0..) {
        let acknowledged = load.stop();
        let read = cluster.links.read_all("t", partition).await;
        assert!(acknowledged.len() > 50, "{}", acknowledged.len());
        assert_eq!(missing(&acknowledged, &read), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn publishing_is_refused_below_min_isr() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster.propose(topic("t", 2, &[&["b0", "b1"]])).await;
    cluster.links.publish("t", 0, b"one").await.unwrap();
    cluster.kill("b1").await;
    cluster.in_sync("b0", &["b0"]).await;
    let refused = cluster.links.publish("t", 0, b"two").await.unwrap_err();
    assert!(refused.starts_with("NOT_ENOUGH_REPLICAS: "), "{refused}");
    let wrong = cluster.links.refusal("b2", publish("t", 0, "two")).await;
    assert_eq!(
        wrong,
        "NOT_LEADER_FOR_PARTITION: Not leader for partition 0. Leader is node 'b0'"
    );
    cluster.start("b1").await;
    cluster.in_sync("b0", &["b0", "b1"]).await;
    assert_eq!(cluster.links.publish("t", 0, b"two").await.unwrap(), 1);
    assert_eq!(cluster.links.read_all("t", 0).await.len(), 2);
}

/// The only in-sync replica loses its disk. The records that it alone had are lost, so the partition
/// stays offline.
#[tokio::test(start_paused = true)]
async fn with_min_isr_one_a_lost_disk_takes_the_partition_offline() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster.propose(topic("t", 1, &[&["b0", "b1"]])).await;
    cluster.links.publish("t", 0, b"on both").await.unwrap();
    cluster.links.cut("b1", "b0", CLUSTER);
    cluster.in_sync("b2", &["b0"]).await;
    assert_eq!(cluster.links.publish("t", 0, b"on one").await.unwrap(), 1);
    cluster.kill("b0").await;
    cluster
        .reports("b2", "offline", |partition| partition.offline)
        .await;
    let kept = cluster.disk("kept");
    std::fs::rename(cluster.disk("b0"), &kept).unwrap();
    cluster.links.heal();
    cluster.start("b0").await;
    cluster.all_ready().await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    for name in ALL {
        let partition = cluster.links.partition(name, "t", 0).await.unwrap();
        assert_eq!((partition.leader, partition.offline), (None, true));
        let refused = cluster.links.refusal(name, publish("t", 0, "more")).await;
        assert!(
            refused.starts_with("NOT_LEADER_FOR_PARTITION: "),
            "{refused}"
        );
    }
    let unclean = lead("b1", 99);
    assert!(cluster.propose(unclean).await["Error"].is_object());

    // Restore the original disk, which still has all records.
    cluster.kill("b0").await;
    cluster.wipe("b0");
    std::fs::rename(&kept, cluster.disk("b0")).unwrap();
    cluster.start("b0").await;
    cluster.in_sync("b2", &["b0", "b1"]).await;
    assert_eq!(cluster.links.read_all("t", 0).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_broker_with_a_new_disk_is_in_sync_only_once_it_has_every_record() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster.propose(topic("t", 1, &[ALL])).await;
    for number in 0..50 {
        let value = number.to_string();
        cluster
            .links
            .publish("t", 0, value.as_bytes())
            .await
            .unwrap();
    }
    cluster.kill("b0").await;
    cluster.wipe("b0");
    // b0 cannot fetch, so it stays empty.
    cluster.links.cut("b0", "b1", CLUSTER);
    cluster.links.cut("b0", "b2", CLUSTER);
    cluster.start("b0").await;
    cluster.all_ready().await;
    cluster.in_sync("b0", &["b1", "b2"]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.in_sync("b0", &["b1", "b2"]).await;
    cluster.links.heal();
    cluster.in_sync("b0", ALL).await;
    assert!(cluster.propose(lead("b0", 99)).await["PartitionLeaderUpdated"].is_object());
    cluster
        .reports("b1", "led by it", |partition| {
            partition.leader.as_deref() == Some("b0")
        })
        .await;
    assert_eq!(cluster.links.read_all("t", 0).await.len(), 50);
}

/// For each broker in turn: the partition's leader is cut off from the other brokers, but clients still
/// reach it.
#[tokio::test(start_paused = true)]
async fn a_deposed_leader_acknowledges_nothing() {
    for victim in ALL {
        let cluster = Cluster::formed(3, |_| {}).await;
        let others: Vec<&str> = ALL.iter().copied().filter(|name| name != victim).collect();
        cluster
            .propose(topic("t", 1, &[&[victim, others[0], others[1]]]))
            .await;
        cluster
            .reports(victim, "led", |partition| {
                partition.leader.as_deref() == Some(victim)
            })
            .await;
        assert_eq!(cluster.links.publish("t", 0, b"before").await.unwrap(), 0);
        for other in &others {
            cluster.links.part(victim, other);
        }
        let links = cluster.links.clone();
        let orphan = *victim;
        let stale = tokio::spawn(async move { links.ask(orphan, publish("t", 0, "stale")).await });
        cluster
            .reports(others[0], "led by another", |it| {
                it.leader.as_ref().is_some_and(|leader| leader != victim)
            })
            .await;
        // Use the leader that the majority sees; the isolated broker still acts as the leader.
        let publish = async || {
            let leader = cluster.links.partition(others[0], "t", 0).await?.leader?;
            let request = publish("t", 0, "after");
            cluster.links.ask(&leader, request).await.ok()
        };
        until("a publish", publish).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(!stale.is_finished());
        cluster.links.heal();
        let refused = tokio::time::timeout(Duration::from_mins(1), stale)
            .await
            .unwrap()
            .unwrap()
            .unwrap_err();
        assert!(
            refused.starts_with("NOT_LEADER_FOR_PARTITION: "),
            "{refused}"
        );
        cluster.in_sync(victim, ALL).await;
        // The record that the old leader accepted while isolated is removed from its disk, too.
        until("led by it", async || {
            let read = cluster.links.read_from(victim, "t", 0).await;
            let read = read.filter(|read| read.len() > 1);
            if read.is_none() {
                cluster.propose(lead(victim, 99)).await;
            }
            let read = read?;
            let values: Vec<_> = read.iter().map(|message| message.value.as_ref()).collect();
            assert_eq!(values[0], b"before");
            assert!(
                values[1..].iter().all(|value| *value == b"after"),
                "{values:?}"
            );
            Some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn adding_a_replica_before_dropping_another_loses_no_record() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster.propose(topic("t", 2, &[&["b0", "b1"]])).await;
    let load = Load::start(&cluster.links, "t", 0);
    load.progress().await;
    let reassign = |replicas: &[&str]| json!({ "ReassignPartition": { "partition": { "topic": "t", "partition": 0 }, "replicas": replicas } });
    assert_eq!(cluster.propose(reassign(ALL)).await, "Success");
    cluster.in_sync("b2", ALL).await;
    assert_eq!(cluster.propose(reassign(&["b1", "b2"])).await, "Success");
    cluster
        .reports("b2", "moved", |partition| {
            partition.isr == ["b1", "b2"] && partition.leader.is_some()
        })
        .await;
    load.progress().await;
    let moved = lead("b2", 99);
    assert!(cluster.propose(moved.clone()).await["PartitionLeaderUpdated"].is_object());
    assert!(cluster.propose(moved).await["Error"].is_object());
    load.progress().await;
    cluster.kill("b0").await;
    load.progress().await;
    let acknowledged = load.stop();
    assert_eq!(
        missing(&acknowledged, &cluster.links.read_all("t", 0).await),
        0
    );
}
