//! The status of a continuous backup.

use rivven_sim::{Behaviour, Fault, Matcher};
use serde_json::{Value, json};

use crate::one_broker::{message, reports, running};
use crate::support::{
    BACKUPS, CLAIMS, World, assert_message, assert_phase, backup, condition, start_with_new_claim,
    text,
};

/// Starts a broker with a continuous backup that has caught up.
pub async fn followed() -> World {
    let world = running().await;
    let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == "create")
            .then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    catch_up(&world);
    world.apply(backup(
        &json!({ "schedule": "0 3 * * *", "continuous": {}, "retention": { "keepLast": 1 } }),
    ));
    world.settle().await.unwrap();
    world
}

fn catch_up(world: &World) {
    world.fleet.report(
        "follower",
        json!({ "recoverableUntil": world.sim.now(), "behindSeconds": 1 }),
    );
}

#[tokio::test(start_paused = true)]
async fn continuous_backup_status_is_written_once_a_minute_and_not_while_idle() {
    let world = followed().await;
    let before = world.log().writes().0.len();
    for _ in 0..60 {
        catch_up(&world);
        world.pass(5).await;
    }
    let writes = world.log().writes().0.len() - before;
    assert!((4..=5).contains(&writes), "{writes} writes in five minutes");
    assert_ne!(
        world.status(BACKUPS, "b")["recoverableUntil"],
        "2020-01-01T02:00:00Z"
    );

    world.pass(80).await;
    let requests = || {
        world
            .log()
            .only(|entry| entry.key.name.ends_with('b'))
            .0
            .len()
    };
    let before = requests();
    world.pass(600).await;
    assert_eq!(requests(), before);

    world.edit(BACKUPS, "b", |backup| {
        backup["spec"]["continuous"] = Value::Null;
    });
    world.settle().await.unwrap();
    assert!(world.list("deployments.apps").is_empty());
    assert!(!world.scrape().contains("rivven_backup_behind_seconds{"));
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_failing_or_restarting_continuous_backup_is_reported_as_behind() {
    let world = followed().await;
    let until = world.sim.now();
    for (report, cause) in [
        (Value::Null, "does not answer"),
        (
            json!({ "recoverableUntil": until, "behindSeconds": 200, "error": "503 Slow Down" }),
            "503 Slow Down",
        ),
        (
            json!({ "recoverableUntil": until, "behindSeconds": 200, "heldBack": "an open transaction" }),
            " UTC: an open transaction",
        ),
        (
            json!({ "behindSeconds": 1, "error": "disk full" }),
            "disk full",
        ),
    ] {
        world.fleet.report("follower", report);
        world.pass(150).await;
        let status = world.status(BACKUPS, "b");
        assert_eq!(status["reason"], "BackupBehind");
        assert!(status["message"].to_string().contains(cause), "{status:#}");
        let metrics = world.scrape();
        let behind = metrics
            .lines()
            .find(|line| line.starts_with("rivven_backup_behind_seconds{"))
            .unwrap();
        assert!(behind.rsplit(' ').next().unwrap().parse::<u32>().unwrap() > 120);
        catch_up(&world);
        world.pass(20).await;
        assert_eq!(world.phase(BACKUPS, "b"), "Ready");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_beside_an_open_transaction_promises_only_the_time_before_it() {
    let world = running().await;
    let until = "2020-01-01T01:45:00Z";
    let saved =
        json!({ "point": "20200101T020000Z", "until": until, "records": 5, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == "create")
            .then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    world.apply_and_settle(backup(&json!({}))).await;
    assert_eq!(world.status(BACKUPS, "b")["recoverableUntil"], until);
    start_with_new_claim(&world).await;
    reports(&world, "RecordsGone").await;
    assert!(message(&world).contains("20200101T020000Z"));
}

#[tokio::test(start_paused = true)]
async fn the_status_message_shows_the_recoverable_time_even_while_suspended() {
    let world = followed().await;
    for spec in [json!({}), json!({ "suspend": true })] {
        world.change("RivvenBackup", "b", &spec);
        world.pass(20).await;
        let status = world.status(BACKUPS, "b");
        let until = status["recoverableUntil"].as_str().unwrap();
        let message = status["message"].as_str().unwrap();
        assert!(
            message.contains(&until[..19].replace('T', " ")),
            "{message}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_backup_warns_and_stays_ready_unless_the_operator_has_suspended_it() {
    let world = followed().await;
    let warns = || {
        let series = r#"reason="BackupSuspended",severity="warning""#;
        world.scrape().contains(series)
    };
    world.change("RivvenBackup", "b", &json!({ "suspend": true }));
    world.settle().await.unwrap();
    let status = world.status(BACKUPS, "b");
    assert_phase(&status, "Ready", "BackupSuspended");
    assert_eq!(condition(&status, "Ready")["status"], "True");
    for unfinished in ["Stalled", "Reconciling"] {
        assert_eq!(condition(&status, unfinished), Value::Null);
    }
    assert!(warns());

    world.change("RivvenBackup", "b", &json!({ "suspend": false }));
    world.change("RivvenCluster", "x", &json!({ "stopped": true }));
    world.settle().await.unwrap();
    assert_eq!(world.list("cronjobs.batch")[0]["spec"]["suspend"], true);
    assert!(!warns());
}

#[tokio::test(start_paused = true)]
async fn new_store_credentials_replace_the_backup_pod_within_two_minutes() {
    let world = followed().await;
    let keys = |key: &str| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "store" }, "stringData": { "AWS_ACCESS_KEY_ID": key } });
    world.apply(keys("old"));
    world.edit(BACKUPS, "b", |backup| {
        backup["spec"]["destination"]["secretName"] = json!("store");
    });
    let template = || world.list("deployments.apps")[0]["spec"]["template"].clone();
    world.pass(20).await;
    let before = template();
    world.pass(400).await;
    assert_eq!(template(), before);
    world.apply(keys("new"));
    world.pass(70).await;
    assert_ne!(template(), before);
}

#[tokio::test(start_paused = true)]
async fn scheduled_and_continuous_backups_share_a_node_unless_the_volume_is_rwx() {
    for (mode, is_required) in [("ReadWriteOnce", true), ("ReadWriteMany", false)] {
        let world = followed().await;
        world.apply(json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "archive" },
            "spec": { "accessModes": [mode], "resources": { "requests": { "storage": "1Gi" } } },
        }));
        world.edit(BACKUPS, "b", |backup| {
            backup["spec"]["destination"] = json!({ "url": "file:///x", "claimName": "archive" });
        });
        world.pass(60).await;
        let cron_job = world.list("cronjobs.batch")[0].to_string();
        assert_eq!(cron_job.contains("requiredDuringScheduling"), is_required);
    }
}

