//! The rebuild of a lost volume, with several nodes and with an operator that is killed.

pub mod histories;
mod installation;
mod old_volumes;
mod statuses;

use rivven_sim::{Behaviour, Fault};
use serde_json::{Value, json};

use crate::continuous::{followed, missed};
use crate::level::cases;
use crate::one_broker::{lose_volume, message, prunes, reports};
use crate::restore::{restored, restores_end, written};
use crate::support::broker::{Topic, defaults};
use crate::support::{
    BACKUPS, CLAIMS, CLUSTERS, TOPICS, World, assert_message, backup, change, changed, condition,
    ready, status, text, topic, topic_of_x, until, until_reason,
};

pub const CLAIM: &str = "data-rivven-x-0";

pub fn rebuilds_succeed(world: &World) {
    let lost = json!([{ "topic": "orders", "partition": 2, "from": 12, "to": 1_000_012 }]);
    let result = json!({ "point": "20200101T020000Z", "records": 12, "until": "2020-01-01T09:00:00Z", "lost": lost });
    restores_end(&world.sim, Behaviour::EndsWith(0, result.to_string()));
}

pub async fn protected(mode: &str) -> World {
    let world = followed().await;
    rebuilds_succeed(&world);
    let broker = world.uid("pods", "rivven-x-0");
    change(
        &world,
        &json!({ "storage": { "rebuild": { "backupRef": { "name": "b" }, "mode": mode } } }),
    );
    ready(&world, 1).await.unwrap();
    assert_eq!(
        world.uid("pods", "rivven-x-0"),
        broker,
        "it restarts no broker"
    );
    world
}

fn has_started(world: &World) -> bool {
    world
        .find("pods", "rivven-x-0")
        .is_some_and(|pod| pod["spec"]["nodeName"].is_string())
}

/// Waits for Ready, and fails if a broker starts before the Job has written its volume.
pub async fn rebuilt(world: &World) {
    until(world, "the old broker gone", |_| !has_started(world)).await;
    until(world, "rebuilt", |status| {
        let job = world
            .find("jobs.batch", "rivven-x-restore")
            .unwrap_or_default();
        assert!(!has_started(world) || job["status"]["succeeded"] == 1);
        has_started(world) && status["reason"] == "RecordsLost"
    })
    .await;
    world.settle().await.unwrap();
    assert_eq!(status(world)["phase"], "Ready");
    let lost = condition(&status(world), "RecordsLost");
    assert_eq!(lost["status"], "True");
    assert!(
        ["2020-01-01T09:00:00Z", "orders/2 from offset 12"]
            .iter()
            .all(|part| lost.to_string().contains(part)),
        "{lost}"
    );
}

