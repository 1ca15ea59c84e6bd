//! Deletion of old records on a released broker, in the model: expired records, and those of a deleted
//! topic.

use std::time::Duration;

use crate::support::broker::{Fleet, Nonsense, Topic, defaults};
use crate::support::{
    CLUSTERS, EVENTS, TOPICS, World, assert_condition, assert_message, assert_reason, change,
    changed, cluster, status, text, topic, topic_of_x, until,
};
use rivven_sim::{Fault, Sim};
use serde_json::{Value, json};

const HOUR: i64 = 3_600_000;

/// One broker, with a topic whose records are kept for an hour.
async fn world(delete_expired: Option<&str>) -> World<Fleet> {
    let world = World::<Fleet>::started();
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "storage": { "size": "10Gi", "deleteExpired": delete_expired },
        "config": { "logSegmentBytes": 16_777_216 },
    })));
    world.apply_and_settle(orders(HOUR)).await;
    world
}

fn orders(retention: i64) -> Value {
    let spec = json!({
        "clusterRef": { "name": "x" }, "partitions": 2, "deleteOnRemove": true, "config": { "retentionMs": retention },
    });
    topic("orders", &spec)
}

/// Advances the clock, and lets the operator reconcile several times.
async fn pass(world: &World<Fleet>, minutes: u64) {
    world.sim.advance(Duration::from_mins(minutes));
    for _ in 0..4 {
        world.settle().await.unwrap();
    }
}

fn condition(world: &World<Fleet>) -> Value {
    let status = status(world);
    let conditions = status["conditions"].as_array().unwrap();
    conditions
        .iter()
        .find(|c| c["type"] == "RetentionEnforced")
        .cloned()
        .unwrap_or_default()
}

fn offsets(range: std::ops::Range<u64>) -> Vec<u64> {
    range.collect()
}

fn warnings(sim: &Sim) -> Vec<String> {
    let events = sim
        .list(EVENTS)
        .into_iter()
        .filter(|event| event["reason"] == "RetentionShortened");
    events.map(|event| text(&event["note"])).collect()
}

#[tokio::test(start_paused = true)]
async fn records_expire_after_the_clock_was_ahead_for_a_moment() {
    let world = world(Some("ManagedTopics")).await;
    let right = world.sim.now();
    pass(&world, 30 * 24 * 60).await;
    world.sim.set_time(right);
    world.fleet.publish("orders", 0, 5, None);
    pass(&world, 30).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..5));
    pass(&world, 40).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..0));
}

#[tokio::test(start_paused = true)]
async fn only_expired_records_are_deleted_also_after_a_broker_restart() {
    let world = world(Some("ManagedTopics")).await;
    world.fleet.create("others", 1);
    world.fleet.publish("others", 0, 25, Some(1));
    world.fleet.publish("orders", 0, 25, None);
    pass(&world, 40).await;
    world.fleet.publish("orders", 0, 7, None);
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(0..32),
        "none is an hour old"
    );
    pass(&world, 25).await;
    assert_eq!(
        world.fleet.read("orders", 0),
        (offsets(25..32), offsets(20..32)),
        "whole segments go"
    );

    world.sim.restart_containers("default", "rivven-x-0");
    assert_eq!(
        world.fleet.read("others", 0).0,
        offsets(0..25),
        "nobody said how long"
    );
    pass(&world, 0).await;
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(25..32),
        "they did not come back"
    );
    let deleted = world
        .fleet
        .writes()
        .into_iter()
        .filter(|write| write.starts_with("empty"))
        .collect::<Vec<_>>();
    assert_eq!(deleted, ["empty orders [(0, 25)]"; 2]);
    assert_eq!(
        condition(&world)["status"],
        "True",
        "{:#}",
        condition(&world)
    );
    assert_eq!(warnings(&world.sim), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_load_balancer_stops_neither_topics_nor_retention_but_a_pause_is_reported() {
    let world = world(Some("ManagedTopics")).await;
    world.sim.refuse(|object| {
        (object["spec"]["type"] == "LoadBalancer").then(|| "exceeded quota".to_owned())
    });
    change(
        &world,
        &json!({ "externalAccess": { "type": "LoadBalancer" } }),
    );
    crate::support::until_reason(&world, "StepFailed").await;
    world.fleet.publish("orders", 0, 25, None);
    world.apply(topic_of_x("new", &json!({})));
    pass(&world, 120).await;
    assert_reason(&status(&world), "StepFailed");
    assert_eq!(world.each(TOPICS, "/status/phase"), ["Ready", "Ready"]);
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..0));
    assert_condition(&condition(&world), "True", "AsWanted");

    changed(&world, json!({ "paused": true })).await;
    assert_condition(&condition(&world), "False", "RetentionWaits");
}