/// Returns the gap that `rivven-backup` reports for records that expired before they were saved.
pub fn missed(id: &str, records: u64) -> Value {
    json!({ "id": id, "records": records, "offsets": "log/0 from offset 100 to 249" })
}

#[tokio::test(start_paused = true)]
async fn records_missed_by_a_continuous_backup_are_reported_until_the_gap_is_confirmed() {
    let mut world = followed().await;
    let reports = |world: &World, missed: Value| {
        let until = world.sim.now();
        let report = json!({ "recoverableUntil": until, "behindSeconds": 1, "missed": missed });
        world.fleet.report("follower", report);
    };
    let is = |world: &World, reason: &str, gaps: u64| {
        let status = world.status(BACKUPS, "b");
        let is_reported = condition(&status, "ArchiveComplete")["status"] == "False";
        assert!(
            status["reason"] == reason && status["gaps"] == gaps && is_reported == (gaps > 0),
            "{status:#}"
        );
    };
    reports(&world, missed("gap-7", 150));
    world.pass(20).await;
    is(&world, "RecordsNotSaved", 150);
    let message = world.status(BACKUPS, "b")["message"].to_string();
    assert!(message.contains("log/0") && message.contains("rivven.io/confirm-gaps=gap-7"));

    // The gaps stay reported after an operator restart, and while the backup pod does not respond.
    world.stop();
    world.fleet.report("follower", Value::Null);
    world.start(|_| {});
    world.pass(150).await;
    is(&world, "BackupBehind", 150);

    reports(&world, missed("gap-7", 150));
    world.annotate(BACKUPS, "b", "rivven.io/confirm-gaps", Some("gap-7"));
    world.pass(20).await;
    is(&world, "AsWanted", 0);
    assert!(
        world.list("deployments.apps")[0]
            .to_string()
            .contains("gap-7")
    );

    reports(&world, missed("gap-8", 2));
    world.pass(20).await;
    is(&world, "RecordsNotSaved", 2);
    // The loss is confirmed with `rivven-backup confirm-loss`.
    reports(&world, missed("gap-8", 0));
    world.pass(20).await;
    is(&world, "AsWanted", 0);
}

