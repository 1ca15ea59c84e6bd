//! The offsets at which sinks start, and what the status reports about `rivven-worker`'s connectors.

use serde_json::{Value, json};

use crate::support::connects::CONNECTS;
use crate::support::{CLUSTERS, TOPICS, World, connect, one_of_each, topic_of_x};

/// For this worker, the operator matches patterns and commits the offsets in new topics.
const RELEASED: &str = "ghcr.io/hupe1980/rivven-connect:0.0.22";
const CHECKPOINT: &str = "rivven-connect-state.db.1";
/// 2001-09-09T01:46:40Z
const LONG_AGO: i64 = 1_000_000_000_000;

fn create_topic(world: &World, name: &str) {
    world.fleet.create(name, 2);
}

async fn apply(world: &World, spec: Value) {
    world.apply_and_settle(connect(&spec)).await;
}

fn sink(start: &str, topic: &str) -> Value {
    json!({ "name": start, "connector": "stdout", "topics": [topic], "consumerGroup": start, "startOffset": start })
}

fn postgres(slot: &str) -> Value {
    let config =
        json!({ "host": "h", "database": "d", "user": "u", "password": "p", "slot_name": slot });
    let source =
        json!({ "name": "db", "connector": "postgres-cdc", "topic": "t", "config": config });
    json!({ "image": "mirror.example/rivven-worker", "sources": [source] })
}

#[tokio::test(start_paused = true)]
async fn start_offsets_are_committed_once_in_every_partition() {
    let world = one_of_each().await;
    create_topic(&world, "events");
    let now = world.sim.now();
    world
        .fleet
        .publish("events", 0, 3, Some(now.timestamp_millis() - 1));
    world
        .fleet
        .publish("events", 1, 2, Some(now.timestamp_millis() - 1));
    world.fleet.publish("events", 0, 4, None);
    let starts = ["earliest", "latest", "timestamp"];
    let mut sinks = starts.map(|start| sink(start, "events"));
    sinks[2]["startTime"] = json!(now.to_rfc3339());
    let offsets = || starts.map(|group| world.fleet.flushed_offsets(group, "events"));
    apply(&world, json!({ "sinks": sinks })).await;
    assert_eq!(offsets(), [[0, 0], [7, 2], [3, 2]]);

    world.fleet.publish("events", 1, 5, None);
    sinks[0]["startOffset"] = json!("latest");
    apply(&world, json!({ "sinks": sinks, "replicas": 3 })).await;
    assert_eq!(world.phase(CONNECTS, "p"), "Ready");
    assert_eq!(offsets(), [[0, 0], [7, 2], [3, 2]]);
}

#[tokio::test(start_paused = true)]
async fn a_source_learns_of_the_sinks_that_build_tables_from_its_topics() {
    let world = crate::one_broker::running().await;
    let sink = |name: &str, connector: &str, topic: &str, config: Value| json!({ "name": name, "connector": connector, "topics": [topic], "consumerGroup": name, "config": config });
    let search = |name, topic, index: &str| {
        let config = json!({ "urls": ["https://search.example"], "index": index });
        sink(name, "elasticsearch", topic, config)
    };
    let mut spec = postgres("first");
    spec["image"] = json!("bundled");
    let mut sinks = vec![
        search("rows", "t*", "shop"),
        search("other", "other.*", "shop"),
        search("daily", "t", "shop-{date}"),
        search("log", "t", "shop"),
        search("latest", "t", "shop"),
        sink(
            "lake",
            "s3",
            "t",
            json!({ "bucket": "b", "layout": "tables" }),
        ),
        sink("archive", "s3", "t", json!({ "bucket": "b" })),
    ];
    sinks[3]["config"]["document_id"] = json!("offset");
    sinks[4]["startOffset"] = json!("latest");
    spec["sinks"] = json!(sinks);
    apply(&world, spec).await;
    let is_config = |it: &Value| it["metadata"]["name"] == "rivven-connect-p-config";
    let config = world.sim.select("configmaps", is_config).remove(0);
    let mut files = config["data"].as_object().unwrap().iter();
    let (_, file) = files
        .find(|(name, _)| name.starts_with("worker-0"))
        .unwrap();
    let file: Value = serde_json::from_str(file.as_str().unwrap()).unwrap();
    assert_eq!(file["sinks"].as_object().unwrap().len(), sinks.len());
    let groups = json!({ "lake": ["t"], "rows": ["t*"] });
    assert_eq!(file["sources"]["db"]["copy_for_groups"], groups);
}