#[tokio::test(start_paused = true)]
async fn topic_in_a_disallowed_namespace_cannot_turn_off_retention() {
    let world = World::<Fleet>::started();
    let (storage, config) = (
        json!({ "deleteExpired": "AllTopics" }),
        json!({ "logRetentionHours": 1 }),
    );
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": storage, "config": config }),
    ));
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    let mut foreign = orders(100 * HOUR);
    foreign["metadata"]["namespace"] = json!("team");
    foreign["spec"]["clusterRef"]["namespace"] = json!("default");
    world.apply_and_settle(foreign).await;
    let topic = crate::support::broker::Topic {
        partitions: 1,
        config: crate::support::broker::defaults(),
    };
    world.fleet.put("data-rivven-x-0", "orders", topic);
    world.fleet.publish("orders", 0, 25, None);
    world.sim.advance(std::time::Duration::from_hours(2));
    world.pass(400).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..0));
}

#[tokio::test(start_paused = true)]
async fn topic_in_a_disallowed_namespace_cannot_shorten_retention() {
    let world = World::<Fleet>::started();
    let storage = json!({ "size": "10Gi", "deleteExpired": "ManagedTopics" });
    let segments = json!({ "logSegmentBytes": 16_777_216 });
    let mut spec =
        json!({ "replicas": 1, "version": "0.0.22", "storage": storage, "config": segments });
    spec["allowedNamespaces"] = json!(["team"]);
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    world.apply(cluster(&spec));
    let of_the_team = |retention| {
        let mut orders = orders(retention);
        orders["metadata"]["namespace"] = json!("team");
        orders["spec"]["clusterRef"]["namespace"] = json!("default");
        orders
    };
    world.apply_and_settle(of_the_team(100 * HOUR)).await;
    world.fleet.publish("orders", 0, 25, None);

    changed(&world, json!({ "allowedNamespaces": [] })).await;
    world.apply(of_the_team(60_000));
    pass(&world, 120).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..25));
    let refused = world.sim.get(TOPICS, "team", "orders").unwrap();
    assert_reason(&refused["status"], "NamespaceNotAllowed");

    changed(&world, json!({ "allowedNamespaces": ["team"] })).await;
    pass(&world, 15).await;
    assert_eq!(
        world.fleet.read("orders", 0),
        (Vec::new(), offsets(20..25)),
        "it may again"
    );
}