#[tokio::test(start_paused = true)]
async fn records_are_said_to_be_saved_continuously_only_while_the_follower_shows_that() {
    let world = followed().await;
    let until = world.sim.now();
    let failing = json!({ "recoverableUntil": until, "behindSeconds": 5, "error": "403" });
    for (report, is_saving) in [
        (json!({ "behindSeconds": 1 }), false),
        (
            json!({ "recoverableUntil": until, "behindSeconds": 1 }),
            true,
        ),
        (failing, false),
        (Value::Null, false),
    ] {
        world.fleet.report("follower", report);
        world.pass(20).await;
        let status = world.status(BACKUPS, "b");
        assert_phase(&status, "Ready", "AsWanted");
        let claims = text(&status["message"]).contains("saved continuously");
        assert_eq!(claims, is_saving, "{status:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn vouching_and_suspending_need_no_secret() {
    let mut world = followed().await;
    world.secret("store", &[("AWS_ACCESS_KEY_ID", "key")]);
    let destination = json!({ "destination": { "secretName": "store" } });
    world.change("RivvenBackup", "b", &destination);
    world.settle().await.unwrap();
    let deployment = |world: &World| world.list("deployments.apps")[0]["spec"].take();
    let before = deployment(&world);
    world.stop();
    world.start(|session| {
        for nth in 1..=1000 {
            session.on(Matcher::plural("secrets"), nth, Fault::Answer(403));
        }
    });

    let follows = |pod: &Value| pod["spec"]["containers"][0]["args"][0] == "follow";
    let follower = || world.sim.select("pods", follows)[0]["metadata"].take();
    let replaced = follower();
    world.delete("pods", &text(&replaced["name"]));
    world.pass(20).await;
    let pod = follower();
    assert_ne!(pod["uid"], replaced["uid"]);
    assert_eq!(pod["annotations"]["rivven.io/vouched-uid"], pod["uid"]);
    assert_eq!(deployment(&world), before);

    world.change("RivvenBackup", "b", &json!({ "suspend": true }));
    world.pass(10).await;
    assert_eq!(deployment(&world)["replicas"], 0);
    assert_eq!(world.list("cronjobs.batch")[0]["spec"]["suspend"], true);
    let status = world.status(BACKUPS, "b");
    assert_phase(&status, "Degraded", "Unreadable");
    assert_message(&status, "Secret default/store");

    world.restart();
    world.settle().await.unwrap();
    assert_phase(&world.status(BACKUPS, "b"), "Ready", "BackupSuspended");
}

#[tokio::test(start_paused = true)]
async fn after_a_loss_all_advice_names_its_time_and_not_that_of_an_earlier_loss() {
    const EARLIER: &str = "2020-01-01T09:00:00.250Z";
    const LATEST: &str = "2020-01-02T09:00:00.500Z";
    let world = followed().await;
    let report = async |times: Value| {
        world
            .fleet
            .follower_saves(serde_json::from_value(times).unwrap());
        world.pass(90).await;
    };
    report(json!({ "20200101T020000Z": EARLIER })).await;
    let volume = text(&world.get(CLAIMS, "data-rivven-x-0")["spec"]["volumeName"]);
    start_with_new_claim(&world).await;
    reports(&world, "RecordsGone").await;
    let advice = message(&world);
    assert!(
        advice.contains(&format!("--volume {volume}; otherwise")),
        "{advice}"
    );
    assert!(
        advice.contains("--until") && !advice.contains(EARLIER),
        "{advice}"
    );

    report(json!({ "20200101T020000Z": EARLIER, "20200102T020000Z": LATEST })).await;
    assert!(message(&world).contains(&format!("--until {LATEST}")));
    assert_message(
        &world.status(BACKUPS, "b"),
        &format!("until {LATEST}, and earlier"),
    );

    // A rebuild stops the follower too.
    world.edit(BACKUPS, "b", |it| it["spec"]["suspend"] = json!(true));
    world.annotate(
        BACKUPS,
        "b",
        "rivven.io/confirm-loss",
        Some("20200101T020000Z"),
    );
    world.settle().await.unwrap();
    let open = json!([{ "point": "20200102T020000Z", "until": LATEST }]);
    assert_eq!(world.status(BACKUPS, "b")["losses"], open);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_has_started_empty_only_if_its_archive_belongs_to_its_own_name() {
    const REFUSED: &str = "ArchiveOwnedByAnotherCluster";
    for (name, reason) in [("default/x", REFUSED), ("other/x", "AsWanted")] {
        let world = running().await;
        let owner = json!({ "uid": "earlier", "cluster": name });
        let result = format!(
            "{}\nit is refused",
            json!({ "owner": owner, "lossTimes": {} })
        );
        world.behave(move |pod| {
            (pod["spec"]["containers"][0]["args"][0] == "create")
                .then(|| Behaviour::EndsWith(3, result.clone()))
        });
        world.apply(backup(&json!({})));
        world.pass(30).await;
        let status = world.status(BACKUPS, "b");
        assert_eq!(
            (&status["reason"], &status["archiveOwner"]),
            (&json!(REFUSED), &owner)
        );
        assert_message(&status, "failed: it is refused");
        assert_eq!(crate::support::status(&world)["reason"], reason);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_archive_a_drill_has_taken_has_lost_only_that() {
    const UNTIL: &str = "2020-01-03T09:00:00Z";
    let world = crate::rebuild::protected("OnRequest").await;
    let owner = json!({ "uid": "drill", "cluster": "default/x", "until": UNTIL });
    let loss =
        json!({ "point": "20200101T020000Z", "until": "2020-01-01T09:00:00Z", "noticedAt": UNTIL });
    world.fleet.report(
        "follower",
        json!({
            "behindSeconds": 1, "error": "if this cluster has started empty, recover it", "owner": owner,
            "lossTimes": { "20200101T020000Z": loss["until"] }, "noticedTimes": { "20200101T020000Z": UNTIL },
        }),
    );
    reports(&world, "ArchiveTakenOver").await;
    let volume = text(&world.get(CLAIMS, "data-rivven-x-0")["spec"]["volumeName"]);
    let take_back =
        format!("kubectl rivven recover x -n default --volume {volume} --take-over drill");
    assert!(message(&world).ends_with(&take_back), "{}", message(&world));
    let status = world.status(BACKUPS, "b");
    assert_phase(&status, "Degraded", "ArchiveTakenOver");
    assert_message(&status, "rivven.io/take-over-archive=drill");
    assert_eq!(
        (&status["archiveOwner"], &status["losses"]),
        (&owner, &json!([loss]))
    );
    for status in [status, crate::support::status(&world)] {
        let all = status.to_string();
        assert!(
            !all.contains("started empty") && !all.contains("RecordsGone"),
            "{all}"
        );
    }
}
