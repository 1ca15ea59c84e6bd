//! `recover` lists the copies, and changes nothing unless all its checks pass. The game day runs it to its end.

use serde_json::{Value, json};

use crate::support::{
    BACKUPS, CLAIMS, CLUSTERS, World, backup, change, released, start_with_new_claim, text,
    until_reason,
};
use crate::terminal::{Output, Terminal, USER, execute};

const CLAIM: &str = "data-rivven-x-0";
const RECOVERY: &str = "rivven.io/recovery";
const VOLUMES: &str = "persistentvolumes";

fn volume(world: &World, name: &str, claim: (&str, &str), phase: &str) {
    world.sim.apply(json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name },
        "spec": {
            "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": if phase == "Bound" { "Delete" } else { "Retain" },
            "claimRef": { "namespace": "default", "name": claim.0, "uid": claim.1 },
        },
    }));
    world
        .sim
        .edit(VOLUMES, "", name, |it| it["status"]["phase"] = json!(phase));
}

fn present(world: &World) -> String {
    text(&world.get(CLAIMS, CLAIM)["spec"]["volumeName"])
}

/// Runs a command whose lines are not wrapped.
fn piped(terminal: &Terminal, arguments: &str) -> Output {
    execute(terminal.command(arguments).env_remove("COLUMNS"))
}

fn first_command(list: &str) -> &str {
    let mut commands = list.lines().filter_map(|it| it.strip_prefix("  Command: "));
    commands.next().unwrap_or_default()
}

/// Does what a stopped operator would do for `storage.rebuild`, with this status of the backup.
fn prepare_rebuild(world: &World, status: &Value) {
    world.apply(backup(&json!({})));
    world
        .sim
        .edit(BACKUPS, "default", "b", |it| it["status"] = status.clone());
    change(
        world,
        &json!({ "storage": { "rebuild": { "backupRef": { "name": "b" } } } }),
    );
    let state = json!({ "cluster": world.uid(CLUSTERS, "x"), "stage": "Protected" });
    world.record(CLUSTERS, "x", "rivven.io/rebuild-state", &state.to_string());
}

/// A broker that has started on a new volume. Returns the names of the old and the new one.
async fn started_empty() -> (World, String, String) {
    let world: World = World::with_ready(released()).await;
    let old = present(&world);
    start_with_new_claim(&world).await;
    until_reason(&world, "RecordsGone").await;
    world.settle().await.unwrap();
    let new = present(&world);
    volume(&world, "earlier", (CLAIM, "gone"), "Released");
    volume(&world, &old, (CLAIM, "gone"), "Released");
    volume(&world, &new, (CLAIM, &world.uid(CLAIMS, CLAIM)), "Bound");
    volume(&world, "of-database", ("database", "live"), "Bound");
    (world, old, new)
}

