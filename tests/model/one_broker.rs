//! The operator detects the faults of a single broker, and never causes or prolongs an outage.

use std::time::Duration;

use rivven_fsm::cluster::canary;
use rivven_sim::{Behaviour, Fault};
use serde_json::{Value, json};

use crate::level::cases;
use crate::support::broker::Disk;
use crate::support::cluster::Clustered;
use crate::support::connects::CONNECTS;
use crate::support::{
    CLAIMS, CLUSTERS, SETS, Served, TOPICS, World, as_wanted, assert_message, assert_phase, backup,
    change, changed, cluster, clustered, condition, connect, pods, ready, replace, restarted,
    restore, status, text, topic_of_x, until, until_reason,
};

const FULL: &str = "WAL write failed: No space left on device (os error 28)";
const TYPO: &str = "ghcr.io/hupe1980/rivvend:0.0.99";

fn manifest() -> Value {
    cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi", "deleteExpired": "AllTopics" } }),
    )
}

/// Starts an operator with the production resync interval, so that a resync hides no missing trigger.
fn operator() -> World {
    let mut world: World = World::new(1);
    world.resync = Duration::from_mins(5);
    world.start(|_| {});
    world
}

pub async fn running() -> World {
    let world = operator();
    world.apply(manifest());
    ready(&world, 1).await.unwrap();
    world
}

/// Like [`running`], without the proxy that guards the disk.
pub async fn unguarded() -> World {
    let world = operator();
    let mut cluster = manifest();
    cluster["spec"]["sidecars"] = json!({ "proxyDisabled": true });
    world.apply(cluster);
    ready(&world, 1).await.unwrap();
    world
}

pub async fn restart_operator(world: &mut World) {
    world.restart();
    world.settle().await.unwrap();
}

pub async fn reports<B: Served>(world: &World<B>, reason: &str) {
    until(world, reason, |status| status["reason"] == reason).await;
    world.settle().await.unwrap();
    assert_eq!(status(world)["reason"], reason);
}

pub fn message<B: Served>(world: &World<B>) -> String {
    text(&status(world)["message"])
}

pub fn lose_volume<B: Served>(world: &World<B>, ordinal: u32) {
    world.delete(CLAIMS, &format!("data-rivven-x-{ordinal}"));
    world.delete("pods", &format!("rivven-x-{ordinal}"));
}

/// Starts the broker on a blank disk, as a pod of an earlier generation would. Returns the real disk.
pub async fn start_on_blank_disk(world: &World) -> Disk {
    let real = world.fleet.swap_disk(Disk::default());
    world.sim.restart_containers("default", "rivven-x-0");
    reports(world, "RecordsGone").await;
    real
}

async fn back_up<B: Served>(world: &World<B>) {
    let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
    world
        .sim
        .behave_image("operator:test", Behaviour::EndsWith(0, saved.to_string()));
    world.apply(backup(
        &json!({ "schedule": "0 3 * * *", "retention": { "keepLast": 1 } }),
    ));
    world.settle().await.unwrap();
    assert!(prunes(world));
}

pub fn prunes<B: Served>(world: &World<B>) -> bool {
    json!(world.list("cronjobs.batch"))
        .to_string()
        .contains("--keep-last")
}

pub async fn close_windows(world: &World) {
    let schedule = (world.sim.now() + chrono::Duration::days(3))
        .format("0 3 %-d * *")
        .to_string();
    change(
        world,
        &json!({ "maintenanceWindows": [{ "schedule": schedule, "durationMinutes": 60 }] }),
    );
    world.settle().await.unwrap();
}

async fn fill_disk(world: &World) {
    world.fleet.refuse_writes(Some(FULL));
    world.pass(50).await;
    assert_eq!(status(world)["reason"], "WritesRefused");
    world.fleet.refuse_writes(None);
}

pub fn force_version(world: &World, version: &str) {
    world.annotate(CLUSTERS, "x", "rivven.io/force-version", Some(version));
    change(world, &json!({ "version": version }));
}

async fn mistype_unchecked(world: &World) {
    world.sim.behave_image(TYPO, Behaviour::ImagePullFails);
    world.annotate(CLUSTERS, "x", "rivven.io/skip-image-check", Some(TYPO));
    force_version(world, "0.0.99");
    reports(world, "ImagePullFailed").await;
}

