//! `confirm` reads the operator's own reports, and the operator accepts what it writes.

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::rehearse::ends;
use crate::status::{model, put, with_status};
use crate::support::cluster::Clustered;
use crate::support::{
    BACKUPS, CLAIMS, CLUSTERS, World, as_wanted, backup, change, clustered, connect, released,
    restore, until_reason,
};
use crate::terminal::{Terminal, USER};

const PAGE: &str = include_str!("../../../../docs/repair/confirm.md");
const CONNECTS: &str = "rivvenconnects.rivven.io";
const LOST: &str = "rivven.io/records-lost";

/// Returns the command that the list offers for a reason, as a user would copy it.
fn offered(terminal: &Terminal, reason: &str) -> String {
    assert!(PAGE.contains(&format!("`{reason}`")), "{reason}");
    let listed = terminal.run("confirm -A");
    listed.assert(1, &[reason, "Report:", "First:", "Effect:"]);
    let entries = listed.out.split("Confirm:").skip(1);
    let mut commands = entries.filter_map(|rest| rest.split("Effect:").next());
    commands.find(|it| it.contains(reason)).unwrap().to_owned()
}

fn confirm(terminal: &Terminal, reason: &str) {
    let confirmed = terminal.shell(&offered(terminal, reason));
    confirmed.assert(0, &[&format!("Confirmed {reason}")]);
    let left = terminal.run("confirm -A");
    assert!(!left.out.contains(reason), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn each_report_of_a_single_broker_ends_with_its_confirmation() {
    let mut cluster = released();
    cluster["spec"]["auth"] = json!({ "enabled": true, "mechanism": "scram" });
    let world: World = World::with_ready(cluster).await;
    let terminal = Terminal::at(&world.sim);
    let ends = async |reason| {
        until_reason(&world, reason).await;
        world.settle().await.unwrap();
        confirm(&terminal, reason);
        as_wanted(&world).await;
        world.settle().await.unwrap();
    };
    change(&world, &json!({ "auth": null }));
    ends("LoginsEnded").await;

    world.fleet.wipe();
    world.sim.restart_containers("default", "rivven-x-0");
    ends("RecordsGone").await;

    world.delete("persistentvolumeclaims", "data-rivven-x-0");
    world.delete("pods", "rivven-x-0");
    until_reason(&world, "VolumeLost").await;
    ends("VolumeLost").await;

    world.edit("pods", "rivven-x-0", |pod| {
        pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["message"] =
            json!(r#"{"damaged": "orders/0 rivven.io/confirm-damage=other"}"#);
    });
    ends("VolumeDamaged").await;

    world.record(CLUSTERS, "x", LOST, "orders/0 from offset 7");
    ends("RecordsLost").await;

    for (restored, reason) in [
        ("20200101T020000Z", "RestoredRecordsKept"),
        ("20200101T020000Z (no records)", "NothingRestored"),
        ("20200101T020000Z without audit", "RestoreIncomplete"),
    ] {
        world.annotate(CLUSTERS, "x", "rivven.io/restored", Some(restored));
        world.settle().await.unwrap();
        confirm(&terminal, reason);
        world.settle().await.unwrap();
    }
    // A healthy cluster has a canary too.
    terminal.run("confirm").assert(0, &["Nothing waits"]);
    let refused = terminal.run("confirm cluster/x RecordsGone");
    refused.assert_error("has no RecordsGone");
}

#[tokio::test(start_paused = true)]
async fn brokers_without_their_volumes_form_a_new_cluster() {
    let world = World::<Clustered>::with_ready(clustered()).await;
    for ordinal in 0..3 {
        world.delete(CLAIMS, &format!("data-rivven-x-{ordinal}"));
        world.delete("pods", &format!("rivven-x-{ordinal}"));
    }
    until_reason(&world, "MembershipLost").await;
    confirm(&Terminal::at(&world.sim), "MembershipLost");
    as_wanted(&world).await;
}

#[tokio::test(start_paused = true)]
async fn the_losses_of_backups_and_sinks_are_confirmed_one_by_one() {
    const POINTS: [&str; 3] = ["20191229T020000Z", "20191230T020000Z", "20191231T020000Z"];
    let world: World = World::with_ready(released()).await;
    let result = json!({
        "point": "20200101T020000Z", "records": 0, "bytes": 0, "gaps": 0, "protected": POINTS,
        "missed": { "id": "gap-7", "records": 5, "offsets": "log/0 0-4" },
    });
    world.behave(move |pod: &Value| {
        let is_backup = pod["metadata"]["labels"]["rivven.io/backup"].is_string();
        is_backup.then(|| Behaviour::EndsWith(0, result.to_string()))
    });
    world.apply(backup(&json!({})));
    world.annotate(BACKUPS, "b", "rivven.io/confirm-loss", Some(POINTS[0]));
    let sink =
        json!({ "name": "out", "connector": "stdout", "topics": ["t"], "consumerGroup": "g" });
    world.apply(connect(&json!({ "sinks": [sink] })));
    world.record(CONNECTS, "p", "rivven.io/undelivered", "{}");

    let terminal = Terminal::at(&world.sim);
    for reason in [
        "RecordsNotSaved",
        "RecordsGone",
        "UndeliveredRecordsDeleted",
    ] {
        world.settle().await.unwrap();
        confirm(&terminal, reason);
    }
    world.settle().await.unwrap();
    assert_eq!(world.status(BACKUPS, "b")["reason"], "AsWanted");
    terminal.run("confirm").assert(0, &["Nothing waits"]);
}

#[tokio::test(start_paused = true)]
async fn the_damaged_files_of_a_backup_a_restore_and_a_rebuild_are_confirmed() {
    const RESTORES: &str = "rivvenrestores.rivven.io";
    const DAMAGED: &str =
        "set rivven.io/confirm-damage=files-1a; rivven.io/confirm-damage=other is damaged";
    let world: World = World::with_ready(released()).await;
    let terminal = Terminal::at(&world.sim);
    let saved = json!({
        "point": "20200101T020000Z", "records": 9, "bytes": 9, "gaps": 0,
        "missed": { "id": "gap-1", "records": 2, "damaged": "data/a is damaged" },
    });
    let saved = Behaviour::EndsWith(0, saved.to_string());
    ends(&world, "create", saved.clone());
    world
        .apply_and_settle(backup(&json!({ "schedule": "0 3 * * *" })))
        .await;
    terminal.run("confirm").assert(1, &["data/a is damaged"]);
    confirm(&terminal, "RecordsNotSaved");

    ends(&world, "restore", Behaviour::EndsWith(6, DAMAGED.into()));
    world.behave(move |pod| {
        pod["spec"]
            .to_string()
            .contains(r#""files-1a""#)
            .then(|| saved.clone())
    });
    world.apply_and_settle(restore(&json!({}))).await;
    assert_eq!(
        world.status(RESTORES, "r")["confirmations"][0]["id"],
        "files-1a"
    );
    confirm(&terminal, "RestoreFailed");
    world.settle().await.unwrap();
    assert_eq!(world.phase(RESTORES, "r"), "Ready");
    assert!(world.status(RESTORES, "r")["confirmations"].is_null());

    change(
        &world,
        &json!({ "storage": { "rebuild": { "backupRef": { "name": "b" } } } }),
    );
    world.settle().await.unwrap();
    world.delete(CLAIMS, "data-rivven-x-0");
    world.delete("pods", "rivven-x-0");
    until_reason(&world, "VolumeLost").await;
    terminal.run("rebuild x").assert(0, &[]);
    until_reason(&world, "RestoreFailed").await;
    world.settle().await.unwrap();
    confirm(&terminal, "RestoreFailed");
    until_reason(&world, "RecordsLost").await;
}

#[test]
fn only_the_loss_that_was_named_is_confirmed() {
    let sim = model();
    let lose = |what: &str| {
        let why = ("AsWanted", "");
        let mut cluster = with_status("RivvenCluster", ("shop", "x"), &json!({}), "Ready", why);
        cluster["status"]["confirmations"] = json!([{
            "reason": "RecordsLost", "message": what, "annotation": "rivven.io/confirm-loss", "id": format!("loss-{}", what.len()),
        }]);
        put(&sim, vec![cluster]);
    };
    lose("first\u{1b}[2J");
    let terminal = Terminal::at(&sim);
    for (arguments, code, phrase) in [
        ("", 0, "in namespace default"),
        ("-n shop rivvencluster.rivven.io/x", 1, r"first\u{1b}[2J"),
        ("-n shop cluster/x RecordsGone", 2, "it has RecordsLost"),
        ("-n shop backup/x RecordsLost", 2, "not found"),
        ("-n shop x RecordsLost", 2, "cluster/NAME"),
        ("-n shop cluster/../x RecordsLost", 2, "a-z"),
        ("-A cluster/x RecordsLost", 2, "cannot be used with"),
    ] {
        let output = terminal.run(&format!("confirm {arguments}"));
        output.assert(code, &[phrase]);
    }
    let outdated = offered(&terminal, "RecordsLost");
    lose("second\nfirst");
    terminal.shell(&outdated).assert_error("has changed");
    assert_eq!(sim.log().of(USER).writes().0.len(), 0);

    let confirmed = terminal.run("confirm -n shop cluster/x RecordsLost");
    confirmed.assert(0, &["second first"]);
    terminal.run("confirm -A").assert(0, &["Nothing waits"]);
    terminal.forbid(&["/apis/rivven.io/v1alpha1/rivvenbackups"]);
    terminal.run("confirm -A").assert_error("forbidden");
}

#[test]
fn the_id_comes_from_its_field_and_a_missing_list_is_not_an_empty_one() {
    const GAPS: &str = "rivven.io/confirm-gaps";
    let entry = |annotation| json!([{ "reason": "RecordsNotSaved", "message": "m", "annotation": annotation, "id": "gap-2" }]);
    for (confirmations, written) in [
        (entry(GAPS), json!({ GAPS: "gap-2" })),
        (Value::Null, Value::Null),
        (json!([]), Value::Null),
        (entry("rivven.io/take-over-archive"), Value::Null),
    ] {
        let sim = model();
        let why = ("RecordsNotSaved", "run: rivven.io/confirm-gaps=gap-1");
        let mut backup = with_status(
            "RivvenBackup",
            ("default", "b"),
            &json!({}),
            "Degraded",
            why,
        );
        let is_unlisted = confirmations.is_null();
        let is_unknown = confirmations[0].is_object() && written.is_null();
        backup["status"]["confirmations"] = confirmations;
        put(&sim, vec![backup]);
        if is_unlisted {
            let listed = Terminal::at(&sim).run("confirm");
            listed.assert(1, &["its status does not say"]);
        }
        let confirmed = Terminal::at(&sim).run("confirm backup/b RecordsNotSaved");
        if is_unknown {
            confirmed.assert_error("which this plugin cannot confirm");
            let listed = Terminal::at(&sim).run("confirm");
            listed.assert(1, &["reports RecordsNotSaved"]);
        }
        let stored = sim.get(BACKUPS, "default", "b").unwrap();
        assert_eq!(stored["metadata"]["annotations"], written);
    }
}