#[tokio::test(start_paused = true)]
async fn the_list_begins_with_the_volume_that_had_the_records_even_if_volumes_cannot_be_read() {
    let (world, old, new) = started_empty().await;
    let terminal = Terminal::at(&world.sim);
    let listed = terminal.run("recover x");
    let places = [old.as_str(), &new, "volume earlier"].map(|it| listed.out.find(it).unwrap());
    assert!(
        places.is_sorted() && !listed.out.contains("of-database"),
        "{listed:?}"
    );
    listed.assert_printed(0, "from before the broker started empty");

    terminal.forbid(&["/api/v1/persistentvolumes"]);
    let listed = terminal.run("recover x");
    listed.assert_printed(2, "The released volumes are unknown");
    listed.assert_printed(2, &format!("--volume {old}"));
    assert!(world.sim.log().of(USER).writes().0.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_list_begins_before_a_loss_only_until_a_recovery_has_ended_it() {
    const FIRST: &str = "2020-01-01T01:00:00Z";
    const SECOND: &str = "2020-01-01T02:00:00Z";
    let mut world: World = World::with_ready(released()).await;
    world.stop();
    world.apply(backup(&json!({ "continuous": {} })));
    world.sim.edit(BACKUPS, "default", "b", |it| {
        let losses = [FIRST, SECOND].map(|until| json!({ "until": until }));
        it["status"] = json!({ "losses": losses, "recoverableUntil": "2020-01-01T04:00:00Z" });
    });
    let uid = world.uid(CLUSTERS, "x");
    for (lost_at, rebuilt_at, expected) in [
        // The second loss has cost only what the broker had received since the first.
        (None, None, Some(FIRST)),
        (Some("2020-01-01T01:00:30Z"), None, Some(FIRST)),
        (None, Some("2020-01-01T03:00:00Z"), None),
        (None, Some("2020-01-01T01:30:00Z"), Some(SECOND)),
    ] {
        let canary = json!({ "cluster": uid, "created": true, "lostAt": lost_at });
        let rebuild = json!({ "cluster": uid, "stage": "Protected", "rebuiltAt": rebuilt_at });
        for (key, value) in [
            ("rivven.io/canary", canary),
            ("rivven.io/rebuild-state", rebuild),
        ] {
            world.record(CLUSTERS, "x", key, &value.to_string());
        }
        let listed = Terminal::at(&world.sim).run("recover x");
        let first = listed.out.split("The archive of backup b").nth(1).unwrap();
        assert!(
            first.contains(expected.unwrap_or("in its newest state")),
            "{listed:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_that_the_operator_has_finished_is_not_advised_at_the_next_loss() {
    let world: World = World::with_ready(released()).await;
    let request = json!({ "until": "2020-01-01T01:00:00Z" });
    let record =
        json!({ "cluster": world.uid(CLUSTERS, "x"), "request": request, "switched": true });
    world.apply(backup(&json!({})));
    change(
        &world,
        &json!({ "storage": { "rebuild": { "backupRef": { "name": "b" } } } }),
    );
    world.annotate(
        CLUSTERS,
        "x",
        "rivven.io/recovery",
        Some(&record.to_string()),
    );
    world.pass(120).await;
    let advice = || {
        let listed = Terminal::at(&world.sim).run("recover x").out;
        [text(&world.get(CLUSTERS, "x")["status"]["message"]), listed]
            .map(|it| it.contains("--until 2020"))
    };
    assert_eq!(advice(), [true; 2]);
    world.delete(CLAIMS, CLAIM);
    world.delete("pods", "rivven-x-0");
    until_reason(&world, "VolumeLost").await;
    assert_eq!(advice(), [false; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_or_declined_recovery_changes_nothing() {
    let (world, old, new) = started_empty().await;
    let (terminal, changes) = (Terminal::at(&world.sim), world.sim.history().len());
    for (flags, error) in [
        ("--volume typo", "there is no PersistentVolume typo"),
        ("--volume of-database", "claim default/database holds"),
        ("--from-backup", "the RivvenBackup of x does not exist"),
        (
            "--from-backup --until 2999-01-01T00:00:00Z",
            "in the future",
        ),
        (
            "--volume earlier --until 2020-01-01T00:00:00Z",
            "cannot be used with",
        ),
        ("--take-over earlier", "required arguments"),
    ] {
        terminal
            .run(&format!("recover x --yes {flags}"))
            .assert_error(error);
    }
    let declined = terminal.run(&format!("recover x --volume {old}"));
    declined.assert(
        1,
        &[
            &format!("volume {new} to Retain"),
            &format!("To return to it: kubectl rivven recover x --volume {new}"),
        ],
    );

    // The cluster can still be listed, but not patched.
    terminal.forbid(&["/apis/rivven.io/v1alpha1/namespaces/default/rivvenclusters/x"]);
    terminal
        .run(&format!("recover x --yes --volume {old}"))
        .assert_error("nothing was changed");
    assert_eq!(world.sim.history().len(), changes);
}

/// A cluster that is paused for a recovery onto the volume `old`, whose broker still runs. The operator has stopped.
async fn interrupted() -> World {
    let mut world: World = World::with_ready(released()).await;
    let record = json!({
        "cluster": world.uid(CLUSTERS, "x"), "request": { "volume": "old" }, "replaced": present(&world), "paused": true,
    });
    world.annotate(CLUSTERS, "x", RECOVERY, Some(&record.to_string()));
    change(&world, &json!({ "paused": true }));
    until_reason(&world, "Paused").await;
    world.stop();
    world
}

#[tokio::test(start_paused = true)]
async fn resume_abandons_a_recovery_only_while_the_broker_runs_on_its_old_claim() {
    for deleted in [None, Some((CLAIMS, CLAIM)), Some(("pods", "rivven-x-0"))] {
        let world = interrupted().await;
        let terminal = Terminal::at(&world.sim);
        let shown = terminal.run("status x").out;
        assert!(
            shown.contains("Finish the recovery") && !shown.contains("spec.paused"),
            "{shown}"
        );
        if let Some((resource, name)) = deleted {
            world.delete(resource, name);
            terminal
                .run("resume x")
                .assert_error("kubectl rivven recover x --volume old");
        } else {
            terminal
                .run("resume x")
                .assert_printed(0, "The recovery is abandoned");
        }
        let cluster = world.get(CLUSTERS, "x");
        let left = [
            &cluster["spec"]["paused"],
            &cluster["metadata"]["annotations"][RECOVERY],
        ];
        let is_erased = |it: &Value| it.is_null() || it == "";
        assert_eq!(left.map(is_erased), [deleted.is_none(); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn resume_says_that_it_cancels_nothing_once_the_volume_is_replaced() {
    let mut world: World = World::with_ready(released()).await;
    world.stop();
    let record =
        json!({ "cluster": world.uid(CLUSTERS, "x"), "replaced": "old", "switched": true });
    world.annotate(CLUSTERS, "x", RECOVERY, Some(&record.to_string()));
    let resumed = piped(&Terminal::at(&world.sim), "resume x");
    resumed.assert_printed(0, "This cancels nothing");
    resumed.assert_printed(0, "--volume old");
}

#[tokio::test(start_paused = true)]
async fn each_backup_can_rebuild_a_lost_volume_although_the_spec_names_none() {
    let mut world: World = World::with_ready(released()).await;
    world.delete(CLAIMS, CLAIM);
    world.delete("pods", "rivven-x-0");
    until_reason(&world, "VolumeLost").await;
    world.settle().await.unwrap();
    world.stop();
    for name in ["hourly", "nightly"] {
        let mut object = backup(&json!({ "destination": { "url": format!("s3://{name}/x") } }));
        object["metadata"]["name"] = json!(name);
        world.apply(object);
    }
    let terminal = Terminal::at(&world.sim);
    piped(&terminal, "recover x --from-backup").assert_error("choose one with --backup");
    let planned = piped(&terminal, "recover x --from-backup --backup nightly");
    planned.assert_printed(1, "request a rebuild from backup nightly");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_command_ends_when_somebody_else_abandons_its_recovery() {
    let (mut world, old, _) = started_empty().await;
    // The command then waits for the operator to notice its pause.
    world.stop();
    let terminal = Terminal::at(&world.sim);
    let mut first = terminal.start(&format!("recover x --yes --volume {old}"));
    let has_paused = || world.get(CLUSTERS, "x")["spec"]["paused"] == true;
    let began = std::time::Instant::now();
    while !has_paused() {
        assert!(
            began.elapsed().as_secs() < 120,
            "the command does not pause"
        );
        std::thread::yield_now();
    }
    terminal.run("resume x").assert_printed(0, "abandoned");
    let ended = first.finish();
    ended.assert_printed(
        1,
        "ends without a further change, because somebody else has",
    );
    assert!(
        !has_paused() && !ended.out.contains("To continue"),
        "{ended:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_last_volume_is_listed_and_stops_a_rebuild_after_its_claim_reference_was_cleared() {
    let (mut world, old, _) = started_empty().await;
    world.stop();
    prepare_rebuild(&world, &json!({}));
    let terminal = Terminal::at(&world.sim);
    let set_loss = |at: Value| {
        world.sim.edit(VOLUMES, "", &old, |it| {
            (it["spec"]["claimRef"], it["status"]["phase"]) = (Value::Null, json!("Available"));
        });
        let canary = json!({ "cluster": world.uid(CLUSTERS, "x"), "created": true, "volume": old, "lostAt": at });
        world.record(CLUSTERS, "x", "rivven.io/canary", &canary.to_string());
    };
    let rebuild = "recover x --from-backup --until 2020-01-01T00:00:00Z";
    set_loss(json!(world.sim.now()));
    let listed = piped(&terminal, "recover x");
    assert_eq!(
        first_command(&listed.out),
        format!("kubectl rivven recover x --volume {old}")
    );
    piped(&terminal, rebuild).assert_error(&format!("kubectl patch pv {old}"));
    let planned = piped(&terminal, &format!("recover x --volume {old}"));
    planned.assert_printed(1, &format!("bind volume {old}"));
    assert!(!planned.out.contains("did not belong"), "{planned:?}");

    // A volume that is newer than the loss is a wiped disk with the same name.
    set_loss(json!("2000-01-01T00:00:00Z"));
    piped(&terminal, rebuild).assert_printed(1, "request a rebuild");
}

#[tokio::test(start_paused = true)]
async fn an_archive_is_taken_from_a_cluster_that_runs_here_only_by_the_one_that_has_lost_it() {
    let mut world: World = World::with_ready(released()).await;
    world.stop();
    let (mut other, mut its_backup) = (released(), backup(&json!({})));
    other["metadata"]["name"] = json!("y");
    (
        its_backup["metadata"]["name"],
        its_backup["spec"]["clusterRef"]["name"],
    ) = (json!("c"), json!("y"));
    world.apply(other);
    world.apply(its_backup);
    let uid = world.uid(CLUSTERS, "y");
    let owner = json!({ "uid": uid, "cluster": "default/y", "until": "2020-01-01T04:00:00Z" });
    volume(
        &world,
        &present(&world),
        (CLAIM, &world.uid(CLAIMS, CLAIM)),
        "Bound",
    );
    let (terminal, take_over) = (
        Terminal::at(&world.sim),
        format!("recover x --from-backup --take-over {uid}"),
    );

    prepare_rebuild(&world, &json!({ "archiveOwner": owner }));
    piped(&terminal, &take_over).assert_error("still has a backup to it");
    let listed = piped(&terminal, "recover x");
    listed.assert_printed(0, "until 2020-01-01T04:00:00Z");
    assert!(!listed.out.contains("--take-over"), "{listed:?}");

    prepare_rebuild(
        &world,
        &json!({ "archiveOwner": owner, "lastSuccess": world.sim.now() }),
    );
    let take_back = format!("recover x --volume {} --take-over {uid}", present(&world));
    let listed = piped(&terminal, "recover x");
    listed.assert_printed(0, "has lost only its archive");
    listed.assert_printed(0, &take_back);
    assert!(first_command(&listed.out).starts_with("none"), "{listed:?}");
    piped(&terminal, &take_back).assert_printed(1, "take its archive over");

    prepare_rebuild(&world, &json!({ "archiveOwner": owner }));
    terminal.forbid(&["/apis/rivven.io/v1alpha1/namespaces/default/rivvenclusters/y"]);
    piped(&terminal, &take_over).assert_printed(1, "Do not take it from a cluster that runs");
    let terminal = Terminal::at(&world.sim);
    world.sim.edit(BACKUPS, "default", "c", |it| {
        it["spec"]["destination"]["url"] = json!("s3://other");
    });
    piped(&terminal, &take_over).assert_printed(1, "take its archive over");
}
