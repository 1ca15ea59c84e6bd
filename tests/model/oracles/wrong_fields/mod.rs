//! Each field of each kind is made wrong in turn. What ran keeps running, a refusal is visible, the correction
//! alone leads back to a working installation, and a stop needs no valid spec.

mod installation;
mod mistakes;
mod states;
mod visibility;

use rivven_contract::pattern::matches;
use serde_json::{Value, json};

use self::installation::{
    BACKUP, KINDS, RESTORE, USER, Work, install, set_spec, unready, wait, work,
};
use self::mistakes::CATALOG;
use self::visibility::Seen;
use crate::backups::run;
use crate::level::few;
use crate::support::connects::active_twice;
use crate::support::play::{CLUSTER, CONNECT, Subject, TOPIC};
use crate::support::{World, condition};

/// What a wrong edit may stop: patterns for the operator's verdict with the field, and for the [`work`].
const EXCEPTIONS: &[(&str, &str)] = &[
    // The edit also takes a right away, and a revocation never waits for a valid spec.
    ("* RivvenUser.roles", "right of app *"),
    ("* RivvenUser.groups", "right of app *"),
    ("* RivvenTopic.acls.*", "right of app *"),
    // A connector under another name is a removed one, whose worker restarts without it.
    ("* RivvenConnect.s*s.name", "*"),
    // A mask never fails open, and the edit may have been meant to hide a column.
    ("* RivvenConnect.sources*.tables.*", "*"),
    ("* RivvenConnect.sources.config", "*"),
    // Rights follow the topics of an accepted spec.
    ("accepted *.topics.include", "right of *:*"),
    // These pods are not tried first. They serve no client, and continue where they were stopped.
    ("accepted RivvenBackup.*", "pod of rivven-backup-b"),
    ("accepted RivvenRestore.*", "pod of rivven-restore-r"),
];

/// Only the real pod shows that these are wrong, so it restarts for the edit and for its rollback.
const ROLLED_BACK: [&str; 2] = [
    "*.topologySpreadConstraints",
    "RivvenCluster.config.logLevel",
];

/// Returns what the edit of a `field` has stopped. A refused edit must not restart or alter anything either.
fn harmed(world: &World, (_, resource, name): Subject, field: &str, before: &Work) -> Vec<String> {
    let status = world.status(resource, name);
    let is_refused = condition(&status, "SpecAccepted")["status"] == "False"
        || status["reason"] == "ConnectorRefused";
    let edit = format!(
        "{} {field}",
        if is_refused { "refused" } else { "accepted" }
    );
    let may_restart = !is_refused || ROLLED_BACK.iter().any(|it| matches(it, field));
    let now = work(world);
    let is_kept = |name: &String| {
        now.get(name)
            .is_some_and(|it| may_restart || *it == before[name])
    };
    let is_excepted = |name: &str| {
        EXCEPTIONS
            .iter()
            .any(|it| matches(it.0, &edit) && matches(it.1, name))
    };
    let harmed = before.keys().filter(|it| !is_kept(it) && !is_excepted(it));
    harmed
        .map(|name| format!("{name} ({})", status["reason"]))
        .collect()
}

/// Stops an object, or deletes one that has no field for that. Returns patterns for the work that must end.
fn stop(world: &World, subject @ (kind, resource, name): Subject) -> &'static [&'static str] {
    let (field, ends): (_, &[&str]) = match subject {
        CLUSTER => (Some(json!({ "stopped": true })), &["pod of rivven-x"]),
        CONNECT => (
            Some(json!({ "replicas": 0 })),
            &["pod of source/*", "pod of sink/*"],
        ),
        BACKUP => (
            Some(json!({ "suspend": true })),
            &["pod of rivven-backup-b", "schedule"],
        ),
        RESTORE => (None, &["pod of rivven-restore-r"]),
        TOPIC => (None, &["right of app to Read orders"]),
        USER => (None, &["login app"]),
        _ => panic!("say how a {kind} stops"),
    };
    match field {
        Some(field) => world.change(kind, name, &field),
        None => world.delete(resource, name),
    }
    ends
}

async fn check(subject: Subject, field: &str, wrong: &Value) -> Result<(), String> {
    let world = &install(subject).await;
    let before = work(world);
    let seen = Seen::of(world, subject);

    set_spec(world, subject, wrong);
    // The operator is also idle while it waits for a check.
    world.pass(60).await;
    wait(world, "the edit harms", || {
        harmed(world, subject, field, &before)
    })
    .await?;
    seen.check_edit(world, subject, field)?;
    if subject == BACKUP {
        run(world, "scheduled").await;
    }

    set_spec(world, subject, &CATALOG["specs"][subject.0]);
    wait(world, "after the correction", || {
        let now = work(world);
        let missing = before.keys().filter(|it| !now.contains_key(*it));
        missing.cloned().chain(unready(world)).collect()
    })
    .await?;

    set_spec(world, subject, wrong);
    world.settle().await?;
    let ends = stop(world, subject);
    assert!(
        ends.iter()
            .all(|end| before.keys().any(|it| matches(end, it))),
        "{:?}",
        before.keys()
    );
    wait(world, "the stop leaves", || {
        let names = work(world).into_keys();
        names
            .filter(|it| ends.iter().any(|end| matches(end, it)))
            .collect()
    })
    .await?;
    active_twice(&world.sim, 0).map_or(Ok(()), Err)
}

/// `RIVVEN_FIELDS` selects fields by patterns with commas between them, such as `RivvenBackup.topics.*`.
async fn check_fields_of(subject: Subject) {
    let mut edits = mistakes::of(subject.0);
    assert!(!edits.is_empty());
    match std::env::var("RIVVEN_FIELDS") {
        Ok(patterns) => edits.retain(|(field, _)| patterns.split(',').any(|it| matches(it, field))),
        Err(_) => edits = few(2, edits),
    }
    let mut failed = Vec::new();
    for (field, wrong) in &edits {
        if let Err(why) = check(subject, field, wrong).await {
            println!("{field}: {why}");
            failed.push(field.as_str());
        }
    }
    println!(
        "{}: {} fields, {} failed",
        subject.0,
        edits.len(),
        failed.len()
    );
    assert!(failed.is_empty(), "RIVVEN_FIELDS={}", failed.join(","));
}

#[tokio::test(start_paused = true)]
async fn a_refused_choice_of_topics_takes_no_right_from_a_running_backup_or_restore() {
    for (subject, archive) in [(BACKUP, "destination"), (RESTORE, "source")] {
        let mut wrong = CATALOG["specs"][subject.0].clone();
        wrong["topics"] = json!({ "include": ["orders"] });
        wrong[archive]["secretName"] = json!(mistakes::TYPO);
        check(
            subject,
            &format!("{}.{archive}.secretName", subject.0),
            &wrong,
        )
        .await
        .unwrap();
    }
}

#[test]
fn the_installation_has_every_kind() {
    assert_eq!(KINDS.len(), rivven_operator::api::crds().len());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_survives_each_wrong_field() {
    check_fields_of(CLUSTER).await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_survives_each_wrong_field() {
    check_fields_of(TOPIC).await;
}

#[tokio::test(start_paused = true)]
async fn a_user_survives_each_wrong_field() {
    check_fields_of(USER).await;
}

#[tokio::test(start_paused = true)]
async fn a_connect_survives_each_wrong_field() {
    check_fields_of(CONNECT).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_survives_each_wrong_field() {
    check_fields_of(BACKUP).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_survives_each_wrong_field() {
    check_fields_of(RESTORE).await;
}