#[tokio::test(start_paused = true)]
async fn with_all_topics_a_removed_guest_keeps_its_last_limits_whatever_it_edits() {
    for is_deleted in [false, true] {
        let world = World::<Fleet>::started();
        world.apply(
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }),
        );
        world.apply(cluster(&json!({
            "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team"],
            "storage": { "deleteExpired": "AllTopics" }, "config": { "logRetentionHours": 1 },
        })));
        let of_the_team = |retention| {
            let mut orders = orders(retention);
            orders["metadata"]["namespace"] = json!("team");
            orders["spec"]["clusterRef"]["namespace"] = json!("default");
            orders
        };
        world.apply_and_settle(of_the_team(5 * HOUR)).await;
        world.fleet.publish("orders", 0, 10, None);
        changed(&world, json!({ "allowedNamespaces": [] })).await;
        world.apply_and_settle(of_the_team(60_000)).await;
        if is_deleted {
            world
                .sim
                .delete(TOPICS, "team", "orders", &json!({}))
                .unwrap();
        }
        for (minutes, left) in [(0, 10), (120, 10), (120, 10), (120, 0)] {
            pass(&world, minutes).await;
            assert_eq!(world.fleet.read("orders", 0).0.len(), left, "{is_deleted}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_a_removed_guest_are_kept_despite_a_crash_or_a_refused_write() {
    const KEPT: &str = "/metadata/annotations/rivven.io~1kept-topics";
    for crash_after_write in [Some(1), Some(2), Some(3), None] {
        let mut world = World::<Fleet>::started();
        world.apply(
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }),
        );
        world.apply(cluster(&json!({
            "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team"], "storage": { "deleteExpired": "AllTopics" },
        })));
        let mut orders = orders(HOUR);
        orders["metadata"]["namespace"] = json!("team");
        orders["spec"]["clusterRef"]["namespace"] = json!("default");
        world.apply_and_settle(orders).await;
        world.stop();
        change(&world, &json!({ "allowedNamespaces": [] }));
        world.start(|session| {
            if let Some(nth) = crash_after_write {
                session.on_write(nth, Fault::CutAfter);
            }
        });
        if crash_after_write.is_none() {
            world
                .sim
                .refuse(|it| it.pointer(KEPT).map(|_| "denied".to_owned()));
        }
        world.pass(30).await;
        world.sim.refuse(|_| None);
        world.restart();
        world.settle().await.unwrap();
        assert!(
            world.each(CLUSTERS, KEPT)[0].is_string(),
            "{crash_after_write:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_that_is_allowed_again_deletes_no_record() {
    let world = World::<Fleet>::started();
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team"], "storage": { "deleteExpired": "ManagedTopics" },
    })));
    let mut former = orders(60_000);
    former["metadata"]["namespace"] = json!("team");
    former["spec"]["clusterRef"]["namespace"] = json!("default");
    world.apply_and_settle(former).await;
    changed(&world, json!({ "allowedNamespaces": [] })).await;
    let mut adopter = orders(HOUR);
    adopter["metadata"]["annotations"] = json!({ "rivven.io/adopt": "true" });
    world.sim.advance(Duration::from_secs(1));
    world.apply_and_settle(adopter).await;
    world.fleet.publish("orders", 0, 10, None);
    let status_in =
        |namespace| world.sim.get(TOPICS, namespace, "orders").unwrap()["status"].take();
    assert_reason(&status_in("team"), "NamespaceNotAllowed");

    changed(&world, json!({ "allowedNamespaces": ["team"] })).await;
    pass(&world, 120).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..10));
    assert_eq!(status_in("default")["phase"], "Ready");
    assert_message(&status_in("default"), "RivvenTopic team/orders");
    assert_reason(&status_in("team"), "TopicConflict");

    world.delete(TOPICS, "orders");
    world.settle().await.unwrap();
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..10));
    assert_reason(&status_in("team"), "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_while_delete_expired_is_never() {
    let world = world(Some("Never")).await;
    world.fleet.publish("orders", 0, 25, Some(1));
    pass(&world, 120).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..25));
    let reported = condition(&world);
    assert_condition(&reported, "False", "AsWanted");
    assert_eq!(status(&world)["phase"], "Ready");

    // The grace period lets the user undo a mistake.
    change(
        &world,
        &json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
    );
    world.sim.step();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..25), "not yet");
    pass(&world, 1).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..0));
}

#[tokio::test(start_paused = true)]
async fn an_idle_partition_expires_after_a_rebuild_that_has_renamed_the_canary() {
    for (suffix, left) in [("", 0..25), ("_20300101T000000Z", 0..0)] {
        let world = world(None).await;
        let uid = world.uid(CLUSTERS, "x");
        world
            .fleet
            .create(&format!("rivven-operator-canary-{uid}{suffix}"), 1);
        let canary = json!({ "cluster": uid, "created": true, "suffix": suffix });
        world.record(CLUSTERS, "x", "rivven.io/canary", &canary.to_string());
        world.fleet.publish("orders", 0, 25, None);
        world.fleet.skip("orders", 0, 7_000_000);
        pass(&world, 30).await;
        assert_eq!(world.fleet.read("orders", 0).0, offsets(0..25));
        pass(&world, 70).await;
        assert_eq!(world.fleet.read("orders", 0).0, offsets(left));
    }
}

