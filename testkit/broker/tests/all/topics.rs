//! Topics and their configuration, through the published client and on the wire.

use crate::support::{Cluster, topic};
use rivven_client::Client;
use rivven_protocol::{Request, Response};
use rivven_test_support::wait::until;

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: rivven_client::Result<T>, message: &str) {
    let refusal = result.unwrap_err().to_string();
    assert!(refusal.contains(message), "{refusal}");
}

/// The values of `min.insync.replicas` and `retention.ms`.
async fn config(client: &mut Client, topic: &str) -> [String; 2] {
    let configs = client.describe_topic_configs(&[topic]).await.unwrap();
    ["min.insync.replicas", "retention.ms"].map(|key| configs[topic][key].clone())
}

#[tokio::test(start_paused = true)]
async fn a_topic_created_on_any_broker_is_known_to_all_and_replicated() {
    let cluster = Cluster::formed(3, |_| {}).await;
    for (number, name) in cluster.names().into_iter().enumerate() {
        let made = format!("t{number}");
        let mut client = cluster.client(&name).await;
        assert_eq!(client.create_topic(&made, Some(3)).await.unwrap(), 3);
        let mut client = cluster.client(&name).await;
        assert_eq!(client.get_metadata(&made).await.unwrap(), (made.clone(), 3));
        for name in cluster.names() {
            let partition = until("the topic", async || {
                cluster.links.partition(&name, &made, 1).await
            })
            .await;
            assert_eq!(partition.replicas, ["b1", "b2", "b0"]);
            assert_eq!(partition.isr, ["b0", "b1", "b2"]);
            assert_eq!(
                (partition.leader.as_deref(), partition.offline),
                (Some("b1"), false)
            );
        }
    }
    let request = Request::GetClusterMetadata {
        topics: vec!["t1".to_owned()],
    };
    let Ok(Response::ClusterMetadata {
        controller_id,
        brokers,
        topics,
    }) = cluster.links.ask("b1", request).await
    else {
        panic!()
    };
    assert_eq!(controller_id, Some(cluster.leader().await));
    let hosts: Vec<_> = brokers
        .iter()
        .map(|broker| (broker.host.as_str(), broker.port))
        .collect();
    assert_eq!(hosts, [("b0", 9292), ("b1", 9292), ("b2", 9292)]);
    assert_eq!(topics.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn topic_configuration_is_validated_and_persisted() {
    let mut cluster = Cluster::formed(3, |_| {}).await;
    let mut admin = cluster.client("b0").await;
    admin.create_topic("t", Some(1)).await.unwrap();
    assert_eq!(config(&mut admin, "t").await, ["2", "604800000"]);

    let bad = [("retention.ms", Some("5")), ("no.such.key", Some("5"))];
    let message = "INVALID_CONFIG: Unknown configuration key: no.such.key";
    assert_refused(admin.alter_topic_config("t", &bad).await, message);
    let [_, retention] = config(&mut admin, "t").await;
    assert_eq!(retention, "5", "what comes before a mistake stays");
    for (key, value) in [
        ("retention.ms", "-2"),
        ("cleanup.policy", "none"),
        ("min.insync.replicas", "0"),
    ] {
        let refused = admin.alter_topic_config("t", &[(key, Some(value))]).await;
        assert_refused(refused, "INVALID_CONFIG: ");
    }
    let good = [
        ("retention.ms", Some("6")),
        ("min.insync.replicas", Some("3")),
    ];
    let altered = admin.alter_topic_config("t", &good).await.unwrap();
    assert_eq!(altered.changed_count, 2);
    let message = "UNKNOWN_TOPIC_OR_PARTITION: Topic 'u' not found";
    assert_refused(admin.alter_topic_config("u", &good).await, message);
    cluster.crash_all().await;
    let mut admin = cluster.client("b2").await;
    assert_eq!(config(&mut admin, "t").await, ["3", "6"]);
    let reset = [("retention.ms", None)];
    admin.alter_topic_config("t", &reset).await.unwrap();
    assert_eq!(config(&mut admin, "t").await[1], "604800000");
    assert_eq!(config(&mut admin, "nobody").await[0], "1");
}

#[tokio::test(start_paused = true)]
async fn invalid_topic_requests_get_the_same_errors_as_from_the_released_broker() {
    let cluster = Cluster::formed(1, |_| {}).await;
    let mut admin = cluster.client("b0").await;
    admin.create_topic("t", Some(2)).await.unwrap();
    assert_refused(
        admin.create_topic("t", Some(2)).await,
        "Topic 't' already exists",
    );
    assert_refused(
        admin.create_topic("_t", Some(2)).await,
        "INVALID_TOPIC_NAME: ",
    );
    let count = "INVALID_PARTITION_COUNT: must be between 1 and 1000, got 1001";
    assert_refused(admin.create_topic("u", Some(1001)).await, count);
    assert_refused(admin.delete_topic("u").await, "Topic not found: u");
    assert_refused(admin.get_metadata("u").await, "Topic not found: u");
    assert_refused(admin.get_offset_bounds("u", 0).await, "Topic not found: u");
    let shrink = "INVALID_PARTITIONS: New partition count 2 must be greater than current count 2";
    assert_refused(admin.create_partitions("t", 2).await, shrink);
    let unknown = "UNKNOWN_TOPIC_OR_PARTITION: Topic 'u' not found";
    assert_refused(admin.create_partitions("u", 2).await, unknown);
    assert_refused(
        admin.publish_to_partition("t", 2, None::<&[u8]>, "v").await,
        "Invalid partition 2: must be < 2",
    );
    assert_refused(
        admin.commit_offset("g", "u", 0, 0).await,
        "UNKNOWN_TOPIC: topic 'u' does not exist",
    );
    assert_eq!(admin.create_partitions("t", 3).await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_starts_empty() {
    let cluster = Cluster::formed(2, |_| {}).await;
    let mut admin = cluster.client("b0").await;
    cluster.propose(topic("t", 1, &[&["b0", "b1"]])).await;
    cluster.links.publish("t", 0, b"old").await.unwrap();
    admin.delete_topic("t").await.unwrap();
    assert!(admin.list_topics().await.unwrap().is_empty());
    cluster.propose(topic("t", 1, &[&["b0", "b1"]])).await;
    until("the topic", async || {
        cluster.links.partition("b0", "t", 0).await
    })
    .await;
    assert_eq!(cluster.links.publish("t", 0, b"new").await.unwrap(), 0);
    let all = cluster.links.read_all("t", 0).await;
    assert_eq!(all.len(), 1);
    assert_eq!(all[0].value, "new");
}

#[tokio::test(start_paused = true)]
async fn without_authentication_only_a_ping_is_answered() {
    let cluster = Cluster::formed(1, |config| config.no_require_auth = false).await;
    assert!(matches!(
        cluster.links.ask("b0", Request::Ping).await,
        Ok(Response::Pong)
    ));
    let refused = cluster.links.refusal("b0", Request::ListTopics).await;
    assert_eq!(
        refused,
        "AUTHENTICATION_REQUIRED: Please authenticate first"
    );
}
