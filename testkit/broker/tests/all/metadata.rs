//! Membership and metadata, replicated by Raft.

use crate::support::{ALL, Cluster, http, member, topic};
use rivven_test_support::wait::{eventually, until};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

async fn topics(cluster: &Cluster, name: &str) -> Value {
    cluster.get(name, "/api/v1/metadata").await.1["topics"].clone()
}

#[tokio::test(start_paused = true)]
async fn three_brokers_form_a_cluster_on_the_first_bootstrap_and_refuse_a_second() {
    let mut cluster = Cluster::new();
    for name in ["b0", "b1", "b2"] {
        cluster.start(name).await;
        let (status, health) = cluster.get(name, "/health").await;
        assert_eq!((status, &health["status"]), (503, &json!("degraded")));
        assert_eq!(cluster.get(name, "/health/live").await.0, 200);
        assert_eq!(cluster.get(name, "/health/ready").await.0, 503);
    }
    assert_eq!(cluster.bootstrap("b1").await.0, 200);
    cluster.all_ready().await;
    let leader = cluster.leader().await;
    let memberships = cluster.get("b0", "/membership").await;
    for name in ["b0", "b1", "b2"] {
        assert_eq!(cluster.get(name, "/membership").await, memberships);
        assert_eq!(cluster.bootstrap(name).await.0, 500);
        let status = cluster.get(name, "/api/v1/metadata/linearizable").await.0;
        assert_eq!(status, if name == leader { 200 } else { 503 });
    }
    assert_eq!(cluster.leader().await, leader);
    assert_eq!(cluster.get("b2", "/membership").await, memberships);
}

#[tokio::test(start_paused = true)]
async fn the_admin_api_requires_the_token() {
    let cluster = Cluster::formed(1, |_| {}).await;
    let at = cluster.addresses("b0").api;
    for token in [None, Some("tokem"), Some("toke"), Some("")] {
        assert_eq!(http(at, "GET", "/membership", token, None).await.0, 401);
        let vote = http(at, "POST", "/raft/vote", token, Some(json!({})));
        assert_eq!(vote.await.0, 401);
    }
    let (status, metrics) = http(at, "GET", "/metrics", None, None).await;
    assert_eq!(status, 200);
    for line in [
        "rivven_info{version=\"0.1.0\",node_id_str=\"b0\"} 1",
        "\nrivven_raft_cluster_voters 1\n",
    ] {
        assert!(metrics.as_str().unwrap().contains(line), "{metrics}");
    }
}

#[tokio::test(start_paused = true)]
async fn committed_metadata_survives_killing_all_brokers() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    let created = cluster
        .propose(topic("kept", 1, &[&["b0", "b1", "b2"]]))
        .await;
    assert_eq!(
        created,
        json!({ "TopicCreated": { "name": "kept", "partitions": 1 } })
    );
    cluster.crash_all().await;
    for name in cluster.names() {
        assert_eq!(topics(&cluster, &name).await, json!(["kept"]));
    }
    let again = cluster.propose(topic("kept", 1, &[&["b0"]])).await;
    assert_eq!(
        again,
        json!({ "Error": { "message": "Topic kept already exists" } })
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_elected_when_the_leader_is_killed() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    let first = cluster.leader().await;
    cluster.propose(topic("before", 1, &[&["b0", "b1"]])).await;
    cluster.kill(&first).await;
    let second = cluster.leader().await;
    assert_ne!(first, second);
    cluster.propose(topic("after", 1, &[&["b0", "b1"]])).await;
    cluster.start(&first).await;
    cluster.all_ready().await;
    assert_eq!(topics(&cluster, &first).await, json!(["after", "before"]));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_nothing_is_committed() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    let leader = cluster.leader().await;
    for name in cluster.names() {
        if name != leader {
            cluster.kill(&name).await;
        }
    }
    let read = cluster.get(&leader, "/api/v1/metadata/linearizable").await;
    assert_eq!(read.0, 503);
    let command = json!({ "command": topic("t", 1, &[&[&leader]]) });
    let proposal = cluster.post(&leader, "/api/v1/propose", command);
    assert!(timeout(Duration::from_secs(10), proposal).await.is_err());
    assert_eq!(topics(&cluster, &leader).await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_broker_can_join_and_leave_the_cluster() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster.propose(topic("t", 1, &[&["b0", "b1"]])).await;
    cluster.start("b3").await;
    let leader = until("a leader", async || {
        for name in ["b0", "b1", "b2"] {
            if cluster.get(name, "/health").await.1["is_leader"] == true {
                return Some(name.to_owned());
            }
        }
        None
    })
    .await;
    let follower = ALL.iter().find(|name| **name != leader).unwrap();
    let (learner, four) = (member("b3"), json!({ "voters": ["b0", "b1", "b2", "b3"] }));
    let refusal = cluster.call(follower, "add-learner", &learner, 307).await;
    assert_eq!(refusal, json!({ "error": "Not leader", "code": 307 }));

    cluster.call(&leader, "change-membership", &four, 500).await;
    cluster.call(&leader, "add-learner", &learner, 200).await;
    assert_eq!(cluster.get("b3", "/health/ready").await.0, 503);
    cluster.call(&leader, "change-membership", &four, 200).await;
    cluster.all_ready().await;
    assert_eq!(topics(&cluster, "b3").await, json!(["t"]));
    for name in cluster.names() {
        eventually("four voters", async || cluster.voters(&name).await == 4).await;
    }

    let left = json!({ "voters": ALL });
    cluster.call(&leader, "change-membership", &left, 200).await;
    let (_, membership) = cluster.get(&leader, "/membership").await;
    assert_eq!(membership["nodes"].as_array().unwrap().len(), 3);
    // The removed broker is not notified, but becomes degraded and does not disturb the others.
    cluster.answers("b3", "/health", 503).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.get("b3", "/health/ready").await.0, 503);
    cluster.stop("b3").await;
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_starts_an_election_if_the_leader_knows_the_address_of_the_target() {
    for size in [2, 3, 5] {
        let mut cluster = Cluster::formed(size, |_| {}).await;
        // A restart makes the founder forget the addresses too.
        cluster.crash_all().await;
        let first = cluster.leader().await;
        let mut names = cluster.names().into_iter();
        let target = names.find(|name| *name != first).unwrap();
        let request = json!({ "target_node_id": target });
        let transfer = |from, status| cluster.call(from, "transfer-leadership", &request, status);
        transfer(&target, 400).await;
        transfer(&first, 404).await;
        cluster
            .call(&first, "add-learner", &member(&target), 200)
            .await;
        assert_eq!(cluster.voters(&first).await, size);
        transfer(&first, 200).await;
        let is_deposed = async || cluster.get(&first, "/health").await.1["is_leader"] == false;
        rivven_test_support::wait::eventually("the leader to step down", is_deposed).await;
        cluster.leader().await;
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_joins_late_receives_a_snapshot() {
        let mut cluster = Cluster::formed(1, |_| {}).await;
        cluster.propose(topic("old", 1, &[&["b0"]])).await;
        for _ in 0..1200 {
            assert_eq!(cluster.propose(json!("Noop")).await, "Success");
        }
        cluster.start("b1").await;
        cluster.call("b0", "add-learner", &member("b1"), 200).await;
        let voters = json!({ "voters": ["b0", "b1"] });
        cluster.call("b0", "change-membership", &voters, 200).await;
        cluster.all_ready().await;
        assert_eq!(topics(&cluster, "b1").await, json!(["old"]));
        cluster.crash_all().await;
        assert_eq!(topics(&cluster, "b1").await, json!(["old"]));
    }
}