#[tokio::test(start_paused = true)]
async fn shortened_retention_is_announced_before_it_takes_effect() {
    let world = world(Some("ManagedTopics")).await;
    world.fleet.publish("orders", 0, 25, None);
    pass(&world, 30).await;
    world.apply(orders(60_000));
    // Long enough for one check, but not for a second.
    world.pass(12).await;
    let [warning] = warnings(&world.sim).try_into().unwrap();
    assert!(
        warning.contains("orders were kept for 60 minutes and are now kept for 60 seconds"),
        "{warning}"
    );
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(0..25),
        "it was told first"
    );
    world.apply(orders(HOUR));
    pass(&world, 10).await;
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(0..25),
        "set back in time"
    );
    world.apply(orders(60_000));
    pass(&world, 2).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..0));
}

#[tokio::test(start_paused = true)]
async fn unmanaged_topics_use_the_cluster_retention_and_are_not_queried_early() {
    let world = World::<Fleet>::with(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "storage": { "size": "10Gi", "deleteExpired": "AllTopics" },
        "config": { "logRetentionHours": 2, "logSegmentBytes": 1 << 30 },
    }))).await;
    let compacted = [("cleanup.policy".to_owned(), "compact".to_owned())];
    let compacted = defaults().into_iter().chain(compacted).collect();
    world.fleet.create("plain", 1);
    world.fleet.put(
        "data-rivven-x-0",
        "compacted",
        Topic {
            partitions: 1,
            config: compacted,
        },
    );
    world.fleet.publish("plain", 0, 5, None);
    world.fleet.publish("compacted", 0, 5, None);
    pass(&world, 0).await;
    let asked = world.fleet.asked();
    pass(&world, 100).await;
    assert_eq!(world.fleet.asked(), asked, "nothing can be old enough");
    pass(&world, 30).await;
    assert_eq!(world.fleet.read("plain", 0).0, offsets(0..0));
    assert_eq!(
        world.fleet.read("compacted", 0).0,
        offsets(0..5),
        "the newest of a key may be old"
    );
    let reported = condition(&world);
    assert_eq!(reported["reason"], "SegmentsTooLarge", "{reported:#}");
    assert_message(&reported, "set config.logSegmentBytes to 134217728");
}

/// The topic with a size limit per partition. In the model, 20 records take 20 740 bytes.
fn orders_of(bytes: i64) -> Value {
    let mut orders = orders(100 * HOUR);
    orders["spec"]["config"]["retentionBytes"] = json!(bytes);
    orders
}

#[tokio::test(start_paused = true)]
async fn size_limit_keeps_the_newest_records_also_after_a_broker_restart() {
    let world = world(Some("ManagedTopics")).await;
    world.apply(orders_of(20_000));
    pass(&world, 0).await;
    world.fleet.publish("orders", 0, 100, None);
    world.fleet.publish("orders", 1, 15, None);
    pass(&world, 2).await;
    assert_eq!(
        world.fleet.read("orders", 0),
        (offsets(80..100), offsets(80..100))
    );
    assert_eq!(
        world.fleet.read("orders", 1).0,
        offsets(0..15),
        "it is smaller"
    );
    world.fleet.publish("orders", 0, 15, None);
    pass(&world, 2).await;
    assert_eq!(
        world.fleet.read("orders", 0),
        (offsets(95..115), offsets(90..115)),
        "whole segments go"
    );

    world.sim.restart_containers("default", "rivven-x-0");
    pass(&world, 2).await;
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(95..115),
        "they did not come back"
    );
    // The same request also deletes records that are too old.
    pass(&world, 101 * 60).await;
    assert_eq!(world.fleet.read("orders", 0).0, offsets(0..0));
    let reported = condition(&world);
    assert_eq!(reported["reason"], "SegmentsTooLarge", "{reported:#}");
    assert_message(&reported, "large for partitions that keep 20000");
}

