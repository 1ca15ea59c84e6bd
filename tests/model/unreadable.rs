//! An unreadable object or namespace is reported, and does not block the others.

use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::{
    CLUSTERS, TOPICS, World, assert_message, cluster, released, topic, topic_of_x, until,
};
use rivven_sim::{Fault, Matcher};
use serde_json::{Value, json};

const CONNECTS: &str = "rivvenconnects.rivven.io";

fn connect(name: &str, config: &Value) -> Value {
    let source = json!({ "name": "s", "connector": "datagen", "topic": "t", "config": config });
    json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenConnect", "metadata": { "name": name },
        "spec": { "clusterRef": { "name": "x" }, "sources": [source] },
    })
}

fn nested() -> Value {
    (0..125).fold(json!({}), |inner, _| json!({ "a": inner }))
}

#[tokio::test(start_paused = true)]
async fn a_connect_that_is_nested_too_deeply_does_not_block_a_starting_operator() {
    let mut world = World::<Fleet>::new(1);
    let deep = nested();
    world.apply(connect("deep", &deep));
    world.apply(released());
    world.start(|_| {});
    world.settle().await.unwrap();
    assert_eq!(world.phase(CLUSTERS, "x"), "Ready");
    // An object that arrives by watch is also reported as malformed.
    world.apply_and_settle(connect("later", &deep)).await;
    for name in ["deep", "later"] {
        let status = world.get(CONNECTS, name)["status"].take();
        assert_eq!(status["reason"], "Malformed", "{status:#}");
        assert_message(&status, "spec.sources[0].config");
        world.delete(CONNECTS, name);
    }
    world.settle().await.unwrap();
    assert!(world.list(CONNECTS).is_empty());
}

/// Returns a test environment whose operator watches the namespaces `default` and `team-b`.
fn of_two_namespaces() -> World<Fleet> {
    let mut world = World::<Fleet>::new(1);
    world.namespaces = vec!["default", "team-b"];
    world.apply(
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team-b" } }),
    );
    world
}

fn of_team_b(mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!("team-b");
    object
}

fn reported(world: &World<Fleet>, resource: &str, namespace: &str, name: &str) -> Value {
    world.sim.get(resource, namespace, name).unwrap()["status"].clone()
}