#[tokio::test(start_paused = true)]
async fn a_spent_override_is_reported_only_while_its_guard_holds_something() {
    let missing = "localhost/missing:0.0.22";
    let cases = [
        (
            "force-version",
            json!({ "version": "0.0.21" }),
            "DowngradeRefused",
        ),
        (
            "restart-now",
            json!({ "config": { "logLevel": "debug" } }),
            "OutsideMaintenanceWindow",
        ),
        (
            "skip-image-check",
            json!({ "image": missing }),
            "ImageCheckFailed",
        ),
    ];
    for (name, edit, guard) in &cases {
        let world = running().await;
        world.sim.behave_image(missing, Behaviour::ImagePullFails);
        close_windows(&world).await;
        for (name, ..) in &cases {
            world.annotate(CLUSTERS, "x", &format!("rivven.io/{name}"), Some("0.0.20"));
        }
        world.settle().await.unwrap();
        let advice = || condition(&status(&world), "SettingsApplied");
        assert_eq!(advice(), Value::Null);

        change(&world, edit);
        until(&world, guard, |_| {
            status(&world).to_string().contains(guard)
        })
        .await;
        assert_message(&advice(), &format!("no effect: rivven.io/{name} needs"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_records_that_a_pod_has_served_from_a_blank_disk_stay_reported_when_the_real_one_returns()
 {
    let world = running().await;
    let real = start_on_blank_disk(&world).await;
    world.fleet.swap_disk(real);
    world.sim.restart_containers("default", "rivven-x-0");
    reports(&world, "RecordsLost").await;
    assert_message(
        &condition(&status(&world), "RecordsLost"),
        "ran on another volume",
    );
    assert_eq!(status(&world)["phase"], "Ready");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_canary_a_copied_annotation_or_an_unresponsive_broker_is_not_data_loss() {
    let world = operator();
    let mut copied = manifest();
    copied["metadata"]["annotations"] =
        json!({ "rivven.io/canary": r#"{"cluster":"other","created":true}"# });
    world.apply(copied);
    reports(&world, "AsWanted").await;
    world.fleet.lose(&canary::topic(&world.uid(CLUSTERS, "x")));
    world.pass(100).await;
    world.fleet.down(true);
    world.pass(100).await;
    assert_eq!(status(&world)["reason"], "BrokerSilent");
    world.fleet.down(false);
    world.sim.restart_containers("default", "rivven-x-0");
    reports(&world, "AsWanted").await;
    assert_eq!(world.warnings("RecordsGone"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_restarts_on_request_with_its_edits_but_not_onto_another_version() {
    let mut world = running().await;
    let before = pods(&world);
    world.fleet.down(true);
    world.restart();
    change(&world, &json!({ "podLabels": { "mesh": "off" } }));
    world.pass(20).await;
    assert_message(&status(&world), "kubectl rivven restart x -n default --now");
    world.annotate(CLUSTERS, "x", "rivven.io/force-version", Some("0.0.21"));
    change(&world, &json!({ "version": "0.0.21" }));
    for key in ["rivven.io/restarted-at", "rivven.io/restart-now"] {
        world.annotate(CLUSTERS, "x", key, Some("1"));
    }
    world.pass(20).await;
    assert_eq!(pods(&world), before);
    assert_message(&status(&world), "set the version back");
    change(&world, &json!({ "version": "0.0.22" }));
    world.pass(20).await;
    let replaced = world.get("pods", "rivven-x-0");
    assert_eq!(
        replaced["metadata"]["labels"]["mesh"],
        "off",
        "{}",
        message(&world)
    );
    world.fleet.down(false);
    reports(&world, "AsWanted").await;
    assert_eq!(pods(&world), [replaced["metadata"]["uid"].clone()]);
}

#[tokio::test(start_paused = true)]
async fn the_canary_topic_causes_no_api_request_and_is_hidden_from_sinks_and_topics() {
    let world = running().await;
    let name = canary::topic(&world.uid(CLUSTERS, "x"));
    let (requests, records) = (world.log().0.len(), world.fleet.read(&name, 0).0.len());
    world.pass(180).await;
    assert_eq!(
        (world.log().0.len(), world.fleet.read(&name, 0).0.len()),
        (requests, records + 4)
    );
    world
        .fleet
        .publish(&name, 0, 1000 - 4 - records as u64, None);
    world.pass(45).await;
    assert_eq!(world.fleet.read(&name, 0).0, [1000]);

    world.apply(topic_of_x("t", &json!({ "topicName": name })));
    world.apply(connect(&json!({ "image": "rivven-worker", "sinks": [{ "name": "s", "connector": "stdout", "consumerGroup": "g", "topics": ["*"] }] })));
    world.pass(300).await;
    assert_eq!(world.status(TOPICS, "t")["reason"], "InvalidSpec");
    assert!(
        world
            .status(CONNECTS, "p")
            .to_string()
            .contains("no topic matches")
    );
}

#[tokio::test(start_paused = true)]
async fn expansion_and_restarts_ignore_maintenance_windows_once_writes_are_refused() {
    for spec in [
        json!({ "storage": { "size": "2Gi" } }),
        json!({ "config": { "logLevel": "debug" } }),
    ] {
        let world = unguarded().await;
        close_windows(&world).await;
        let before = pods(&world);
        change(&world, &spec);
        reports(&world, "OutsideMaintenanceWindow").await;
        assert!(message(&world).contains("window opens at"));
        world.fleet.refuse_writes(Some(FULL));
        until(&world, "the broker stops", |_| pods(&world) != before).await;
        world.fleet.refuse_writes(None);
        restarted(&world, &before).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_restart_now_annotation_bypasses_maintenance_windows_once() {
    let world = running().await;
    close_windows(&world).await;
    for (resource, name, key) in [
        (CLUSTERS, "x", "rivven.io/restarted-at"),
        ("pods", "rivven-x-0", "rivven.io/restart"),
    ] {
        let before = pods(&world);
        world.annotate(resource, name, key, Some("true"));
        reports(&world, "OutsideMaintenanceWindow").await;
        world.annotate(resource, name, "rivven.io/restart-now", Some("true"));
        restarted(&world, &before).await;
    }
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    reports(&world, "OutsideMaintenanceWindow").await;
}

/// Upgrades the broker, optionally with an operator crash. Returns the first operator's number of writes.
async fn upgrade(crash_after_write: Option<u64>) -> u64 {
    let mut world = running().await;
    world.stop();
    let session = world.start(|session| {
        if let Some(nth) = crash_after_write {
            session.on_write(nth, Fault::CutAfter);
        }
    });
    force_version(&world, "0.0.99");
    reports(&world, "ClientsUnprotected").await;
    assert_eq!(status(&world)["version"], "0.0.99");
    assert!(world.list("jobs.batch").is_empty());
    change(&world, &json!({ "version": "0.0.22" }));
    reports(&world, "DowngradeRefused").await;
    session.writes()
}

#[tokio::test(start_paused = true)]
async fn a_version_that_crashed_in_an_earlier_pod_cannot_be_downgraded() {
    for is_new in [false, true] {
        let world = if is_new { operator() } else { running().await };
        world
            .sim
            .behave_image(TYPO, Behaviour::CrashLoop("migrating".to_owned()));
        world.apply(manifest());
        world.annotate(CLUSTERS, "x", "rivven.io/skip-image-check", Some(TYPO));
        force_version(&world, "0.0.99");
        until_reason(&world, "CrashLoop").await;
        world.sim.behave_image(TYPO, Behaviour::ImagePullFails);
        world.delete("pods", "rivven-x-0");
        reports(&world, "ImagePullFailed").await;
        changed(&world, json!({ "version": "0.0.22" })).await;
        assert_eq!(
            condition(&status(&world), "SpecAccepted")["reason"],
            "DowngradeRefused"
        );
    }
}

/// Prints the row of `kubectl get rivvenclusters -o wide`, and checks its reason and message.
fn shows(world: &World, [reason, begins, ends]: [&str; 3]) {
    let crds = rivven_operator::api::crds();
    let crd = crds
        .iter()
        .find(|crd| crd.spec.names.kind == "RivvenCluster")
        .unwrap();
    let object = world.get(CLUSTERS, "x");
    let columns = crd.spec.versions[0]
        .additional_printer_columns
        .iter()
        .flatten();
    let cells: Vec<&str> = columns
        .filter_map(|column| {
            object
                .pointer(&column.json_path.replace('.', "/"))?
                .as_str()
        })
        .collect();
    println!("x   {}", cells.join("   "));
    let message = cells.last().unwrap();
    assert!(cells.contains(&reason) && message.starts_with(begins) && message.ends_with(ends));
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn data_loss_is_reported_until_confirmed_and_blocks_topic_creation_and_pruning() {
        for case in 0..8 {
            let [keeps_pod, with_topics, unseen] = [1, 2, 4].map(|bit| case & bit != 0);
            let mut world = running().await;
            if with_topics {
                world.apply(topic_of_x("orders", &json!({})));
                // With the default image, `back_up` would make the worker exit like the backup's Job.
                world.apply(connect(&json!({
                    "image": "localhost/rivven-worker",
                    "sources": [{ "name": "a", "connector": "datagen", "topic": "t" }],
                })));
            }
            back_up(&world).await;
            if unseen {
                world.stop();
            }
            // The model's pods do not check their volume, like those of an earlier generation.
            world.fleet.wipe();
            if keeps_pod {
                world.sim.restart_containers("default", "rivven-x-0");
            } else {
                world.delete("pods", "rivven-x-0");
            }
            let writes = world.fleet.writes();
            world.pass(100).await;
            // Producers create their topics again at once.
            world.fleet.create("new", 1);
            world.fleet.publish("new", 0, 3, None);
            restart_operator(&mut world).await;
            replace(&world, &manifest()).await;
            world.apply(restore(&json!({})));
            reports(&world, "RecordsGone").await;
            assert_eq!(condition(&status(&world), "Stalled")["status"], "True");
            assert!(
                message(&world)
                    .contains("kubectl rivven restore b -n default --point 20200101T020000Z")
            );
            assert_eq!(world.phase("rivvenrestores.rivven.io", "r"), "Ready");
            assert_eq!(world.fleet.writes(), writes, "case {case}");
            assert!(!prunes(&world));

            world.confirm(CLUSTERS, "x", "RecordsGone");
            reports(&world, "AsWanted").await;
            assert!(prunes(&world));
            assert_eq!(world.fleet.writes().len() > writes.len(), with_topics);
            assert_eq!(world.fleet.read("new", 0).0, [0, 1, 2]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn several_brokers_that_lose_their_volumes_keep_their_restore_points() {
        let world = World::<Clustered>::with_ready(clustered()).await;
        back_up(&world).await;
        (0..3).for_each(|ordinal| lose_volume(&world, ordinal));
        reports(&world, "MembershipLost").await;
        assert!(message(&world).contains("--point 20200101T020000Z") && !prunes(&world));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_write_is_reported_and_nothing_expires_until_the_broker_has_restarted() {
        let mut world = unguarded().await;
        world.apply(topic_of_x(
            "orders",
            &json!({ "config": { "retentionMs": 1000 } }),
        ));
        world.pass(1000).await;
        world.fleet.publish("orders", 0, 30, None);
        fill_disk(&world).await;
        restart_operator(&mut world).await;
        world.pass(1000).await;
        assert_eq!(status(&world)["reason"], "WritesRefused");
        assert_eq!(world.fleet.read("orders", 0).0.len(), 30);
        world.sim.restart_containers("default", "rivven-x-0");
        until(&world, "records expire", |_| {
            world.fleet.read("orders", 0).0.is_empty()
        })
        .await;
        assert_eq!(status(&world)["reason"], "AsWanted");
    }

    #[tokio::test(start_paused = true)]
    async fn an_upgrade_stops_the_broker_only_after_the_new_image_has_run() {
        for (behaviour, reason) in [
            (Behaviour::ImagePullFails, "ImageCheckFailed"),
            (
                Behaviour::EndsWith(255, "exec format error".to_owned()),
                "ImageCheckFailed",
            ),
            (
                Behaviour::Forbidden("exceeded quota".to_owned()),
                "PodCheckFailed",
            ),
            (
                Behaviour::Unschedulable("no room".to_owned()),
                "CheckingImage",
            ),
        ] {
            let world = running().await;
            world.sim.behave_image(TYPO, behaviour);
            let before = pods(&world);
            force_version(&world, "0.0.99");
            world.pass(60).await;
            assert_phase(&status(&world), "Ready", reason);
            assert!(pods(&world).contains(&before[0]));
            // A pod that is deleted meanwhile is recreated with the working image.
            world.delete("pods", "rivven-x-0");
            ready(&world, 1).await.unwrap();
            change(&world, &json!({ "version": "0.0.22" }));
            reports(&world, "AsWanted").await;
            assert!(world.list("jobs.batch").is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_upgrade_completes_after_an_operator_crash_at_any_write() {
        for nth in cases(1..=upgrade(None).await) {
            upgrade(Some(nth)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reverting_a_version_that_never_started_is_not_a_downgrade() {
        let mut upgraded = running().await;
        mistype_unchecked(&upgraded).await;
        restart_operator(&mut upgraded).await;
        change(&upgraded, &json!({ "version": "0.0.21" }));
        upgraded.settle().await.unwrap();
        assert_eq!(
            condition(&status(&upgraded), "SpecAccepted")["reason"],
            "DowngradeRefused"
        );

        let new = operator();
        new.sim.behave_image(TYPO, Behaviour::ImagePullFails);
        new.sim
            .apply(cluster(&json!({ "replicas": 1, "version": "0.0.99" })));
        reports(&new, "ImagePullFailed").await;

        let waiting = running().await;
        close_windows(&waiting).await;
        force_version(&waiting, "0.0.99");
        reports(&waiting, "OutsideMaintenanceWindow").await;
        for world in [upgraded, new, waiting] {
            change(&world, &json!({ "version": "0.0.22" }));
            as_wanted(&world).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_status_message_begins_with_the_fault_and_ends_with_the_remedy() {
        const NOW: &str = "kubectl rivven restart x -n default --now";
        const IMAGE: &str = "correct version, image or imagePullSecrets";
        let world = running().await;
        back_up(&world).await;
        start_on_blank_disk(&world).await;
        world.pass(60).await;
        shows(
            &world,
            [
                "RecordsGone",
                "the records are gone",
                &format!(
                    "kubectl annotate rivvencluster x -n default --overwrite rivven.io/confirm-loss={}",
                    text(&status(&world)["confirmations"][0]["id"])
                ),
            ],
        );

        let world = unguarded().await;
        fill_disk(&world).await;
        shows(
            &world,
            [
                "WritesRefused",
                &format!("broker 0 refused a write: {FULL}"),
                NOW,
            ],
        );

        let world = unguarded().await;
        close_windows(&world).await;
        change(&world, &json!({ "storage": { "size": "2Gi" } }));
        world.pass(5).await;
        shows(
            &world,
            [
                "OutsideMaintenanceWindow",
                "this broker version must be stopped",
                NOW,
            ],
        );

        let world = running().await;
        world.sim.behave_image(TYPO, Behaviour::ImagePullFails);
        force_version(&world, "0.0.99");
        world.pass(20).await;
        shows(
            &world,
            [
                "ImageCheckFailed",
                &format!("image {TYPO} does not run"),
                IMAGE,
            ],
        );
        mistype_unchecked(&world).await;
        shows(
            &world,
            ["ImagePullFailed", "broker 0: ImagePullBackOff", IMAGE],
        );

        let world = operator();
        world.sim.behave_pod("rivven-x-0", Behaviour::Creating);
        world.apply(manifest());
        world.pass(10).await;
        world.apply(json!({
        "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": { "name": "mount" }, "type": "Warning",
        "regarding": { "uid": pods(&world)[0] }, "reason": "FailedMount", "note": "input/output error",
    }));
        world.pass(50).await;
        shows(
            &world,
            [
                "PodCannotStart",
                "broker 0: its pod cannot start: FailedMount: input/output error",
                "kubectl describe pods -n default -l rivven.io/cluster=x",
            ],
        );

        let world = operator();
        world.apply(cluster(
            &json!({ "replicas": 1, "resources": { "limits": { "memory": "512m" } } }),
        ));
        world.pass(5).await;
        shows(
            &world,
            [
                "InvalidSpec",
                "resources.limits.memory: 512m",
                "memory: 512Mi",
            ],
        );

        let world = running().await;
        changed(&world, json!({ "paused": true })).await;
        world.edit(SETS, "rivven-x", |set| {
            set["spec"]["replicas"] = json!(0);
        });
        world.pass(20).await;
        shows(
            &world,
            [
                "Paused",
                "no broker runs",
                "kubectl rivven resume x -n default",
            ],
        );
        change(&world, &json!({ "paused": false }));
        as_wanted(&world).await;
    }
}
