//! The volume check and the proxy run by default, and the broker waits for them.

use std::time::Duration;

use rivven_sim::{Behaviour, Fault, Matcher};
use serde_json::{Value, json};

use crate::generations::{ALONE, upgraded};
use crate::one_broker::{message, reports, restart_operator, running};
use crate::support::broker::Fleet;
use crate::support::{
    CLUSTERS, SETS, TOPICS, World, as_wanted, assert_message, assert_phase, change, changed,
    cluster, condition, items, pods, released, restarted, status, text, topic_of_x, until,
};

const ALL: &str = "check-volume rivven tls-proxy wal-trimmer";
const WITHOUT_PROXY: &str = "check-volume rivven wal-trimmer";

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let init = pod["spec"]["initContainers"]
        .as_array()
        .into_iter()
        .flatten();
    init.chain(items(&pod["spec"]["containers"]))
}

fn names(world: &World) -> String {
    let all: Vec<_> = containers(&world.get("pods", "rivven-x-0"))
        .map(|it| text(&it["name"]))
        .collect();
    all.join(" ")
}

fn with_container(world: &World, name: &'static str, behaviour: Behaviour) {
    world.behave(move |pod| {
        containers(pod)
            .any(|it| it["name"] == name)
            .then(|| behaviour.clone())
    });
}

fn no_room() -> Behaviour {
    Behaviour::Unschedulable("1 Insufficient cpu".to_owned())
}

