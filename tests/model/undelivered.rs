//! How retention interacts with sinks and backups, and sinks that share a consumer group.

use std::time::Duration;

use rivven_sim::{Behaviour, Fault, Matcher, Verb};
use serde_json::{Value, json};

use crate::full_disk::fill;
use crate::one_broker::restart_operator;
use crate::support::broker::CallFault;
use crate::support::connects::CONNECTS;
use crate::support::kubelet::Kubelet;
use crate::support::{
    BACKUPS, CLUSTERS, TOPICS, World, assert_phase, backup, change, cluster, condition, connect,
    pods, replace, topic,
};

const GAP: u64 = 7_000_000;

/// Starts one broker with the topic `orders`, whose records are kept for an hour.
async fn start(mut world: World) -> World {
    world.start(|_| {});
    let storage = json!({ "size": "10Gi", "deleteExpired": "ManagedTopics" });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
    ));
    let spec = json!({ "clusterRef": { "name": "x" }, "config": { "retentionMs": 3_600_000 } });
    world.apply_and_settle(topic("orders", &spec)).await;
    world
}

/// Ages the records, and gives the operator the time to notice.
async fn pass(world: &World, minutes: u64) {
    world.sim.advance(Duration::from_mins(minutes));
    world.pass(50).await;
}

fn sink(name: &str, group: &str, topic: &str) -> Value {
    json!({ "name": name, "connector": "stdout", "topics": [topic], "consumerGroup": group, "startOffset": "latest" })
}

async fn with_sink() -> World {
    let world = start(World::new(1)).await;
    world.apply(connect(&json!({ "sinks": [sink("s", "g", "orders")] })));
    world.settle().await.unwrap();
    world
}

/// Returns the reason and the message of a condition, or an empty string.
fn reported(world: &World, (resource, name): (&str, &str), kind: &str) -> String {
    let found = condition(&world.status(resource, name), kind);
    let text = ["reason", "message"].map(|field| found[field].as_str().unwrap_or_default());
    text.join(" ").trim().to_owned()
}

fn lost(world: &World) -> String {
    reported(world, (CONNECTS, "p"), "RecordsDelivered")
}

fn behind(world: &World) -> String {
    reported(world, (CONNECTS, "p"), "SinksKeepUp")
}

fn held(world: &World) -> String {
    let of_topic = reported(world, (TOPICS, "orders"), "ExpiredRecordsSaved");
    assert_eq!(
        reported(world, (CLUSTERS, "x"), "ExpiredRecordsSaved"),
        of_topic
    );
    of_topic
}