#[tokio::test(start_paused = true)]
async fn lowered_size_limit_is_announced_before_it_takes_effect() {
    let world = world(Some("ManagedTopics")).await;
    world.apply(orders_of(-1));
    world.fleet.publish("orders", 0, 100, None);
    pass(&world, 30).await;
    world.apply(orders_of(20_000));
    // Long enough for one check, but not for a second.
    world.pass(12).await;
    let shown = warnings(&world.sim);
    let size = "orders were kept at any size and are now kept up to 20000 per partition";
    assert!(
        shown.iter().any(|warning| warning.contains(size)),
        "{shown:?}"
    );
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(0..100),
        "it was told first"
    );
    world.apply(orders_of(-1));
    pass(&world, 10).await;
    assert_eq!(
        world.fleet.read("orders", 0).0,
        offsets(0..100),
        "set back in time"
    );
}

/// Clusters and topics that the first release created have that release's defaults in their spec.
#[tokio::test(start_paused = true)]
async fn defaults_stored_by_an_earlier_release_lose_no_records() {
    let world = World::<Fleet>::started();
    let config = json!({ "logRetentionHours": 168, "logRetentionBytes": -1, "logSegmentBytes": 1_073_741_824 });
    let storage = json!({ "size": "10Gi", "deleteExpired": "AllTopics" });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": storage, "config": config }),
    ));
    let config = json!({
        "retentionMs": 604_800_000, "retentionBytes": -1, "segmentBytes": 1_073_741_824, "cleanupPolicy": "delete",
        "compressionType": "lz4", "minInsyncReplicas": 1, "maxMessageBytes": 1_048_576,
    });
    let stored = json!({ "clusterRef": { "name": "x" }, "partitions": 1, "replicationFactor": 1, "config": config });
    world.apply_and_settle(topic("orders", &stored)).await;
    world.fleet.create("others", 1);
    for name in ["orders", "others"] {
        world.fleet.publish(name, 0, 5000, None);
    }
    pass(&world, 60).await;
    pass(&world, 60 * 24).await;
    for name in ["orders", "others"] {
        assert_eq!(world.fleet.read(name, 0).0.len(), 5000, "{name}");
    }
    // An explicit size limit is enforced.
    change(
        &world,
        &json!({ "config": { "logRetentionBytes": 20_000 } }),
    );
    // The change restarts the broker, and takes effect after the grace period.
    for _ in 0..3 {
        pass(&world, 2).await;
    }
    assert_eq!(world.fleet.read("others", 0).0, offsets(4980..5000));
    assert_eq!(
        world.fleet.read("orders", 0).0.len(),
        5000,
        "its RivvenTopic decides"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_object_adopts_the_records_of_a_topic_that_the_broker_has_forgotten() {
    let world = world(None).await;
    world.fleet.create("events", 1);
    world.fleet.publish("events", 0, 25, None);
    world.fleet.lose("events");
    pass(&world, 1).await;
    world
        .apply_and_settle(topic_of_x("events", &json!({ "partitions": 1 })))
        .await;
    let says_so = |it: &Value| text(&it["note"]).contains("adopted with the records");
    assert!(world.list(EVENTS).iter().any(says_so));
    assert_reason(&world.status(TOPICS, "events"), "AsWanted");
    for _ in 0..2 {
        pass(&world, 8 * 24 * 60).await;
    }
    assert_eq!(world.fleet.read("events", 0).0, offsets(0..25));
}

#[tokio::test(start_paused = true)]
async fn a_lowered_limit_is_announced_without_a_resync() {
    let mut world = world(None).await;
    world.resync = Duration::from_mins(5);
    world.restart();
    world.pass(20).await;
    world.apply(orders(60_000));
    world.pass(15).await;
    assert_eq!(warnings(&world.sim).len(), 1);
}

/// The model has no proxy that saves deletions, and an adopted volume may never have had one.
async fn with_adopted_volume() -> World<Fleet> {
    let world = world(None).await;
    world.record(CLUSTERS, "x", "rivven.io/earlier-records", "true");
    world.settle().await.unwrap();
    world
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_is_empty_and_stays_empty() {
    let world = with_adopted_volume().await;
    world.fleet.publish("orders", 1, 25, None);
    world.delete(TOPICS, "orders");
    world.settle().await.unwrap();
    assert_eq!(
        world.fleet.read("orders", 1).1,
        offsets(20..25),
        "only the last segment stays"
    );

    world.apply_and_settle(orders(HOUR)).await;
    let orders = world.get(TOPICS, "orders");
    assert_eq!(orders["status"]["phase"], "Ready", "{orders:#}");
    assert_eq!(
        world.fleet.read("orders", 1),
        (offsets(0..0), offsets(20..25))
    );

    world.fleet.publish("orders", 1, 3, None);
    world.sim.restart_containers("default", "rivven-x-0");
    pass(&world, 0).await;
    assert_eq!(
        world.fleet.read("orders", 1).0,
        offsets(25..28),
        "its own records, and no others"
    );

    // A client or a broken disk removed the topic. Its records still belong to this object.
    world.fleet.lose("orders");
    pass(&world, 0).await;
    assert_eq!(world.fleet.read("orders", 1).0, offsets(25..28));
}

#[tokio::test(start_paused = true)]
async fn added_partitions_show_no_records_of_a_deleted_topic() {
    for in_first_partition in [5, 0] {
        let world = with_adopted_volume().await;
        world.fleet.publish("orders", 0, in_first_partition, None);
        world.fleet.publish("orders", 1, 5, None);
        world.delete(TOPICS, "orders");
        world.settle().await.unwrap();
        let mut smaller = orders(HOUR);
        smaller["spec"]["partitions"] = json!(1);
        world.apply_and_settle(smaller).await;
        world.apply_and_settle(orders(HOUR)).await;
        assert_eq!(world.fleet.read("orders", 1).0, offsets(0..0));

        // A client replaces the topic by a smaller one. The partition returns with this object's records.
        world.fleet.publish("orders", 1, 3, None);
        world.fleet.lose("orders");
        world.fleet.create("orders", 1);
        pass(&world, 0).await;
        assert_eq!(world.fleet.read("orders", 1).0, offsets(5..8));
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_a_producer_creates_again_is_not_deleted_twice() {
    let world = world(None).await;
    world.edit(TOPICS, "orders", |object| {
        let finalizers = object["metadata"]["finalizers"].as_array_mut().unwrap();
        finalizers.push(json!("example.com/hold"));
    });
    world.delete(TOPICS, "orders");
    world.settle().await.unwrap();
    assert!(!world.fleet.topics().contains_key("orders"));
    world.fleet.create("orders", 1);
    pass(&world, 10).await;
    assert!(world.fleet.topics().contains_key("orders"));
}

#[tokio::test(start_paused = true)]
async fn deleting_a_topic_frees_no_space_under_an_unprotected_broker_whose_disk_is_full() {
    let world = world(None).await;
    world.fleet.publish("orders", 0, 25, None);
    world
        .fleet
        .refuse_writes(Some("I/O error: No space left on device (os error 28)"));
    world.delete(TOPICS, "orders");
    world.settle().await.unwrap();
    assert_eq!(world.fleet.read("orders", 0).1, offsets(0..25));
}

/// A broker that has just restarted, which makes a check due, and whose dashboard does not answer.
async fn with_silent_dashboard() -> World<Fleet> {
    let world = World::<Fleet>::with_resync(Duration::from_mins(5));
    world.apply(cluster(&json!({ "replicas": 1, "version": "0.0.22" })));
    world.apply_and_settle(orders(HOUR)).await;
    world.fleet.garble("/dashboard/data", Nonsense::Silence);
    world.sim.restart_containers("default", "rivven-x-0");
    world
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_is_slow_for_a_moment_gives_no_warning() {
    let world = with_silent_dashboard().await;
    world.pass(30).await;
    assert!(world.fleet.stop_garbling() > 0);
    for _ in 0..400 {
        world.pass(1).await;
        assert_ne!(condition(&world)["reason"], "ExpiryFailed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_stays_slow_is_reported_until_the_next_check_succeeds() {
    let world = with_silent_dashboard().await;
    let has_failed = |_: &Value| condition(&world)["reason"] == "ExpiryFailed";
    until(&world, "the failure is reported", has_failed).await;
    assert_message(&condition(&world), "did not answer within");
    world.fleet.stop_garbling();
    world.pass(70).await;
    assert_eq!(condition(&world)["reason"], "AsWanted");
}
