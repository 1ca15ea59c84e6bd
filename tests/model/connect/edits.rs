//! Edits of a running connect: a refusal keeps what runs, a stop needs no valid spec, and what the connect
//! leaves behind is in its status.

use std::time::Duration;

use rivven_sim::{Behaviour, Fault, Matcher, Verb};
use serde_json::{Value, json};

use crate::one_broker::{restart_operator, running};
use crate::support::connects::{CONNECTS, active_twice};
use crate::support::{
    TOPICS, World, assert_message, assert_phase, assert_reason, connect, over, released, text,
    topic_of_x,
};

const CONFIG: &str = "rivven-connect-p-config";
const ALL: &str = "source/db,source/hook,sink/out";
const LOGIN: [(&str, &str); 5] = [
    ("host", "pg"),
    ("database", "shop"),
    ("user", "app"),
    ("password", "hunter\"$\\\n é€😀"),
    ("tls.ca_path", "/ca"),
];

fn pipeline() -> Value {
    json!({
        "image": "bundled",
        "sources": [
            { "name": "db", "connector": "postgres-cdc", "topic": "cdc.all", "configSecretRef": "login" },
            { "name": "hook", "connector": "webhook", "topic": "hooks", "configSecretRef": "hook" },
        ],
        "sinks": [{ "name": "out", "connector": "stdout", "topics": ["cdc.*"], "consumerGroup": "g", "startOffset": "latest" }],
    })
}

/// Returns the pipeline with other fields in one source.
fn with_source(index: usize, fields: &Value) -> Value {
    let mut spec = pipeline();
    spec["sources"][index] = over(spec["sources"][index].take(), fields);
    spec
}

/// Returns the pipeline with other fields in its sink.
fn with_sink(fields: &Value) -> Value {
    let mut spec = pipeline();
    spec["sinks"][0] = over(spec["sinks"][0].take(), fields);
    spec
}

async fn add_cluster_y(world: &World) {
    let mut target = released();
    target["metadata"]["name"] = json!("y");
    world.apply_and_settle(target).await;
}

async fn start() -> World {
    let world = running().await;
    world.secret("login", &LOGIN);
    world.secret("hook", &[("token", "open-sesame")]);
    world.apply_and_settle(connect(&pipeline())).await;
    assert_reason(&status(&world), "AsWanted");
    world
}

async fn edit(world: &World, spec: &Value) -> Value {
    world.edit(CONNECTS, "p", |it| {
        it["spec"] = connect(spec)["spec"].take();
        it["metadata"]["generation"] = json!(it["metadata"]["generation"].as_i64().unwrap() + 1);
    });
    after(world, 0).await
}

async fn after(world: &World, seconds: u64) -> Value {
    world.pass(seconds).await;
    world.settle().await.unwrap();
    status(world)
}

fn status(world: &World) -> Value {
    world.status(CONNECTS, "p")
}

fn workers(world: &World) -> Vec<Value> {
    let mut pods = world.sim.select("pods", |it| {
        it["metadata"]["annotations"]["rivven.io/connectors"].is_string()
    });
    pods.sort_by_key(|it| text(&it["metadata"]["labels"]["rivven.io/worker"]));
    pods
}

/// The connectors of each worker's pod.
fn runs(world: &World) -> Vec<String> {
    workers(world)
        .iter()
        .map(|it| text(&it["metadata"]["annotations"]["rivven.io/connectors"]))
        .collect()
}

fn files(world: &World) -> String {
    let mut data = world.get("configmaps", CONFIG)["data"].take();
    data["accepted.json"].take();
    data.to_string()
}

fn is_validation(pod: &Value) -> bool {
    pod["spec"]["containers"][0]["args"][2] == "validate"
}

async fn confirm(world: &World) -> Value {
    let pending = &status(world)["confirmations"][0];
    world.annotate(
        CONNECTS,
        "p",
        &text(&pending["annotation"]),
        pending["id"].as_str(),
    );
    after(world, 0).await
}