/// Restarts the operator without access to the namespace `team-b`.
fn without_team_b(world: &mut World<Fleet>) {
    world.stop();
    world.sim.lose("team-b", true);
    world.start(|_| {});
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_namespace_is_reported_and_does_not_block_the_others() {
    let mut world = of_two_namespaces();
    let x = released();
    world.apply(x.clone());
    world.apply(of_team_b(x));
    world.apply(connect("deep", &nested()));
    without_team_b(&mut world);
    let phase = |namespace: &str| reported(&world, CLUSTERS, namespace, "x")["phase"].clone();
    until(&world, "the other namespace is served", |_| {
        phase("default") == "Ready"
    })
    .await;
    assert_eq!(phase("team-b"), Value::Null);
    let [lost] = world.health.unreadable().try_into().unwrap();
    assert!(
        lost.starts_with("namespace team-b cannot be read, and nothing there is reconciled: "),
        "{lost}"
    );
    assert!(lost.contains("remove it from watchNamespaces"), "{lost}");
    assert!(
        world.health.is_ready(),
        "there is a namespace that can be read"
    );
    let scraped = world.scrape();
    assert!(
        scraped.contains(r#"rivven_operator_blind{namespace="team-b",kind="RivvenCluster"} 1"#),
        "{scraped}"
    );

    world.sim.lose("team-b", false);
    until(&world, "it is served again", |_| phase("team-b") == "Ready").await;
    // Each kind's watch has its own back-off, and the cluster does not need all of them.
    until(&world, "every kind is watched again", |_| {
        world.health.unreadable().is_empty()
    })
    .await;
    assert!(!world.scrape().contains("rivven_operator_blind{"));
}

#[tokio::test(start_paused = true)]
async fn topics_that_an_unreadable_namespace_may_manage_are_neither_expired_nor_created() {
    let mut world = of_two_namespaces();
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team-b"],
        "storage": { "size": "10Gi", "deleteExpired": "AllTopics" },
        "config": { "logRetentionHours": 1, "logSegmentBytes": 16_777_216 },
    })));
    let managed = |name: &str, hours: u64| {
        let reference = json!({ "name": "x", "namespace": "default" });
        topic(
            name,
            &json!({ "clusterRef": reference, "config": { "retentionMs": hours * 3_600_000 } }),
        )
    };
    world.apply(managed("mine", 1));
    world.apply(of_team_b(managed("theirs", 48)));
    world.start(|_| {});
    let is_ready = || reported(&world, TOPICS, "team-b", "theirs")["phase"] == "Ready";
    until(&world, "the topic is ready", |_| is_ready()).await;
    world.settle().await.unwrap();
    world.fleet.create("plain", 1);
    for topic in ["mine", "theirs", "plain"] {
        world.fleet.publish(topic, 0, 25, None);
    }
    // The restarted broker loses its topics' settings.
    world.sim.restart_containers("default", "rivven-x-0");
    without_team_b(&mut world);
    let source = json!({ "name": "s", "connector": "datagen", "topic": "new", "config": {} });
    world.apply(crate::support::connect(&json!({ "sources": [source] })));
    world.sim.advance(Duration::from_hours(2));
    let left = |topic: &str| world.fleet.read(topic, 0).0.len();
    until(&world, "what is known to be old goes", |_| {
        left("mine") == 0
    })
    .await;
    world.settle().await.unwrap();
    assert_eq!((left("theirs"), left("plain")), (25, 25));
    let status = reported(&world, CLUSTERS, "default", "x");
    let conditions = status["conditions"].as_array().unwrap();
    let enforced = conditions
        .iter()
        .find(|condition| condition["type"] == "RetentionEnforced")
        .unwrap();
    assert_eq!(enforced["reason"], "ExpiryFailed", "{enforced:#}");
    assert_message(enforced, "namespace team-b");
    let waits = reported(&world, CONNECTS, "default", "p");
    assert_eq!(waits["reason"], "TopicMissing", "{waits:#}");
    assert_message(&waits, "namespace team-b");

    world.sim.lose("team-b", false);
    until(&world, "nobody manages it", |_| left("plain") == 0).await;
    assert_eq!(left("theirs"), 25);
    until(&world, "the topic is made", |_| {
        world.fleet.topics().contains_key("new")
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_whose_object_cannot_be_read_keeps_its_records() {
    let mut world = World::<Fleet>::new(1);
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "storage": { "size": "10Gi", "deleteExpired": "AllTopics" },
        "config": { "logRetentionHours": 1, "logSegmentBytes": 16_777_216 },
    })));
    world.apply(topic_of_x(
        "orders",
        &json!({ "config": { "retentionMs": 360_000_000 } }),
    ));
    world.start(|_| {});
    until(&world, "the topic is ready", |_| {
        world.phase(TOPICS, "orders") == "Ready"
    })
    .await;
    world.settle().await.unwrap();
    world.fleet.create("plain", 1);
    world.fleet.publish("orders", 0, 25, None);
    world.fleet.publish("plain", 0, 25, None);
    world.stop();
    // The CRD of another operator release could accept such a value.
    world.edit(TOPICS, "orders", |object| {
        object["spec"]["partitions"] = json!("many");
    });
    world.sim.restart_containers("default", "rivven-x-0");
    world.start(|_| {});
    world.sim.advance(Duration::from_hours(2));
    let left = |topic: &str| world.fleet.read(topic, 0).0.len();
    until(&world, "what nobody manages goes", |_| left("plain") == 0).await;
    world.settle().await.unwrap();
    assert_eq!(
        (
            reported(&world, TOPICS, "default", "orders")["reason"].clone(),
            left("orders")
        ),
        (json!("Malformed"), 25)
    );
}

#[tokio::test(start_paused = true)]
async fn a_topic_keeps_its_finalizer_while_its_cluster_is_unreadable() {
    let mut world = of_two_namespaces();
    let spec = json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["default"] });
    world.apply(of_team_b(cluster(&spec)));
    let reference = json!({ "name": "x", "namespace": "team-b" });
    world.apply(topic(
        "orders",
        &json!({ "clusterRef": reference, "deleteOnRemove": true }),
    ));
    world.start(|_| {});
    until(&world, "the topic is ready", |_| {
        reported(&world, TOPICS, "default", "orders")["phase"] == "Ready"
    })
    .await;

    without_team_b(&mut world);
    until(&world, "it is told", |_| {
        reported(&world, TOPICS, "default", "orders")["reason"] == "Unreadable"
    })
    .await;
    world.delete(TOPICS, "orders");
    world.settle().await.unwrap();
    let status = reported(&world, TOPICS, "default", "orders");
    assert_message(&status, "cannot read namespace team-b");
    assert!(world.fleet.topics().contains_key("orders"));

    world.sim.lose("team-b", false);
    until(&world, "it goes", |_| {
        world.find(TOPICS, "orders").is_none()
    })
    .await;
    assert!(!world.fleet.topics().contains_key("orders"));
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_does_not_sync_within_a_minute_fails_readiness() {
    let mut world = World::<Fleet>::new(1);
    world.health.set_ready(true);
    world.start(|session| {
        (1..=1000).for_each(|nth| session.on(Matcher::plural("jobs"), nth, Fault::Answer(500)));
    });
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert!(
        world.health.is_ready() && world.health.unreadable().is_empty(),
        "{:?}",
        world.health.unreadable()
    );
    tokio::time::sleep(Duration::from_secs(20)).await;
    let reported = world.health.unreadable();
    assert!(
        matches!(&reported[..], [one] if one.starts_with("Job of all namespaces cannot be read, and nothing there is")),
        "{reported:?}"
    );
    assert!(!world.health.is_ready());
}