/// Rebuilds a lost volume, optionally with an operator crash. Returns the first operator's number of writes.
async fn rebuild(crash_after_write: Option<u64>) -> u64 {
    let mut world = protected("Automatic").await;
    world.stop();
    lose_volume(&world, 0);
    world.pass(20).await;
    assert!(
        !has_started(&world),
        "no empty broker starts while the operator is down"
    );
    let session = world.start(|session| {
        if let Some(nth) = crash_after_write {
            session.on_write(nth, Fault::CutAfter);
        }
    });
    rebuilt(&world).await;
    assert!(!prunes(&world));
    assert_eq!(world.list("deployments.apps")[0]["spec"]["replicas"], 1);
    session.writes()
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_volume_keeps_the_auto_expanded_size_of_the_lost_volume() {
    let world = protected("Automatic").await;
    changed(
        &world,
        json!({ "storage": { "autoExpand": { "max": "20Gi" } } }),
    )
    .await;
    world.annotate(
        CLAIMS,
        CLAIM,
        "rivven.io/grows-to-bytes",
        Some(&(11_u64 << 30).to_string()),
    );
    ready(&world, 1).await.unwrap();
    lose_volume(&world, 0);
    rebuilt(&world).await;
    assert_eq!(status(&world)["storage"], "11Gi");
}

#[tokio::test(start_paused = true)]
async fn without_a_backup_the_user_can_start_with_an_empty_volume() {
    let world = protected("Automatic").await;
    world.delete(BACKUPS, "b");
    until(&world, "warned", |status| {
        condition(status, "RebuildPossible")["status"] == "False"
    })
    .await;
    lose_volume(&world, 0);
    world.pass(200).await;
    assert!(message(&world).contains("RivvenBackup b does not exist"));
    changed(&world, json!({ "storage": { "rebuild": Value::Null } })).await;
    assert!(!has_started(&world), "an edit confirms no loss");
    confirm_empty_start(&world).await;
}

async fn confirm_empty_start(world: &World) {
    reports(world, "VolumeLost").await;
    let id = text(&status(world)["confirmations"][0]["id"]);
    world.annotate(CLUSTERS, "x", "rivven.io/confirm-loss", Some(&id));
    reports(world, "AsWanted").await;
}

#[tokio::test(start_paused = true)]
async fn the_only_backup_is_used_on_request_although_the_spec_names_none() {
    let world = followed().await;
    rebuilds_succeed(&world);
    lose_volume(&world, 0);
    reports(&world, "VolumeLost").await;
    assert_message(&status(&world), "--from-backup");
    world.pass(200).await;
    assert!(!has_restore_job(&world) && !has_started(&world));
    world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
    rebuilt(&world).await;
}

#[tokio::test(start_paused = true)]
async fn one_of_several_backups_is_used_only_if_a_recovery_names_it() {
    let world = followed().await;
    rebuilds_succeed(&world);
    let mut other = backup(&json!({ "destination": { "url": "s3://archive/other" } }));
    other["metadata"]["name"] = json!("other");
    world.apply_and_settle(other).await;
    lose_volume(&world, 0);
    reports(&world, "VolumeLost").await;
    world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
    world.pass(30).await;
    assert_message(&status(&world), "several backups");
    assert!(!has_restore_job(&world));

    let request = json!({ "backup": "other" });
    let record =
        json!({ "cluster": world.uid(CLUSTERS, "x"), "request": request, "switched": true });
    let record = record.to_string();
    world.annotate(CLUSTERS, "x", "rivven.io/recovery", Some(&record));
    until(&world, "a Job", |_| has_restore_job(&world)).await;
    let job = world.get("jobs.batch", "rivven-x-restore").to_string();
    assert!(job.contains("s3://archive/other"), "{job}");
}

fn has_restore_job(world: &World) -> bool {
    world.find("jobs.batch", "rivven-x-restore").is_some()
}

/// Stops the cluster and starts it again. Fails if a broker starts in between.
async fn stop_and_start(world: &World) {
    let since = world.sim.history().len();
    change(world, &json!({ "stopped": true }));
    until_reason(world, "Stopped").await;
    world.pass(120).await;
    assert_eq!(status(world)["reason"], "Stopped");
    let history = world.sim.history();
    let mut brokers = history[since..]
        .iter()
        .filter(|entry| entry.key.name == "rivven-x-0")
        .filter_map(|entry| entry.after.as_deref());
    assert!(!brokers.any(|pod| pod["spec"]["nodeName"].is_string()));
    change(world, &json!({ "stopped": false }));
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lost_volume_is_rebuilt_whenever_the_operator_is_killed() {
        for nth in cases(1..=rebuild(None).await) {
            rebuild(Some(nth)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_rebuild_needs_its_own_request_and_nothing_is_pruned_until_it_is_acknowledged() {
        let world = protected("OnRequest").await;
        for _ in 0..2 {
            lose_volume(&world, 0);
            world.pass(200).await;
            assert!(
                message(&world).contains("kubectl rivven recover x -n default --from-backup;"),
                "{}",
                message(&world)
            );
            assert!(!has_started(&world) && !prunes(&world));
            world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
            rebuilt(&world).await;
            assert!(!prunes(&world));
            world.confirm(CLUSTERS, "x", "RecordsLost");
            world.settle().await.unwrap();
            assert!(prunes(&world) && condition(&status(&world), "RecordsLost").is_null());
            assert_eq!(status(&world)["reason"], "AsWanted");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_rebuilt_while_the_node_is_unreachable() {
        let world = protected("Automatic").await;
        let (pod, claim) = (world.get("pods", "rivven-x-0"), world.uid(CLAIMS, CLAIM));
        let set_ready = |ready: &str| {
            world.sim.edit(
                "nodes",
                "",
                pod["spec"]["nodeName"].as_str().unwrap(),
                |node| node["status"]["conditions"] = json!([{ "type": "Ready", "status": ready }]),
            );
        };
        set_ready("Unknown");
        world.pass(400).await;
        lose_volume(&world, 0);
        world.pass(400).await;
        assert_eq!(world.uid(CLAIMS, CLAIM), claim);
        assert!(world.find("jobs.batch", "rivven-x-restore").is_none());
        set_ready("True");
        rebuilt(&world).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_volume_is_rebuilt_from_a_diverged_archive_up_to_the_time_that_the_user_sets() {
        let world = protected("Automatic").await;
        restores_end(
            &world.sim,
            Behaviour::EndsWith(4, "the archive has an unconfirmed loss".to_owned()),
        );
        lose_volume(&world, 0);
        reports(&world, "RestoreFailed").await;
        assert!(!has_started(&world));
        rebuilds_succeed(&world);
        world.annotate(
            CLUSTERS,
            "x",
            "rivven.io/rebuild",
            Some("2020-01-01T09:00:00Z"),
        );
        rebuilt(&world).await;
        let job = world.get("jobs.batch", "rivven-x-restore");
        assert!(
            job.to_string()
                .contains(r#""--until","2020-01-01T09:00:00Z""#)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn no_record_expires_until_a_rebuild_is_acknowledged() {
        let world = protected("Automatic").await;
        lose_volume(&world, 0);
        rebuilt(&world).await;
        let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 1, "config": { "retentionMs": 60_000 } });
        world.apply(topic("orders", &spec));
        ready(&world, 1).await.unwrap();

        world.fleet.publish("orders", 0, 5, None);
        world.pass(600).await;
        assert_eq!(world.fleet.read("orders", 0).0.len(), 5);
        world.confirm(CLUSTERS, "x", "RecordsLost");
        until(&world, "expired", |_| {
            world.fleet.read("orders", 0).0.is_empty()
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn rebuilt_records_are_not_deleted_as_leftovers_of_an_earlier_topic() {
        const MADE_AT: &str = "rivven.io/topic-made-at";
        let world = protected("Automatic").await;
        // Only an older cluster deletes leftovers at all.
        world.edit("configmaps", "rivven-x-config", |it| {
            it["metadata"]["annotations"]["rivven.io/new-defaults"] = json!("false");
        });
        let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 1 });
        world.apply(topic("orders", &spec));
        ready(&world, 1).await.unwrap();
        // Simulate a topic that the operator created while a deleted topic's records were still on disk.
        let created_at = world.sim.now().timestamp_millis();
        world.record(TOPICS, "orders", MADE_AT, &created_at.to_string());
        world.settle().await.unwrap();

        lose_volume(&world, 0);
        until(&world, "the Job created", |_| has_restore_job(&world)).await;
        // The model's Job writes nothing, so the test fills the new volume.
        world.fleet.wipe();
        let orders = Topic {
            partitions: 1,
            config: defaults(),
        };
        world.fleet.put(CLAIM, "orders", orders);
        let an_hour_earlier = created_at - 3_600_000;
        world.fleet.publish("orders", 0, 5, Some(an_hour_earlier));
        world.fleet.publish("orders", 0, 1, None);
        rebuilt(&world).await;
        world.confirm(CLUSTERS, "x", "RecordsLost");
        world.pass(400).await;
        assert_eq!(world.phase(TOPICS, "orders"), "Ready");
        assert_eq!(world.fleet.read("orders", 0).0, [0, 1, 2, 3, 4, 5]);

        // If the topic was created after the rebuild, the older records count as leftovers and are deleted.
        let now = world.sim.now().timestamp_millis();
        world.fleet.publish("orders", 0, 1, Some(now));
        world.record(TOPICS, "orders", MADE_AT, &now.to_string());
        until(&world, "the leftovers deleted", |_| {
            !world.fleet.read("orders", 0).0.contains(&0)
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_and_start_at_any_stage_of_a_rebuild_starts_no_empty_broker() {
        for moment in ["lost", "rebuilding", "writing"] {
            println!("stopped while {moment}");
            let world = protected("OnRequest").await;
            lose_volume(&world, 0);
            world.pass(200).await;
            if moment == "lost" {
                stop_and_start(&world).await;
                world.pass(200).await;
            }
            assert_eq!(status(&world)["reason"], "VolumeLost");
            assert!(!has_started(&world) && !prunes(&world));

            world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
            if moment == "rebuilding" {
                until_reason(&world, "Rebuilding").await;
                stop_and_start(&world).await;
            } else if moment == "writing" {
                until(&world, moment, |_| has_restore_job(&world)).await;
                stop_and_start(&world).await;
            }
            rebuilt(&world).await;
            assert_eq!(status(&world)["phase"], "Ready");
            assert!(!prunes(&world));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn data_that_the_backup_omits_is_reported_before_and_after_a_rebuild() {
        let world = protected("OnRequest").await;
        assert!(condition(&status(&world), "RebuildComplete").is_null());
        let warns = async |spec: Value, words: &str| {
            let edit = |backup: &mut Value| {
                let all = backup["spec"].as_object_mut().unwrap();
                all.extend(spec.as_object().unwrap().clone());
            };
            world.edit(BACKUPS, "b", edit);
            until(&world, words, |status| {
                condition(status, "RebuildComplete")
                    .to_string()
                    .contains(words)
            })
            .await;
        };
        warns(json!({ "suspend": true }), "is suspended").await;
        let some = json!({ "suspend": false, "topics": { "include": ["orders"] } });
        warns(some, "any topic that spec.topics").await;
        let report = json!({ "recoverableUntil": world.sim.now(), "behindSeconds": 1, "leftOut": "payments" });
        world.fleet.report("follower", report);
        warns(json!({}), "does not save: payments").await;

        lose_volume(&world, 0);
        reports(&world, "VolumeLost").await;
        assert!(
            condition(&status(&world), "RebuildComplete")
                .to_string()
                .contains("payments")
        );
        let result = json!({ "point": "20200101T020000Z", "records": 12, "leftOut": "payments", "missed": missed("", 150) });
        restores_end(&world.sim, Behaviour::EndsWith(0, result.to_string()));
        world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
        reports(&world, "RecordsLost").await;
        let lost = condition(&status(&world), "RecordsLost").to_string();
        assert!(
            lost.contains("payments") && lost.contains("up to 150 offsets"),
            "{lost}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn restored_records_expire_only_after_a_confirmation() {
        let mut world: World = World::new(1);
        restores_end(&world.sim, written());
        world.start(|_| {});
        let mut cluster = restored("x", "Retain");
        cluster["spec"]["storage"]["deleteExpired"] = json!("ManagedTopics");
        cluster["spec"]["restoreFrom"]["inheritedMetadata"] =
            json!({ "labels": { "azure.workload.identity/use": "true" } });
        world.apply(cluster);
        world.apply(topic_of_x(
            "orders",
            &json!({ "partitions": 1, "config": { "retentionMs": 60_000 } }),
        ));
        ready(&world, 1).await.unwrap();
        assert_eq!(
            world.list("jobs.batch")[0]["spec"]["template"]["metadata"]["labels"]["azure.workload.identity/use"],
            "true"
        );

        world.fleet.publish("orders", 0, 5, None);
        world.pass(300).await;
        let kept = condition(&status(&world), "RetentionEnforced");
        assert!(
            kept["message"].as_str().unwrap().starts_with("5 records"),
            "{kept}"
        );
        assert_eq!(world.fleet.read("orders", 0).0.len(), 5);
        world.confirm(CLUSTERS, "x", "RestoredRecordsKept");
        until(&world, "expired", |_| {
            world.fleet.read("orders", 0).0.is_empty()
        })
        .await;
    }
}