#[tokio::test(start_paused = true)]
async fn a_refused_source_keeps_its_settings_and_its_deleted_secret() {
    let mut world = start().await;
    let before = workers(&world);
    world.delete("secrets", "login");
    let wrong = with_source(0, &json!({ "configSecretRef": "lgoin" }));
    edit(&world, &wrong).await;
    restart_operator(&mut world).await;
    let status = after(&world, 5).await;
    assert_phase(&status, "Degraded", "ConnectorRefused");
    assert_message(&status["connectors"][0], "lgoin does not exist (it keeps");
    assert_eq!(
        (&status["running"], workers(&world)),
        (&json!("3/3"), before)
    );
    assert!(
        !world
            .get("configmaps", CONFIG)
            .to_string()
            .contains("hunter")
    );
    let writes = world.log().writes().0.len();
    world.pass(40).await;
    assert_eq!(world.log().writes().0.len(), writes);

    for replicas in [0, 3, 1] {
        edit(
            &world,
            &over(wrong.clone(), &json!({ "replicas": replicas })),
        )
        .await;
        assert_eq!(workers(&world).len(), replicas);
    }
    assert_eq!(
        (runs(&world), active_twice(&world.sim, 0)),
        (vec![ALL.to_owned()], None)
    );
    world.secret("lgoin", &LOGIN);
    assert_phase(&after(&world, 35).await, "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn the_worker_validates_a_change_before_any_worker_stops() {
    let world = start().await;
    world.behave(|pod| {
        let is_invalid = ["often", "_raw"]
            .iter()
            .any(|it| pod["spec"].to_string().contains(it));
        let errors = json!({ "sources": { "db": "invalid setting for shop" } });
        (is_validation(pod) && is_invalid).then(|| Behaviour::EndsWith(0, errors.to_string()))
    });
    let before = workers(&world);
    let status = edit(
        &world,
        &with_source(0, &json!({ "config": { "verify": "often" } })),
    )
    .await;
    assert_message(&status, "source/db: invalid setting for [redacted]");

    // A drained node takes the result with it.
    let pod = world.sim.select("pods", is_validation).remove(0);
    world.delete("pods", &text(&pod["metadata"]["name"]));
    assert_reason(&after(&world, 45).await, "ConnectorRefused");

    world.secret(
        "login",
        &[("_raw", "{}")]
            .into_iter()
            .chain(LOGIN)
            .collect::<Vec<_>>(),
    );
    world.pass(35).await;
    assert_reason(&edit(&world, &pipeline()).await, "ConnectorRefused");
    assert_eq!(workers(&world), before);

    world.secret("other", &LOGIN);
    let status = edit(
        &world,
        &with_source(0, &json!({ "configSecretRef": "other" })),
    )
    .await;
    assert_phase(&status, "Ready", "AsWanted");
    assert!(world.list("jobs.batch").is_empty() && files(&world).contains("other"));
}

#[tokio::test(start_paused = true)]
async fn a_slot_is_reported_while_no_source_reads_it() {
    let world = start().await;
    let mut second = connect(&json!({ "sources": [pipeline()["sources"][0]] }));
    second["metadata"]["name"] = json!("a");
    world.apply_and_settle(second).await;
    assert_message(
        &world.status(CONNECTS, "a"),
        "RivvenConnect p uses the same slot",
    );
    world.delete(CONNECTS, "a");
    assert_reason(
        &edit(&world, &with_source(0, &json!({ "name": "renamed" }))).await,
        "AsWanted",
    );
    assert_eq!(world.warnings("ReplicationSlotKept"), 0);

    for stopped in [
        with_source(0, &json!({ "enabled": false })),
        over(pipeline(), &json!({ "replicas": 0 })),
    ] {
        edit(&world, &stopped).await;
        assert_phase(&after(&world, 35).await, "Ready", "ReplicationSlotKept");
        assert_reason(&confirm(&world).await, "AsWanted");
        assert_reason(&edit(&world, &pipeline()).await, "AsWanted");
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_waits_for_the_sinks_or_for_a_person() {
    for is_confirmed in [false, true] {
        let world = start().await;
        world.fleet.publish("cdc.all", 0, 5, None);
        add_cluster_y(&world).await;
        let mut moved = over(pipeline(), &json!({ "clusterRef": { "name": "y" } }));
        moved["settings"] = json!({ "topic": { "autoCreate": false } });
        assert_message(&edit(&world, &moved).await, "the move waits for source/db");
        assert_eq!(runs(&world), [ALL]);

        moved["settings"] = json!({});
        assert_phase(&edit(&world, &moved).await, "Upgrading", "SinksDraining");
        assert_eq!(runs(&world), ["sink/out"]);
        world.fleet.create("cdc.late", 1);
        world.fleet.publish("cdc.late", 0, 1, None);
        world.fleet.commit("g", "cdc.all", 0, 5);
        assert_message(
            &after(&world, 12).await,
            "undelivered records in topic cdc.late",
        );
        assert!(!files(&world).contains("rivven-y."));
        if is_confirmed {
            confirm(&world).await;
        } else {
            world.fleet.commit("g", "cdc.late", 0, 1);
        }
        assert_phase(&after(&world, 12).await, "Ready", "AsWanted");
        assert!(files(&world).contains("rivven-y.") && runs(&world) == [ALL]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_sink_drains_under_its_accepted_name() {
    let world = start().await;
    world.fleet.publish("cdc.all", 0, 5, None);
    add_cluster_y(&world).await;
    let mut moved = with_sink(&json!({ "name": "renamed" }));
    moved["clusterRef"] = json!({ "name": "y" });
    assert_phase(&edit(&world, &moved).await, "Upgrading", "SinksDraining");
    assert_eq!(runs(&world), ["sink/out"]);

    world.fleet.commit("g", "cdc.all", 0, 5);
    assert_phase(&after(&world, 12).await, "Ready", "AsWanted");
    assert_eq!(runs(&world), ["source/db,source/hook,sink/renamed"]);
}

#[tokio::test(start_paused = true)]
async fn a_move_waits_for_a_group_whose_sink_has_stopped() {
    let world = start().await;
    world.fleet.publish("cdc.all", 0, 5, None);
    add_cluster_y(&world).await;
    let refused = with_sink(&json!({ "name": "renamed", "configSecretRef": "typo" }));
    edit(&world, &refused).await;
    let mut moved = with_sink(&json!({ "name": "renamed" }));
    moved["clusterRef"] = json!({ "name": "y" });
    assert_message(
        &edit(&world, &moved).await,
        "sink renamed does not run there",
    );
    assert_phase(&confirm(&world).await, "Ready", "AsWanted");
}

/// Creates a topic with five records, which are older than the next edit and newer than the last.
fn fill(world: &World, topic: &str) {
    world.sim.advance(Duration::from_secs(2));
    world.fleet.create(topic, 1);
    world.fleet.publish(topic, 0, 5, None);
    world.sim.advance(Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_new_group_with_latest_gets_no_old_records() {
    let mut world = start().await;
    fill(&world, "cdc.old");
    edit(&world, &with_sink(&json!({ "consumerGroup": "new" }))).await;
    assert_eq!(world.fleet.flushed_offsets("new", "cdc.old"), [5]);
    let created = text(&world.get(CONNECTS, "p")["metadata"]["creationTimestamp"]);
    assert!(files(&world).contains("new_topics_since") && !files(&world).contains(&created));

    let before = workers(&world);
    restart_operator(&mut world).await;
    assert_eq!(workers(&world), before);
}

#[tokio::test(start_paused = true)]
async fn without_stored_times_a_pattern_counts_from_the_creation_of_its_connect() {
    let mut world = start().await;
    let before = (workers(&world), files(&world));
    world.stop();
    world.edit("configmaps", CONFIG, |it| {
        let file = &mut it["data"]["accepted.json"];
        let mut record: Value = serde_json::from_str(&text(file)).unwrap();
        record
            .as_object_mut()
            .unwrap()
            .remove("patternsSince")
            .unwrap();
        *file = json!(record.to_string());
    });
    restart_operator(&mut world).await;
    assert_eq!((workers(&world), files(&world)), before);
}

#[tokio::test(start_paused = true)]
async fn a_wider_pattern_skips_the_old_records_only_of_the_topics_that_it_adds() {
    for replicas in [1, 0] {
        let world = start().await;
        fill(&world, "cdc.unread");
        fill(&world, "clicks");
        let wider = with_sink(&json!({ "topics": ["c*"] }));
        edit(
            &world,
            &over(wider.clone(), &json!({ "replicas": replicas })),
        )
        .await;
        edit(&world, &wider).await;
        let offsets = ["cdc.unread", "clicks"].map(|it| world.fleet.flushed_offsets("g", it));
        assert_eq!(offsets, [[0], [5]], "{replicas} replicas");
    }
}

/// Restarts the operator, whose reads of these Secrets then fail.
async fn fail_reads(world: &mut World, secrets: &[&str], code: u16) {
    world.stop();
    world.start(|session| {
        for name in secrets {
            let reads = Matcher {
                name: Some((*name).to_owned()),
                ..Matcher::plural("secrets")
            };
            (1..=500).for_each(|nth| session.on(reads.clone(), nth, Fault::Answer(code)));
        }
    });
    world.pass(5).await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_secret_changes_no_worker_and_holds_back_no_stop() {
    let all = ["login", "hook", "rivven-connect-p"];
    let stopped = json!({ "replicas": 0 });
    let no_sink = json!({ "sinks": [] });
    for (secrets, code, reason, stop, remaining) in [
        (&all[..], 403, "Unreadable", &stopped, ""),
        (&all[..], 500, "AsWanted", &stopped, ""),
        (
            &all[..2],
            403,
            "ConnectorRefused",
            &no_sink,
            "source/db,source/hook",
        ),
    ] {
        let mut world = start().await;
        let before = (workers(&world), world.get("configmaps", CONFIG));
        fail_reads(&mut world, secrets, code).await;
        assert_reason(&status(&world), reason);
        assert_eq!((workers(&world), world.get("configmaps", CONFIG)), before);

        world.change("RivvenConnect", "p", stop);
        world.pass(40).await;
        assert_eq!(runs(&world).concat(), remaining, "{:#}", status(&world));
        assert_message(&status(&world), "cannot read Secret default/");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_connector_stops_once_a_failed_read_counts() {
    let mut world = start().await;
    fail_reads(&mut world, &["login"], 500).await;
    world.change("RivvenConnect", "p", &json!({ "sinks": [] }));
    world.pass(50).await;
    assert_eq!(runs(&world), [ALL]);
    world.pass(110).await;
    assert_eq!(
        runs(&world),
        ["source/db,source/hook"],
        "{:#}",
        status(&world)
    );
}

#[tokio::test(start_paused = true)]
async fn during_a_failed_read_an_added_table_stops_its_source_only_if_it_has_a_mask() {
    for (added, stops) in [
        (json!({ "table": "users" }), false),
        (
            json!({ "table": "users", "columnMasks": { "email": "*" } }),
            true,
        ),
    ] {
        let mut world = start().await;
        let orders = json!({ "table": "orders" });
        edit(&world, &with_source(0, &json!({ "tables": [orders] }))).await;
        assert_eq!(runs(&world), [ALL]);
        fail_reads(&mut world, &["login"], 500).await;
        world.change(
            "RivvenConnect",
            "p",
            &with_source(0, &json!({ "tables": [orders, added] })),
        );
        for seconds in [45, 120] {
            world.pass(seconds).await;
            assert_eq!(
                runs(&world).concat().contains("source/db"),
                !stops,
                "{:#}",
                status(&world)
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_missed_an_accepted_mask_stops_while_it_cannot_get_it() {
    let mut world = start().await;
    world.stop();
    let updates = Matcher {
        verb: Some(Verb::Update),
        ..Matcher::plural("deployments")
    };
    world.start(|it| (1..=50).for_each(|nth| it.on(updates.clone(), nth, Fault::Answer(500))));
    let masked = json!({ "tables": [{ "table": "users", "columnMasks": { "email": "*" } }] });
    world.change("RivvenConnect", "p", &with_source(0, &masked));
    world.pass(20).await;
    assert!(files(&world).contains("email") && runs(&world) == [ALL]);

    fail_reads(&mut world, &["rivven-connect-p"], 403).await;
    world.pass(35).await;
    assert!(workers(&world).is_empty(), "{:#}", status(&world));
}

#[tokio::test(start_paused = true)]
async fn a_pattern_that_matches_the_dead_letters_of_another_sink_gets_advice() {
    let world = start().await;
    let rejecting = json!({ "name": "strict", "connector": "stdout", "topics": ["hooks"], "consumerGroup": "strict", "deadLetterTopic": "cdc.dead" });
    for (topics, is_advised) in [
        (json!(["cdc.*"]), true),
        (json!(["cdc.*", "cdc.dead"]), false),
    ] {
        let mut spec = with_sink(&json!({ "topics": topics }));
        spec["sinks"] = json!([spec["sinks"][0], rejecting]);
        let status = edit(&world, &spec).await;
        assert_phase(&status, "Ready", "AsWanted");
        let advice = "sink out also delivers the dead letters of sink strict";
        assert_eq!(
            text(&status["message"]).contains(advice),
            is_advised,
            "{status:#}"
        );
        // An alert follows this condition.
        assert!(!status.to_string().contains("ConnectorsHealthy"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rivven_topic_adopts_only_a_topic_that_was_just_created_for_a_connect() {
    let world = running().await;
    world.fleet.create("foreign", 1);
    let source = |name| json!({ "name": name, "connector": "datagen", "topic": name, "topicConfig": { "partitions": 2 } });
    let sources = ["together", "soon", "late", "foreign"].map(source);
    world.apply(connect(&json!({ "sources": sources })));
    world.pass(1).await;
    for (name, minutes, partitions, reason) in [
        ("together", 0, 1, "AsWanted"),
        ("foreign", 0, 3, "TopicExists"),
        ("soon", 0, 3, "AsWanted"),
        ("late", 6, 3, "TopicExists"),
    ] {
        world.sim.advance(Duration::from_mins(minutes));
        world
            .apply_and_settle(topic_of_x(name, &json!({ "partitions": partitions })))
            .await;
        assert_reason(&world.status(TOPICS, name), reason);
    }
    assert_eq!(world.fleet.topics()["soon"].partitions, 3);
}

#[cfg(feature = "long")]
mod long {
    use super::*;
    use crate::support::{change, condition};

    #[tokio::test(start_paused = true)]
    async fn a_mask_does_not_wait_for_a_job_that_cannot_run() {
        let world = start().await;
        world.behave(|pod| is_validation(pod).then(|| Behaviour::Unschedulable("no room".into())));
        let masked = json!({ "tables": [{ "table": "users", "columnMasks": { "email": "*" } }] });
        assert_phase(
            &edit(&world, &with_source(0, &masked)).await,
            "Upgrading",
            "CheckingPod",
        );
        world.sim.advance(Duration::from_mins(3));
        assert_message(&after(&world, 12).await, "no room");
        assert_eq!(runs(&world), ["source/hook,sink/out"]);
    }

    #[tokio::test(start_paused = true)]
    async fn some_edits_stop_a_connector_although_they_are_refused() {
        let world = start().await;
        world.secret("rotated", &[("token", "new-sesame")]);
        let no_cluster = json!({ "clusterRef": { "name": "typo" } });
        let no_certificate = json!({ "tls": { "enabled": true, "certSecretName": "typo" } });
        let (no_db, no_hook) = ("source/hook,sink/out", "source/db,sink/out");
        for (source, fields, rest, remaining) in [
            (
                0,
                json!({ "topicRouting": "{", "config": { "masks": ["email"] } }),
                &json!({}),
                no_db,
            ),
            (
                0,
                json!({ "tables": [{ "table": "users", "columns": ["id"] }] }),
                &no_cluster,
                no_db,
            ),
            (0, json!({ "enabled": false }), &no_certificate, no_db),
            (
                1,
                json!({ "configSecretRef": "rotated", "config": { "port": 1 } }),
                &json!({}),
                no_hook,
            ),
            (1, json!({ "configSecretRef": "typo" }), &json!({}), ALL),
        ] {
            let status = edit(&world, &over(with_source(source, &fields), rest)).await;
            assert_eq!(runs(&world), [remaining], "{fields} {status:#}");
            assert_phase(&edit(&world, &pipeline()).await, "Ready", "AsWanted");
        }
        world.delete("secrets", "hook");
        let wrong = over(pipeline(), &no_cluster);
        edit(&world, &wrong).await;
        assert_reason(&after(&world, 35).await, "ClusterNotFound");
        assert_eq!(runs(&world), [no_hook]);

        change(&world, &json!({ "stopped": true }));
        world.settle().await.unwrap();
        let status = edit(&world, &over(wrong, &json!({ "replicas": 0 }))).await;
        assert!(workers(&world).is_empty());
        assert_eq!(status["connectors"][0]["state"], "Stopped");
        assert_message(&condition(&status, "SlotsInUse"), "rivven_slot");
    }

    #[tokio::test(start_paused = true)]
    async fn neither_a_new_topic_nor_an_upgrade_changes_a_worker() {
        let mut world = start().await;
        let before = workers(&world);
        world.stop();
        world.fleet.create("cdc.new", 1);
        // An earlier release could put all connectors on one of two workers.
        world.change("RivvenConnect", "p", &json!({ "replicas": 2 }));
        world.edit("configmaps", CONFIG, |it| {
            it["data"].as_object_mut().unwrap().remove("accepted.json");
        });
        restart_operator(&mut world).await;
        assert_reason(&after(&world, 5).await, "AsWanted");
        assert_eq!(workers(&world), before);
        assert!(files(&world).contains("new_topics_since"));

        edit(
            &world,
            &over(
                with_source(1, &json!({ "topic": "other" })),
                &json!({ "replicas": 2 }),
            ),
        )
        .await;
        assert_eq!(runs(&world), ["source/db,source/hook", "sink/out"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_status_says_what_flows_and_which_settings_have_no_effect() {
        let world = start().await;
        change(
            &world,
            &json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
        );
        let sink = |name| {
            let report = json!({ "name": name, "status": "running", "errors_count": 0, "events_processed": 1, "lag": 4, "dead_letters": 2 });
            world.fleet.report(&format!("sink/{name}"), report);
            json!({ "name": name, "connector": "stdout", "topics": ["cdc.*"], "consumerGroup": name, "deadLetterTopic": format!("cdc.dead-{name}") })
        };
        let mut spec = with_source(0, &json!({ "topicConfig": { "partitions": 6 } }));
        let future = json!({ "startOffset": "timestamp", "startTime": "2999-01-01T00:00:00Z" });
        spec["sinks"] = json!([sink("a"), over(sink("b"), &future)]);
        edit(&world, &spec).await;
        let status = after(&world, 35).await;
        let figures = json!([
            status["recordsPerSecond"],
            status["lag"],
            status["connectors"][2]["deadLetters"]
        ]);
        assert_eq!(figures, json!([0, 8, 2]));
        for (kind, part) in [
            (
                "TopicConfigApplied",
                "partitions is 6, but topic cdc.all has 1",
            ),
            ("TopicsExpire", "topic hooks has no RivvenTopic"),
            ("ConnectorsHealthy", "read each other's dead letters"),
            ("ConnectorsHealthy", "sink b: startTime is in the future"),
        ] {
            assert_message(&condition(&status, kind), part);
        }
        spec["settings"] = json!({ "health": { "enabled": false } });
        assert_message(&edit(&world, &spec).await, "not checked");
    }
}