#[tokio::test(start_paused = true)]
async fn the_broker_waits_for_a_failing_proxy_and_names_the_switch_only_where_it_is_allowed() {
    let proxy = "tls-proxy";
    for (behaviour, reason) in [
        (no_room(), "Unschedulable"),
        (
            Behaviour::Forbidden("exceeded quota: exact".to_owned()),
            "PodRefused",
        ),
        (
            Behaviour::Waits(proxy, "ImagePullBackOff"),
            "ImagePullFailed",
        ),
        (Behaviour::Waits(proxy, "CrashLoopBackOff"), "CrashLoop"),
    ] {
        for is_required in [false, true] {
            let world: World = World::started();
            with_container(&world, proxy, behaviour.clone());
            world.apply(cluster(&json!({ "replicas": 1, "version": "0.0.22", "sidecars": { "proxyEnabled": is_required } })));
            world.pass(40).await;
            assert_eq!(status(&world)["reason"], reason);
            let names_switch = message(&world).contains("sidecars.proxyDisabled");
            assert_eq!(names_switch, !is_required, "{}", message(&world));
            with_container(&world, proxy, Behaviour::Ok);
            reports(&world, "AsWanted").await;
            assert_eq!(names(&world), ALL);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_broker_waits_for_a_failing_check_until_a_person_skips_it_for_one_start() {
    let mut world = running().await;
    with_container(&world, "check-volume", Behaviour::InitExits(137));
    for _ in 0..2 {
        world.delete("pods", "rivven-x-0");
        world.pass(400).await;
        assert_eq!(names(&world), ALL);
        assert_phase(&status(&world), "Degraded", "PodCannotStart");
        assert_message(&status(&world), "check-volume exited with code 137");
        let uid = world.uid("pods", "rivven-x-0");
        assert_message(
            &status(&world),
            &format!("rivven.io/skip-volume-check={uid}"),
        );

        world.annotate(CLUSTERS, "x", "rivven.io/skip-volume-check", Some(&uid));
        reports(&world, "VolumeUnchecked").await;
        assert_eq!(names(&world), "rivven tls-proxy wal-trimmer");
        let before = pods(&world);
        restart_operator(&mut world).await;
        assert_eq!(pods(&world), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_runs_without_its_proxy_keeps_running_and_its_next_pod_has_one() {
    let mut world: World = World::with(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "sidecars": { "proxyDisabled": true } }),
    ))
    .await;
    // This is what an operator has stored that left the proxy out.
    world.stop();
    change(&world, &json!({ "sidecars": null }));
    world.edit(SETS, "rivven-x", |set| {
        let stored = &mut set["metadata"]["annotations"]["rivven.io/accepted-spec"];
        let mut revision: Value = text(stored).parse().unwrap();
        revision.as_object_mut().unwrap().remove("sidecars");
        revision["omittedBecause"] = json!("1 Insufficient cpu");
        revision["triedSmallerPod"] = json!(true);
        *stored = json!(revision.to_string());
    });
    let before = pods(&world);
    world.start(|_| {});
    reports(&world, "ClientsUnprotected").await;
    assert_eq!((pods(&world), &*names(&world)), (before, WITHOUT_PROXY));

    world.delete("pods", "rivven-x-0");
    reports(&world, "AsWanted").await;
    assert_eq!(names(&world), ALL);
}

#[tokio::test(start_paused = true)]
async fn a_guaranteed_pod_of_latest_stays_guaranteed_and_its_owner_can_turn_the_proxy_off_and_on() {
    let resources =
        json!({ "limits": { "cpu": "1", "memory": "1Gi" }, "requests": { "cpu": "1000m" } });
    let world: World =
        World::with_ready(cluster(&json!({ "replicas": 1, "resources": resources }))).await;
    assert_eq!(names(&world), ALL);
    let pod = world.get("pods", "rivven-x-0");
    assert!(pod.to_string().contains("--inspect"));
    for sizes in containers(&pod)
        .filter(|it| it["name"] != "rivven")
        .map(|it| &it["resources"])
    {
        assert!(
            sizes["limits"]["cpu"].is_string() && sizes["limits"] == sizes["requests"],
            "{sizes}"
        );
    }
    let before = pods(&world);
    change(
        &world,
        &json!({ "sidecars": { "proxyDisabled": true, "proxyEnabled": true } }),
    );
    reports(&world, "InvalidSpec").await;
    change(&world, &json!({ "sidecars": { "proxyEnabled": false } }));
    restarted(&world, &before).await;
    assert_eq!(names(&world), WITHOUT_PROXY);

    let before = pods(&world);
    change(&world, &json!({ "sidecars": { "proxyDisabled": false } }));
    restarted(&world, &before).await;
    assert_eq!(names(&world), ALL);
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_says_what_it_risks_until_its_restart() {
    let world = upgraded::<Fleet>(ALONE).await;
    assert_eq!(names(&world), "rivven");
    for risk in ["power cut", "consumer groups", "open files"] {
        assert_message(&condition(&status(&world), "RestartAdvised"), risk);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_is_one_event_and_damage_is_reported_until_it_is_confirmed() {
    let mut world = running().await;
    let report = |world: &World, damaged: &str| {
        let result = json!({ "repaired": "removed 1 index entry", "damaged": damaged });
        world.edit("pods", "rivven-x-0", |pod| {
            pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["message"] =
                json!(result.to_string());
        });
    };
    world.behave(|pod| {
        (pod["spec"]["containers"][0]["args"][0] == "create")
            .then(|| rivven_sim::Behaviour::EndsWith(0, String::new()))
    });
    world
        .apply_and_settle(crate::support::backup(&json!({ "schedule": "0 3 * * *" })))
        .await;
    let backups_know = async |world: &World| {
        world.settle().await.unwrap();
        let schedule = world.get("cronjobs.batch", "rivven-backup-b");
        schedule
            .to_string()
            .contains("RIVVEN_BACKUP_BROKER_DAMAGED")
    };
    report(&world, "orders/0 has offsets twice");
    reports(&world, "VolumeDamaged").await;
    assert!(backups_know(&world).await);
    restart_operator(&mut world).await;
    assert_eq!(world.warnings("VolumeRepaired"), 1);
    let advice = text(&condition(&status(&world), "VolumeIntact")["message"]);
    let id = &advice.split_once("confirm-damage=").unwrap().1[..8];
    world.annotate(CLUSTERS, "x", "rivven.io/confirm-damage", Some(id));
    reports(&world, "AsWanted").await;
    assert!(!backups_know(&world).await);
    report(&world, "orders/1 has offsets twice");
    reports(&world, "VolumeDamaged").await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_names_its_settings_that_have_no_effect() {
    let world = running().await;
    let config =
        json!({ "maxMessageBytes": 1024, "segmentBytes": 4096, "compressionType": "zstd" });
    let acls = json!([{ "principal": "*", "operations": ["Read"] }]);
    world.apply(topic_of_x("plain", &json!({})));
    world
        .apply_and_settle(topic_of_x(
            "tuned",
            &json!({ "config": config, "acls": acls }),
        ))
        .await;
    assert_message(&world.status(TOPICS, "plain"), "matches the spec");
    assert_eq!(world.phase(TOPICS, "tuned"), "Ready");
    assert_message(
        &world.status(TOPICS, "tuned"),
        "no effect: config.segmentBytes, config.compressionType, acls;",
    );
}

#[tokio::test(start_paused = true)]
async fn a_cluster_says_that_its_proxy_only_relays_for_an_unknown_version() {
    let world: World = World::with(cluster(&json!({ "replicas": 1, "version": "nightly" }))).await;
    assert_phase(&status(&world), "Ready", "ClientsUnprotected");
    assert_message(
        &condition(&status(&world), "ClientsProtected"),
        "only relays",
    );
}

#[tokio::test(start_paused = true)]
async fn after_a_transaction_only_a_person_takes_the_proxy_away() {
    let mut world: World = World::with(released()).await;
    assert!(condition(&status(&world), "TransactionsAtomic").is_null());
    world.fleet.report("proxy", json!({ "transactions": true }));
    until(&world, "the next health check", |status| {
        condition(status, "TransactionsAtomic").is_object()
    })
    .await;
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_message(
        &condition(&status(&world), "TransactionsAtomic"),
        "proxyRefusesTransactions",
    );

    // The node dies while the operator is down, and the next one cannot pull the image.
    world.stop();
    world
        .fleet
        .report("proxy", json!({ "transactions": false }));
    with_container(
        &world,
        "tls-proxy",
        Behaviour::Waits("tls-proxy", "ImagePullBackOff"),
    );
    world.delete("pods", "rivven-x-0");
    world.start(|_| {});
    world.pass(40).await;
    assert_eq!(names(&world), ALL);
    assert_phase(&status(&world), "Degraded", "ImagePullFailed");
    assert_message(&status(&world), "set sidecars.proxyDisabled");
    change(&world, &json!({ "sidecars": { "proxyDisabled": true } }));
    as_wanted(&world).await;
    assert_eq!(names(&world), WITHOUT_PROXY);
}

#[tokio::test(start_paused = true)]
async fn the_proxy_reports_aborted_ranges_and_each_loss_until_it_is_acknowledged() {
    let mut world: World = World::with_resync(Duration::from_mins(5));
    world
        .fleet
        .report("proxy", json!({ "transactions": false }));
    world.apply_and_settle(released()).await;
    let report = async |world: &World, count: u64, losses: &[&str]| {
        let ranges = json!({ "count": count, "limit": 100, "topic": "orders" });
        let health = json!({ "transactions": false, "abortedRanges": ranges, "losses": losses });
        world.fleet.report("proxy", health);
        world.pass(65).await;
        condition(&status(world), "TransactionsAvailable")
    };
    assert!(report(&world, 49, &[]).await.is_null());
    assert!(condition(&status(&world), "TransactionsAtomic").is_object());
    let warning = report(&world, 50, &["offsets 5..90"]).await;
    assert_message(&warning, "topic orders");
    assert!(world.scrape().contains("ManyAbortedRecords"));
    // A restarted proxy has forgotten the loss.
    assert_eq!(report(&world, 70, &[]).await, warning);
    assert_eq!(world.warnings("ManyAbortedRecords"), 1);
    assert_phase(&status(&world), "Ready", "RecordsLost");

    world.confirm(CLUSTERS, "x", "RecordsLost");
    world.restart();
    report(&world, 0, &["offsets 5..90", "a damaged journal"]).await;
    let lost = text(&condition(&status(&world), "RecordsLost")["message"]);
    assert!(lost.starts_with("a damaged journal. "), "{lost}");
    assert!(condition(&status(&world), "TransactionsAtomic").is_null());
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_loss_stays_so_when_it_gets_an_id_and_then_another_text() {
    let world: World = World::with(released()).await;
    for (loss, ids, reason) in [
        ("offsets 5..90", json!([]), "RecordsLost"),
        ("offsets 5..90", json!(["a"]), "AsWanted"),
        ("offsets 5 to 90", json!(["a"]), "AsWanted"),
        ("offsets 95 to 99", json!(["b"]), "RecordsLost"),
        ("offsets 95..99", json!(["b"]), "AsWanted"),
    ] {
        world
            .fleet
            .report("proxy", json!({ "losses": [loss], "lossIds": ids }));
        world.pass(120).await;
        assert_phase(&status(&world), "Ready", reason);
        if reason == "RecordsLost" {
            world.confirm(CLUSTERS, "x", reason);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_recorded_although_the_status_or_another_step_fails() {
    for (plural, subresource) in [("rivvenclusters", "status"), ("services", "")] {
        let mut world: World = World::with_resync(Duration::from_mins(5));
        world
            .fleet
            .report("proxy", json!({ "transactions": false }));
        world.apply_and_settle(released()).await;
        world.stop();
        let session = world.start(|_| {});
        let failing = Matcher {
            plural: Some(plural.to_owned()),
            subresource: Some(subresource.to_owned()),
            ..Matcher::writes()
        };
        (1..=100).for_each(|nth| session.on(failing.clone(), nth, Fault::Answer(500)));
        change(
            &world,
            &json!({ "inheritedMetadata": { "labels": { "team": "a" } } }),
        );
        world.pass(10).await;
        world.fleet.report(
            "proxy",
            json!({ "transactions": false, "losses": ["offsets 5..90"] }),
        );
        world.pass(180).await;

        let annotations = &world.get(CLUSTERS, "x")["metadata"]["annotations"];
        assert!(
            text(&annotations["rivven.io/records-lost"]).contains("offsets 5..90"),
            "{plural}"
        );
        let labels = &world.get("persistentvolumeclaims", "data-rivven-x-0")["metadata"]["labels"];
        assert!(
            subresource != "status" || labels["team"].is_null(),
            "only a loss is written without the status"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_starts_without_a_failing_launcher_and_says_what_its_limit_costs() {
    let world: World = World::started();
    let fault = "exec /rivven-launcher/launcher: exec format error";
    world.behave(|pod| {
        let is_launched = pod["spec"]["containers"][0]["command"].is_array();
        is_launched.then(|| Behaviour::CrashLoop(fault.to_owned()))
    });
    let config = json!({ "logSegmentBytes": 16 << 20 });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "config": config }),
    ));
    as_wanted(&world).await;
    assert_eq!(names(&world), ALL);
    let files = || condition(&status(&world), "FilesAvailable");
    assert_eq!(files()["reason"], "FileLimitLow");
    assert_message(&files(), fault);

    let report = async |limit: u64, closed: &[&str]| {
        let files = json!({ "limit": limit, "segments": 544, "closed": closed, "more": 0 });
        world.edit("pods", "rivven-x-0", |pod| {
            pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["message"] =
                json!(json!({ "files": files }).to_string());
        });
        world.pass(5).await;
    };
    report(4096, &[]).await;
    assert!(files().is_null());
    report(1024, &["orders"]).await;
    assert_phase(&status(&world), "Ready", "TopicsNotOpened");
    assert_message(&files(), "topics: orders");
    world.apply(topic_of_x("orders", &json!({})));
    world.pass(5).await;
    assert_message(&world.status(TOPICS, "orders"), "FilesAvailable");
    assert!(!world.fleet.topics().contains_key("orders"));
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_working_broker_does_not_stop_for_a_pod_whose_new_sidecar_is_refused() {
        for name in ["check-volume", "tls-proxy"] {
            let world = upgraded::<Fleet>(ALONE).await;
            let before = pods(&world);
            let refused = Behaviour::Forbidden("exceeded quota: exact".to_owned());
            with_container(&world, name, refused);
            world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
            world.pass(50).await;
            assert_phase(&status(&world), "Ready", "PodCheckFailed");
            assert_eq!(pods(&world), before);

            with_container(&world, name, Behaviour::Ok);
            restarted(&world, &before).await;
            assert_eq!(names(&world), ALL);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_without_its_image_creates_a_broker_only_if_its_proxy_is_disabled() {
    let mut world: World = World::new(1);
    world.image = "";
    world.start(|_| {});
    let smallest = cluster(&json!({ "replicas": 1 }));
    world.apply_and_settle(smallest).await;
    for remedy in ["--backup-image", "sidecars.proxyDisabled"] {
        assert_message(&status(&world), remedy);
    }
    assert!(world.list("pods").is_empty());
    changed(&world, json!({ "sidecars": { "proxyDisabled": true } })).await;
    assert_eq!(status(&world)["phase"], "Ready");
}