fn records(world: &World) -> usize {
    world.fleet.read("orders", 0).0.len()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

/// Asserts that an operator restart changes no condition, and that no requests follow it.
async fn assert_idle(world: &mut World) {
    let conditions = |world: &World| {
        let objects = [(CLUSTERS, "x"), (TOPICS, "orders"), (CONNECTS, "p")];
        objects.map(|(resource, name)| world.status(resource, name)["conditions"].take())
    };
    let before = conditions(world);
    restart_operator(world).await;
    for _ in 0..40 {
        world.pass(1).await;
        assert_eq!(conditions(world), before);
    }
    let requests = || world.log().only(|entry| entry.verb != Verb::Watch).lines();
    let before = requests().len();
    world.pass(70).await;
    assert_eq!(requests()[before..], [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_lagging_sink_causes_a_warning_even_while_the_cluster_is_paused() {
    let world = with_sink().await;
    world.fleet.publish("orders", 0, 25, None);
    change(&world, &json!({ "paused": true }));
    pass(&world, 0).await;
    pass(&world, 70).await;
    assert_eq!((records(&world), lost(&world)), (25, String::new()));
    assert_has(&behind(&world), "SinkBehindRetention");
}

/// Sets up a continuous backup that saved 10 records and then failed. 15 more records were written,
/// and all records have expired.
async fn with_failing_backup(world: World) -> World {
    let world = start(world).await;
    let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == "create")
            .then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    world.apply(backup(
        &json!({ "schedule": "0 3 1 7 *", "continuous": {} }),
    ));
    world.fleet.publish("orders", 0, 10, None);
    pass(&world, 0).await;
    pass(&world, 5).await;
    let failing = json!({ "recoverableUntil": world.sim.now(), "error": "503" });
    world.fleet.report("follower", failing);
    world.fleet.publish("orders", 0, 15, None);
    pass(&world, 0).await;
    // The wall clock jumps here, which must not advance the time until which records count as saved.
    pass(&world, 70).await;
    assert_eq!(records(&world), 15);
    assert_has(
        &held(&world),
        "WaitingForBackup expired records of topic orders are kept until the continuous backup b",
    );
    world
}

#[tokio::test(start_paused = true)]
async fn retention_waits_for_a_malformed_backup() {
    let world = with_failing_backup(World::new(1)).await;
    let suspend = |value: Value| world.edit(BACKUPS, "b", |it| it["spec"]["suspend"] = value);
    suspend(json!("perhaps"));
    pass(&world, 0).await;
    assert_eq!(records(&world), 15);
    assert_has(&held(&world), "WaitingForBackup");
    assert_has(&held(&world), "the malformed RivvenBackup b");

    suspend(json!(true));
    pass(&world, 0).await;
    assert_eq!((records(&world), held(&world)), (0, String::new()));
}

#[tokio::test(start_paused = true)]
async fn retention_waits_for_a_continuous_backup_also_when_the_volume_is_filling() {
    let mut world = World::new(1);
    let kubelet = Kubelet::new(&world.sim);
    world.kubelet = Some(kubelet.clone());
    let world = with_failing_backup(world).await;
    kubelet.fill("data-rivven-x-0", 9 << 30);
    crate::support::until(&world, "the volume is filling", |status| {
        condition(status, "VolumesFilling")["status"] == "True"
    })
    .await;
    pass(&world, 0).await;
    assert_eq!(records(&world), 15);
    assert_has(&held(&world), "WaitingForBackup");
}

#[tokio::test(start_paused = true)]
async fn retention_waits_for_a_scheduled_backup_and_with_delete_expired_only_while_there_is_room() {
    let world = start(World::new(1)).await;
    fill(&world, 9 << 30);
    change(&world, &json!({ "storage": { "deleteExpired": null } }));
    world.fleet.publish("orders", 0, 10, None);
    pass(&world, 5).await;
    let point = world.sim.now().format("%Y%m%dT%H%M%SZ").to_string();
    let saved = json!({ "point": point, "records": 10, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == "create")
            .then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    world.apply(backup(&json!({ "schedule": "0 3 1 7 *" })));
    pass(&world, 0).await;
    world.fleet.publish("orders", 0, 15, None);
    pass(&world, 70).await;
    assert_eq!(records(&world), 15);
    assert_has(
        &held(&world),
        "until the next run of backup b has saved them, even if the volume fills, unless you set storage.deleteExpired",
    );

    fill(&world, 1 << 30);
    pass(&world, 0).await;
    change(
        &world,
        &json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
    );
    pass(&world, 0).await;
    pass(&world, 0).await;
    assert_eq!(records(&world), 15);
    assert_has(&held(&world), "has saved them, or the volume is filling");

    fill(&world, 9 << 30);
    pass(&world, 0).await;
    pass(&world, 0).await;
    assert_eq!((records(&world), held(&world)), (0, String::new()));
}

#[tokio::test(start_paused = true)]
async fn on_a_shared_disk_a_sink_that_has_never_started_is_awaited_until_the_disk_or_the_topics_are_large()
 {
    for (used, topic_bytes) in [(80_u64 << 30, 0_u64), (37 << 30, 8 << 30)] {
        let world = start(World::new(1)).await;
        let disk = || world.fleet.proxy().disk.lock().unwrap();
        disk().shared = Some(100 << 30);
        fill(&world, 37 << 30);
        let mut waiting = sink("s", "g", "orders");
        (waiting["startOffset"], waiting["configSecretRef"]) = (Value::Null, json!("absent"));
        world.apply(connect(&json!({ "sinks": [waiting] })));
        world.fleet.publish("orders", 0, 20, None);
        for minutes in [0, 70, 70] {
            pass(&world, minutes).await;
        }
        assert_eq!((records(&world), lost(&world)), (20, String::new()));
        assert_has(&held(&world), "WaitingForSink");

        fill(&world, used);
        disk().contents = json!({ "topicBytes": topic_bytes });
        pass(&world, 0).await;
        pass(&world, 0).await;
        assert_eq!((records(&world), held(&world)), (0, String::new()));
        assert_has(&lost(&world), "deleted 20 records");
    }
}

/// Returns a sink that has delivered 5 of 25 expired records, on a volume of which 1 of 10 GiB is used.
async fn with_awaited_sink() -> World {
    let world = with_sink().await;
    world.fleet.proxy().disk.lock().unwrap().used = Some(1 << 30);
    world.fleet.publish("orders", 0, 25, None);
    world.fleet.commit("g", "orders", 0, 5);
    pass(&world, 0).await;
    // After a jump of the clock, a check can still see the broker's earlier time.
    pass(&world, 70).await;
    pass(&world, 70).await;
    assert_eq!((records(&world), lost(&world)), (20, String::new()));
    assert_has(
        &held(&world),
        "WaitingForSink expired records of topic orders are kept until sink s of RivvenConnect default/p",
    );
    world
}

#[tokio::test(start_paused = true)]
async fn retention_follows_a_lagging_sink_while_the_volume_has_room() {
    let mut world = with_awaited_sink().await;
    assert_idle(&mut world).await;
    for (delivered, left) in [(15, 10), (25, 0)] {
        world.fleet.commit("g", "orders", 0, delivered);
        pass(&world, 0).await;
        assert_eq!((records(&world), lost(&world)), (left, String::new()));
    }
    assert_eq!(held(&world), "");
}

#[tokio::test(start_paused = true)]
async fn retention_stops_waiting_for_a_sink_without_room_or_once_it_is_disabled() {
    let ends: [fn(&World); 4] = [
        |world| world.fleet.proxy().disk.lock().unwrap().used = Some(9 << 30),
        |world| world.fleet.proxy().disk.lock().unwrap().used = None,
        |world| {
            change(
                world,
                &json!({ "storage": { "autoExpand": { "atPercent": 50, "max": "10Gi" } } }),
            );
            world.fleet.proxy().disk.lock().unwrap().used = Some(6 << 30);
        },
        |world| {
            world.edit(CONNECTS, "p", |it| {
                it["spec"]["sinks"][0]["enabled"] = json!(false);
            });
        },
    ];
    for end in ends {
        let world = with_awaited_sink().await;
        end(&world);
        pass(&world, 0).await;
        pass(&world, 0).await;
        assert_eq!((records(&world), held(&world)), (0, String::new()));
        assert_has(&lost(&world), "deleted 20 records");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_would_share_a_group_and_a_topic_is_refused_and_the_other_keeps_running() {
    let world = start(World::new(1)).await;
    let apply = async |name: &str, spec: Value| {
        let mut object = connect(&spec);
        object["metadata"]["name"] = json!(name);
        world.apply(object);
        pass(&world, 0).await;
    };
    let shown = |name| world.status(CONNECTS, name).to_string();
    let both = json!({ "sinks": [sink("a", "g", "orders"), sink("b", "g", "ord*")] });
    apply("p", both).await;
    assert_has(
        &shown("p"),
        "sink a also reads topic orders as consumer group g",
    );
    assert_eq!(world.status(CONNECTS, "p")["running"], "1/2");

    // The edited sink is refused, although it comes first.
    let second = sink("b", "g", "ord*");
    apply("p", json!({ "sinks": [sink("a", "g", "other"), second] })).await;
    assert_eq!(world.status(CONNECTS, "p")["reason"], "AsWanted");
    let before = pods(&world);
    apply("p", json!({ "sinks": [sink("a", "g", "orders"), second] })).await;
    assert_has(&shown("p"), "sink b also reads topic orders");
    apply("p", json!({ "sinks": [sink("a", "g", "other"), second] })).await;

    apply("q", json!({ "sinks": [sink("c", "g", "*ers")] })).await;
    assert_has(
        &shown("q"),
        "sink b of RivvenConnect default/p also reads topic orders",
    );
    assert_eq!(pods(&world), before);
    assert_eq!(
        reported(&world, (CONNECTS, "p"), "ConsumerGroupsDistinct"),
        ""
    );

    // A sink that is stopped gives up its group.
    world.change("RivvenConnect", "p", &json!({ "replicas": 0 }));
    pass(&world, 0).await;
    assert_eq!(world.status(CONNECTS, "q")["running"], "1/1");
}

#[tokio::test(start_paused = true)]
async fn running_sinks_that_come_to_share_a_topic_are_reported_and_keep_running() {
    let world = start(World::new(1)).await;
    let shared = |name| reported(&world, (CONNECTS, name), "ConsumerGroupsDistinct");
    let sinks = [sink("a", "g", "events.*"), sink("b", "g", "*.eu")];
    world.apply(connect(&json!({ "sinks": sinks })));
    let mut other = connect(&json!({ "sinks": [sink("c", "g", "*.us")] }));
    other["metadata"]["name"] = json!("q");
    world.apply(other);
    pass(&world, 0).await;
    let before = pods(&world);
    world.fleet.create("events.eu", 1);
    world.fleet.create("events.us", 1);
    pass(&world, 0).await;
    assert_has(
        &shared("p"),
        "sink a and sink b both read topic events.eu as consumer group g",
    );
    assert_has(
        &shared("p"),
        "sink a and sink c of RivvenConnect default/q both read topic events.us",
    );
    assert_has(
        &shared("q"),
        "sink c and sink a of RivvenConnect default/p both read topic events.us",
    );
    assert_eq!(
        ["p", "q"].map(|name| world.phase(CONNECTS, name)),
        ["Ready"; 2]
    );
    assert_eq!(pods(&world), before);

    world.change("RivvenConnect", "p", &json!({ "replicas": 0 }));
    pass(&world, 0).await;
    assert_eq!(["p", "q"].map(shared), ["", ""]);
}

#[tokio::test(start_paused = true)]
async fn usage_from_the_proxy_never_ends_the_wait_for_a_backup() {
    let world = with_failing_backup(World::new(1)).await;
    world.fleet.proxy().disk.lock().unwrap().used = Some(10 << 30);
    pass(&world, 0).await;
    pass(&world, 0).await;
    assert_has(
        &reported(&world, (CLUSTERS, "x"), "VolumesFilling"),
        "100 % full",
    );
    assert_has(&held(&world), "WaitingForBackup");
    assert_has(
        &reported(&world, (CLUSTERS, "x"), "Ready"),
        "or fix the backup",
    );
    assert_eq!(records(&world), 15);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lagging_sink_causes_a_warning_and_lost_records_are_reported_until_confirmed() {
        let mut world = with_sink().await;
        world.fleet.publish("orders", 0, 25, None);
        world.fleet.commit("g", "orders", 0, 5);
        pass(&world, 20).await;
        assert_eq!(behind(&world), "");
        pass(&world, 15).await;
        assert_has(
            &behind(&world),
            "sink s has not delivered records of topic orders that expire from",
        );
        assert_eq!(
            (lost(&world), world.warnings("SinkBehindRetention")),
            (String::new(), 1)
        );
        assert_idle(&mut world).await;

        pass(&world, 30).await;
        assert_eq!((records(&world), behind(&world)), (0, String::new()));
        assert_has(
            &lost(&world),
            "deleted 20 records of topic orders that sink s had not delivered",
        );
        // After a restart, five deleted records are visible again, and the operator deletes them again.
        world.sim.restart_containers("default", "rivven-x-0");
        world.fleet.publish("orders", 0, 3, None);
        pass(&world, 0).await;
        pass(&world, 70).await;
        assert_has(&lost(&world), "deleted 23 records");

        // The sink recovers, and the user replaces the object.
        world.fleet.commit("g", "orders", 0, 28);
        replace(
            &world,
            &connect(&json!({ "sinks": [sink("s", "g", "orders")] })),
        )
        .await;
        pass(&world, 0).await;
        assert_idle(&mut world).await;
        assert_has(&lost(&world), "deleted 23 records");
        let status = world.status(CONNECTS, "p");
        assert_phase(&status, "Ready", "UndeliveredRecordsDeleted");
        let metrics = world.scrape();
        assert_has(&metrics, r#"type="RecordsDelivered",status="False""#);

        world.confirm(CONNECTS, "p", "UndeliveredRecordsDeleted");
        pass(&world, 70).await;
        assert_eq!(lost(&world), "");
        assert_eq!(world.status(CONNECTS, "p")["reason"], "AsWanted");
    }

    #[tokio::test(start_paused = true)]
    async fn records_lost_by_a_stopped_sink_are_counted_once_despite_a_failed_write_or_crash() {
        for (fault, refusal) in [(CallFault::CutBefore, 409), (CallFault::CutAfter, 403)] {
            let mut world = with_sink().await;
            let mut disabled = sink("s", "g", "ord*");
            disabled["enabled"] = json!(fault == CallFault::CutBefore);
            world.apply(connect(&json!({ "replicas": 0, "sinks": [disabled] })));
            world.fleet.publish("orders", 0, 25, None);
            world.stop();
            let annotation = Matcher {
                verb: Some(Verb::Patch),
                subresource: Some(String::new()),
                ..Matcher::plural("rivvenconnects")
            };
            let session = world.start(|session| session.on(annotation, 1, Fault::Answer(refusal)));
            let next = world.fleet.writes().len() as u64 + 1;
            world.fleet.on_call(&session, next, fault);
            pass(&world, 70).await;
            pass(&world, 0).await;
            assert_has(
                &world.fleet.writes()[usize::try_from(next).unwrap() - 1],
                "empty orders",
            );
            assert_eq!(records(&world), 0);
            assert_has(&lost(&world), "deleted 25 records");
            assert_has(
                &world.log().writes().lines().join("\n"),
                &format!("default/p {refusal}"),
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn records_skipped_by_starting_at_latest_and_rebuild_gaps_do_not_count_as_lost() {
        let world = start(World::new(1)).await;
        world.fleet.publish("orders", 0, 25, None);
        pass(&world, 40).await;
        let mut never_started = sink("t", "h", "orders");
        never_started["enabled"] = json!(false);
        world.apply(connect(
            &json!({ "sinks": [sink("s", "g", "orders"), never_started] }),
        ));
        pass(&world, 0).await;
        world.fleet.skip("orders", 0, GAP);
        world.fleet.publish("orders", 0, 3, None);
        pass(&world, 0).await;
        assert_eq!(behind(&world), "");
        pass(&world, 22).await;
        assert_eq!(
            (records(&world), lost(&world), behind(&world)),
            (3, String::new(), String::new())
        );
        pass(&world, 45).await;
        assert_has(
            &lost(&world),
            "deleted 3 records of topic orders that sink s had not delivered. ",
        );
    }

    #[tokio::test(start_paused = true)]
    async fn retention_waits_for_a_continuous_backup_until_it_has_caught_up() {
        let mut world = with_failing_backup(World::new(1)).await;
        assert_idle(&mut world).await;
        assert_eq!(records(&world), 15);

        // An idle continuous backup reports an old `recoverableUntil`, but it is not behind.
        let until = &world.status(BACKUPS, "b")["recoverableUntil"];
        world.fleet.report(
            "follower",
            json!({ "recoverableUntil": until, "behindSeconds": 1 }),
        );
        pass(&world, 0).await;
        assert_eq!((records(&world), held(&world)), (0, String::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn retention_does_not_wait_for_a_suspended_backup() {
        let world = with_failing_backup(World::new(1)).await;
        world.edit(BACKUPS, "b", |backup| {
            backup["spec"]["suspend"] = json!(true);
        });
        pass(&world, 0).await;
        assert_eq!((records(&world), held(&world)), (0, String::new()));
    }
}