#[tokio::test(start_paused = true)]
async fn an_orphaned_replication_slot_causes_a_warning() {
    let world = one_of_each().await;
    let warnings = || world.warnings("ReplicationSlotKept");
    apply(&world, postgres("first")).await;
    assert_eq!(warnings(), 0);
    apply(&world, postgres("second")).await;
    assert_eq!(warnings(), 1);
    apply(&world, json!({ "sources": [] })).await;
    assert_eq!(warnings(), 2);
    apply(&world, postgres("third")).await;
    world.delete(CONNECTS, "p");
    world.settle().await.unwrap();
    assert_eq!(warnings(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_second_source_on_a_replication_slot_is_refused_and_the_first_keeps_running() {
    let (world, mut spec) = (one_of_each().await, postgres("shop"));
    apply(&world, spec.clone()).await;
    let (first, mut second) = (spec["sources"][0].clone(), spec["sources"][0].clone());
    second["name"] = json!("copy");
    for (slot, state) in [("shop", "Refused"), ("other", "Running")] {
        second["config"]["slot_name"] = json!(slot);
        spec["sources"] = json!([second, first]);
        apply(&world, spec.clone()).await;
        let connectors = &world.status(CONNECTS, "p")["connectors"];
        assert_eq!([0, 1].map(|n| &connectors[n]["state"]), [state, "Running"]);
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn packs_refuse_compaction_and_other_workers_until_a_person_confirms_their_end() {
        let (world, mut spec) = (one_of_each().await, postgres("shop"));
        let compacted = json!({ "config": { "cleanupPolicy": "compact" } });
        world
            .apply_and_settle(topic_of_x("t.first", &compacted))
            .await;
        spec["sources"][0]["topicRouting"] = json!("t.{table}");
        spec["sources"][0]["config"]["pack_changes"] = json!(true);
        spec["sinks"] = json!([sink("latest", "t")]);
        apply(&world, spec.clone()).await;
        world.apply(topic_of_x("t.later", &compacted));
        let mut other = connect(&json!({ "image": RELEASED, "sinks": [sink("earliest", "t")] }));
        other["metadata"]["name"] = json!("other");
        world.apply(other);
        let is_refused = async |expected: bool| {
            world.pass(400).await;
            assert_eq!(world.phase(TOPICS, "t.first"), "Ready");
            let sink = &world.status(CONNECTS, "other")["connectors"][0];
            for status in [sink, &world.status(TOPICS, "t.later")] {
                let command =
                    "annotate rivvencluster x -n default --overwrite rivven.io/confirm-loss=";
                assert_eq!(
                    status["message"].to_string().contains(command),
                    expected,
                    "{status}"
                );
            }
            assert_eq!(sink["state"] == "Running", !expected);
            assert_eq!(world.fleet.topics().contains_key("t.later"), !expected);
        };
        let confirm = || {
            let refusal = world.status(TOPICS, "t.later").to_string();
            world.confirm_id(CLUSTERS, "x", &refusal);
        };
        is_refused(true).await;
        // This is too early, so the record returns.
        confirm();
        for setting in [Some(true), Some(false), None] {
            let config = spec["sources"][0]["config"].as_object_mut().unwrap();
            config.remove("pack_changes");
            config.extend(setting.map(|it| ("pack_changes".to_owned(), json!(it))));
            apply(&world, spec.clone()).await;
            is_refused(true).await;
            let own = &world.status(CONNECTS, "p")["connectors"];
            assert_eq!([0, 1].map(|n| &own[n]["state"]), ["Running"; 2]);
        }
        world.delete(CONNECTS, "p");
        is_refused(true).await;
        confirm();
        is_refused(false).await;
    }

    #[tokio::test(start_paused = true)]
    async fn sink_starting_at_latest_gets_all_records_of_a_topic_that_matches_later() {
        let world = one_of_each().await;
        let mut sink = sink("latest", "*");
        sink["deadLetterTopic"] = json!("rejected");
        apply(&world, json!({ "image": "rivven-worker", "sinks": [sink] })).await;
        for topic in ["new", "rejected", CHECKPOINT] {
            create_topic(&world, topic);
            world.fleet.publish(topic, 1, 5, None);
        }
        world.pass(400).await;
        assert_eq!(world.fleet.flushed_offsets("latest", "new"), [0, 0]);
        for unread in ["rejected", CHECKPOINT] {
            assert!(world.fleet.flushed_offsets("latest", unread).is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn added_sink_starting_at_latest_gets_all_records_of_its_first_matching_topic() {
        let world = one_of_each().await;
        let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
        let spec =
            json!({ "image": RELEASED, "sources": [source], "sinks": [sink("latest", "new.*")] });
        apply(&world, spec).await;
        assert_eq!(
            world.status(CONNECTS, "p")["connectors"][1]["state"],
            "Refused"
        );
        create_topic(&world, "new.orders");
        world.fleet.publish("new.orders", 1, 5, None);
        world.pass(400).await;
        assert_eq!(world.fleet.flushed_offsets("latest", "new.orders"), [0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn checkpoints_of_sources_do_not_expire_by_age_alone() {
        let world = one_of_each().await;
        for topic in ["other", CHECKPOINT] {
            create_topic(&world, topic);
            world.fleet.publish(topic, 0, 1, Some(LONG_AGO));
        }
        world.pass(1500).await;
        assert!(world.fleet.read("other", 0).0.is_empty());
        assert_eq!(world.fleet.read(CHECKPOINT, 0).0, [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn status_shows_source_state_and_wal_and_is_not_written_for_an_idle_database() {
        let world = one_of_each().await;
        apply(&world, postgres("shop")).await;
        let after = async |state: &str, wal: u64| {
            let report = json!({ "name": "db", "status": state, "events_processed": 9, "errors_count": 1, "last_error": "no", "retained_wal_bytes": wal });
            world.fleet.report("source/db", report);
            world.pass(200).await;
            world.get(CONNECTS, "p")
        };
        let idle = after("running", 5000).await;
        assert_eq!(idle["status"]["phase"], "Ready");
        assert_eq!(idle["status"]["connectors"][0]["recordsPerSecond"], 0);
        assert_eq!(after("running", 90_000).await, idle);

        // The error count has not changed for minutes.
        let failed = after("failed", 100 << 20).await;
        let source = &failed["status"]["connectors"][0];
        assert_eq!(source["state"], "Failing");
        assert_eq!(source["replicationSlot"], "shop");
        assert_eq!(source["retainedWalBytes"], 64 << 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_missed_changes_is_reported_with_the_command_to_start_over() {
        let world = one_of_each().await;
        apply(&world, postgres("shop")).await;
        let report = json!({ "name": "db", "status": "unhealthy", "errors_count": 1, "last_error": "no", "changes_missing": "the slot is gone" });
        world.fleet.report("source/db", report);
        world.pass(200).await;
        let status = world.status(CONNECTS, "p");
        let source = &status["connectors"][0];
        assert_eq!(source["reason"], "ChangesMissing");
        let command = format!(
            "kubectl exec -n default {} -c rivven -- /rivven-worker -c /etc/rivven/connect.yaml start-over db",
            source["worker"].as_str().unwrap()
        );
        assert!(source["message"].as_str().unwrap().ends_with(&command));
        assert!(status["message"].to_string().contains("the slot is gone"));
    }

    #[tokio::test(start_paused = true)]
    async fn sink_starting_at_latest_gets_all_records_of_partitions_added_while_disabled() {
        let world = one_of_each().await;
        let mut sink = sink("latest", "*");
        for enabled in [true, false] {
            sink["enabled"] = json!(enabled);
            apply(&world, json!({ "sinks": [sink] })).await;
        }
        assert_eq!(world.fleet.flushed_offsets("latest", "t"), [0]);
        // Topic `t` gets a second partition.
        for topic in ["t", "new"] {
            create_topic(&world, topic);
            world.fleet.publish(topic, 1, 5, None);
        }
        world.pass(400).await;
        sink["enabled"] = json!(true);
        apply(&world, json!({ "sinks": [sink] })).await;
        for topic in ["t", "new"] {
            assert_eq!(world.fleet.flushed_offsets("latest", topic), [0, 0]);
        }
    }
}
