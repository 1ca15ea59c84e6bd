//! Backups, with the real operator on the Kubernetes model. The first backup runs immediately and
//! only once, the CronJob starts later backups, and the status reports each result.

use std::time::Duration;

use crate::changes::mistakes;
use crate::continuous::followed;
use crate::support::broker::Fleet;
use crate::support::{
    BACKUPS, CLUSTERS, OPERATOR, World, assert_message, backup, cluster, condition, items, replace,
    until,
};
use k8s_openapi::ByteString;
use rivven_sim::Behaviour;
use serde_json::{Value, json};

const NAME: &str = "rivven-backup-b";

fn status(world: &World<Fleet>) -> Value {
    world.get(BACKUPS, "b")["status"].take()
}

/// Returns the backup's phase and reason.
fn stands(world: &World<Fleet>) -> (String, String) {
    let status = status(world);
    let [phase, reason] =
        ["phase", "reason"].map(|field| status[field].as_str().unwrap_or_default());
    (phase.to_owned(), reason.to_owned())
}

fn is(world: &World<Fleet>, phase: &str, reason: &str) {
    let wanted = (phase.to_owned(), reason.to_owned());
    assert_eq!(stands(world), wanted, "{:#}", status(world));
}

/// Makes a pod exit with a `rivven-backup` result that reports these numbers of records and gaps.
fn saved(records: u64, gaps: u64) -> Behaviour {
    let reported =
        json!({ "point": "20200101T020000Z", "records": records, "bytes": 7, "gaps": gaps });
    Behaviour::EndsWith(0, reported.to_string())
}

/// Sets the outcome of backup pods from now on.
fn backups_end(world: &World<Fleet>, how: Behaviour) {
    let is_backup = |pod: &Value| pod["metadata"]["labels"]["rivven.io/backup"].is_string();
    world.behave(move |pod| is_backup(pod).then(|| how.clone()));
}

/// Starts an operator with a Ready cluster and a backup.
async fn begun(spec: &Value, how: Behaviour) -> World<Fleet> {
    let mut world = World::<Fleet>::new(1);
    backups_end(&world, how);
    world.start(|_| {});
    world.apply(cluster(&json!({ "replicas": 1 })));
    world.settle().await.unwrap();
    world.apply_and_settle(backup(spec)).await;
    world
}

fn change(world: &World<Fleet>, spec: &Value) {
    world.change("RivvenBackup", "b", spec);
}

fn there(world: &World<Fleet>, resource: &str) -> Option<Value> {
    world.find(resource, NAME)
}

/// The number of backup pods that were ever created.
fn made(world: &World<Fleet>) -> usize {
    let history = world.sim.history();
    let backups = history.iter().filter(|change| {
        change.key.plural == "pods" && change.key.name.starts_with(NAME) && change.before.is_none()
    });
    backups.count()
}

/// Creates a Job from the CronJob, like its controller or `kubectl create job --from`.
pub async fn run(world: &World<Fleet>, name: &str) {
    let cron_job = there(world, "cronjobs.batch").unwrap();
    let template = &cron_job["spec"]["jobTemplate"];
    let mut job = json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": template["metadata"], "spec": template["spec"] });
    job["metadata"]["name"] = json!(name);
    job["metadata"]["namespace"] = json!("default");
    job["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "batch/v1", "kind": "CronJob", "name": NAME, "uid": cron_job["metadata"]["uid"], "controller": true,
    }]);
    world.apply_and_settle(job).await;
}

#[tokio::test(start_paused = true)]
async fn a_correction_replaces_a_run_that_waits_but_not_one_that_works() {
    let world = begun(&json!({ "schedule": "0 3 * * *" }), saved(1, 0)).await;
    let with_memory = async |memory: &str| {
        change(
            &world,
            &json!({ "resources": { "requests": { "memory": memory } } }),
        );
        world.settle().await.unwrap();
    };
    backups_end(&world, saved(2, 0));
    world.behave(mistakes);
    with_memory("1Ti").await;
    run(&world, "waits").await;
    with_memory("1Gi").await;
    assert!(world.find("jobs.batch", "waits").is_none());
    is(&world, "Ready", "AsWanted");
    assert_eq!((&status(&world)["records"], made(&world)), (&json!(2), 2));

    backups_end(&world, Behaviour::Ok);
    run(&world, "works").await;
    with_memory("2Gi").await;
    assert!(world.find("jobs.batch", "works").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_first_backup_that_waits_gets_the_corrected_placement_of_its_cluster() {
    let world = begun(&json!({}), Behaviour::Unschedulable("a taint".to_owned())).await;
    world.behave(|pod| {
        let is_tolerant = pod["spec"]["tolerations"].to_string().contains("dedicated");
        (is_tolerant && pod["spec"]["containers"][0]["args"][0] == "create").then(|| saved(1, 0))
    });
    let tolerations = json!({ "tolerations": [{ "key": "dedicated", "operator": "Exists" }] });
    world.change("RivvenCluster", "x", &tolerations);
    until(&world, "a backup", |_| status(&world)["records"] == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_operator_vouches_for_its_own_pods_and_not_for_restored_ones() {
    let world = followed().await;
    let vouched = || {
        let is_vouched = |it: &Value| it["annotations"]["rivven.io/vouched-uid"] == it["uid"];
        world
            .each("pods", "/metadata")
            .into_iter()
            .filter(is_vouched)
            .count()
    };
    run(&world, "scheduled").await;
    assert_eq!(vouched(), 3, "the follower and both runs");

    let restored = [world.get("deployments.apps", NAME), world.get(BACKUPS, "b")];
    world.delete(BACKUPS, "b");
    world.settle().await.unwrap();
    for mut object in restored {
        let is_kept = |key: &str| ["name", "labels", "annotations"].contains(&key);
        object["metadata"]
            .as_object_mut()
            .unwrap()
            .retain(|key, _| is_kept(key));
        world.apply_and_settle(object).await;
    }
    assert_eq!(
        world.list("pods").len(),
        2,
        "the broker and the restored follower"
    );
    assert_eq!(vouched(), 0);
}

#[tokio::test(start_paused = true)]
async fn one_time_backup_never_runs_again() {
    let mut world = begun(&json!({}), saved(12, 0)).await;
    is(&world, "Ready", "AsWanted");
    let shown = status(&world);
    assert_eq!(
        (&shown["records"], &shown["bytes"], &shown["gaps"]),
        (&json!(12), &json!(7), &json!(0))
    );
    assert_eq!(shown["recoverableUntil"], "2020-01-01T02:00:00Z");
    assert!(shown["lastSuccess"].is_string() && shown["next"].is_null());
    assert!(there(&world, "cronjobs.batch").is_none());
    assert_eq!(made(&world), 1);
    let before = world.log().0.len();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(
        world.log().0.len(),
        before,
        "a backup at rest is silent: {:?}",
        world.log().lines().last()
    );

    // The backup does not run again after Job deletion, operator restart or object replacement.
    world.delete("jobs.batch", NAME);
    world.settle().await.unwrap();
    world.restart();
    let file = backup(&json!({ "retention": { "keepLast": 3 } }));
    replace(&world, &file).await;
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    assert_eq!(status(&world)["records"], 12);

    // A copy of the manifest is a different object, and runs its own backup.
    let kept = world.get(BACKUPS, "b");
    let mut restored = backup(&json!({}));
    restored["metadata"]["annotations"] =
        json!({ "rivven.io/last-backup": kept["status"]["remembered"]["rivven.io/last-backup"] });
    world.delete(BACKUPS, "b");
    world.settle().await.unwrap();
    assert!(world.find(BACKUPS, "b").is_none());
    world.apply_and_settle(restored).await;
    is(&world, "Ready", "AsWanted");
    assert_eq!(made(&world), 2);

    // Changing the archive location also starts a backup.
    change(
        &world,
        &json!({ "destination": { "url": "s3://archive/y" } }),
    );
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    assert_eq!(made(&world), 3);
}

#[tokio::test(start_paused = true)]
async fn invalid_spec_or_missing_secret_is_reported_and_creates_no_job() {
    let archive = json!({ "url": "s3://archive/x", "secretName": "keys" });
    let spec = json!({ "schedule": "every night", "destination": archive });
    let world = begun(&spec, saved(1, 0)).await;
    is(&world, "Pending", "InvalidSpec");
    assert_message(&status(&world), "not a cron expression");
    change(&world, &json!({ "schedule": "0 3 * * *" }));
    world.settle().await.unwrap();
    is(&world, "Pending", "PrerequisiteMissing");
    assert_eq!(made(&world), 0);

    let keys = json!({ "AWS_ACCESS_KEY_ID": ByteString(b"key".to_vec()) });
    world.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "keys" }, "data": keys }));
    tokio::time::sleep(Duration::from_secs(20)).await;
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");

    // The CronJob stays when the cluster is deleted.
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    is(&world, "Degraded", "ClusterNotFound");
    assert!(there(&world, "cronjobs.batch").is_some());
    world.delete(BACKUPS, "b");
    world.settle().await.unwrap();
    let left = world.sim.world();
    assert!(
        left.keys().all(|key| !key.contains(NAME)),
        "{:#?}",
        left.keys()
    );
}

#[tokio::test(start_paused = true)]
async fn backup_of_a_cluster_with_unsupported_security_is_refused() {
    let world = World::<Fleet>::started();
    let secured = json!({ "replicas": 1, "version": "0.1.0", "auth": { "enabled": true, "mechanism": "scram", "scramSecretName": "users" } });
    world.apply(cluster(&secured));
    world.apply_and_settle(backup(&json!({}))).await;
    is(&world, "Pending", "NotSupportedByOperator");
    assert_message(&status(&world), "require a login");
}

#[tokio::test(start_paused = true)]
async fn failed_first_backup_is_retried_when_its_spec_changes() {
    let denied = Behaviour::EndsWith(1, "Error: there is no such bucket".to_owned());
    let world = begun(&json!({}), denied).await;
    is(&world, "Degraded", "BackupFailed");
    let first = there(&world, "jobs.batch").unwrap();
    assert_eq!(first["status"]["conditions"][0]["type"], "Failed");
    assert_eq!(made(&world), 7);

    // A change that does not affect what is saved does not restart the backup.
    change(&world, &json!({ "suspend": true }));
    world.settle().await.unwrap();
    assert_eq!(made(&world), 7);
    backups_end(&world, saved(3, 0));
    change(
        &world,
        &json!({ "suspend": false, "destination": { "url": "s3://archive/y" } }),
    );
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    let second = there(&world, "jobs.batch").unwrap();
    assert_ne!(second["metadata"]["uid"], first["metadata"]["uid"]);
}

#[tokio::test(start_paused = true)]
async fn killed_backup_is_completed_by_the_next_pod() {
    let world = begun(&json!({}), Behaviour::Ok).await;
    is(&world, "Provisioning", "BackupRunning");
    let pod = format!("{NAME}-0");
    world.delete("pods", &pod);
    backups_end(&world, saved(3, 0));
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    assert_eq!(made(&world), 2);
}

#[tokio::test(start_paused = true)]
async fn suspended_backup_creates_no_job_until_it_is_resumed() {
    let world = begun(
        &json!({ "suspend": true, "schedule": "0 3 * * *" }),
        saved(3, 0),
    )
    .await;
    is(&world, "Pending", "BackupSuspended");
    assert!(there(&world, "jobs.batch").is_none() && there(&world, "cronjobs.batch").is_none());
    change(&world, &json!({ "suspend": false }));
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn foreign_cron_job_with_the_same_name_is_left_unchanged() {
    let mut world = World::<Fleet>::new(1);
    backups_end(&world, saved(3, 0));
    let container = json!({ "name": "c", "image": "i" });
    let template = json!({ "spec": { "template": { "spec": { "restartPolicy": "Never", "containers": [container] } } } });
    world.apply(json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": { "name": NAME, "namespace": "default" },
        "spec": { "schedule": "1 1 * * *", "jobTemplate": template },
    }));
    let foreign = there(&world, "cronjobs.batch");
    world.start(|_| {});
    world.apply(cluster(&json!({ "replicas": 1 })));
    world.apply(backup(&json!({ "schedule": "0 3 * * *" })));
    world.settle().await.unwrap();
    is(&world, "Degraded", "NameCollision");
    let mut writes = world.sim.log().of(OPERATOR).writes().0.into_iter();
    assert!(!writes.any(|entry| entry.to_string().contains("cronjobs")));
    assert_eq!(there(&world, "cronjobs.batch"), foreign);
}

#[tokio::test(start_paused = true)]
async fn a_backup_success_with_a_future_timestamp_is_ignored() {
    let world = begun(
        &json!({ "schedule": "0 3 * * *", "timeZone": "Asia/Tokyo" }),
        saved(12, 0),
    )
    .await;
    for time in ["+262142-12-31T23:59:59Z", "2999-01-01T00:00:00Z"] {
        let forged = json!({ "until": time, "at": time, "records": 0, "bytes": 0, "gaps": 0 });
        world.record(BACKUPS, "b", "rivven.io/last-backup", &forged.to_string());
        world.settle().await.unwrap();
        assert_eq!(status(&world)["recoverableUntil"], "2020-01-01T02:00:00Z");
    }
    let forged = json!({ "point": "29990101T000000Z", "records": 0, "bytes": 0, "gaps": 0 });
    backups_end(&world, Behaviour::EndsWith(0, forged.to_string()));
    run(&world, "rivven-backup-b-1").await;
    assert_eq!(status(&world)["records"], 12);
}

#[tokio::test(start_paused = true)]
async fn a_protected_restore_point_is_reported_until_its_loss_is_confirmed() {
    const POINT: &str = "20191231T020000Z";
    let reported = json!({ "point": "20200101T020000Z", "records": 0, "bytes": 0, "gaps": 0, "protected": [POINT] });
    let world = begun(
        &json!({ "schedule": "0 3 * * *" }),
        Behaviour::EndsWith(0, reported.to_string()),
    )
    .await;
    world.delete("jobs.batch", NAME);
    world.settle().await.unwrap();
    is(&world, "Degraded", "RecordsGone");
    assert!(
        status(&world)["message"]
            .as_str()
            .unwrap()
            .ends_with(&format!("rivven.io/confirm-loss={POINT}"))
    );

    world.annotate(
        BACKUPS,
        "b",
        "rivven.io/confirm-loss",
        Some(&format!("$(KEY), {POINT}")),
    );
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    let cron_job = there(&world, "cronjobs.batch").unwrap();
    let variable = cron_job.pointer("/spec/jobTemplate/spec/template/spec/containers/0/env/1");
    assert_eq!(
        variable,
        Some(&json!({ "name": "RIVVEN_BACKUP_CONFIRM_LOSS", "value": POINT }))
    );
}

#[tokio::test(start_paused = true)]
async fn a_success_recorded_by_an_earlier_release_is_ignored_on_a_copy_of_the_backup() {
    let world = begun(&json!({}), saved(12, 0)).await;
    let at = "2020-01-01T02:00:00Z";
    let earlier =
        json!({ "until": at, "at": at, "records": 12, "bytes": 7, "gaps": 0 }).to_string();
    world.delete("jobs.batch", NAME);
    world.settle().await.unwrap();
    world.record(BACKUPS, "b", "rivven.io/last-backup", &earlier);
    let mut copy = backup(&json!({}));
    copy["metadata"] =
        json!({ "name": "copy", "annotations": { "rivven.io/last-backup": earlier } });
    world.apply_and_settle(copy).await;
    assert_eq!(
        (made(&world), &status(&world)["lastSuccess"]),
        (1, &json!(at))
    );
    assert!(world.find("jobs.batch", "rivven-backup-copy").is_some());
}

#[tokio::test(start_paused = true)]
async fn the_archive_of_another_cluster_is_refused_until_ownership_is_transferred() {
    let error = format!("{} the way out", "a long cause ".repeat(25));
    let world = begun(
        &json!({ "schedule": "0 2 * * 7" }),
        Behaviour::EndsWith(3, error),
    )
    .await;
    is(&world, "Degraded", "ArchiveOwnedByAnotherCluster");
    assert!(
        status(&world)["message"]
            .to_string()
            .contains("the way out")
    );
    backups_end(&world, saved(1, 0));
    world.annotate(BACKUPS, "b", "rivven.io/take-over-archive", Some("old-uid"));
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    let cron_job = there(&world, "cronjobs.batch").unwrap();
    assert!(
        cron_job
            .to_string()
            .contains(r#"{"name":"RIVVEN_BACKUP_TAKE_OVER","value":"old-uid"}"#)
    );
    assert_eq!(cron_job["spec"]["schedule"], "0 2 * * 0");
}

#[tokio::test(start_paused = true)]
async fn the_first_run_after_a_rebuild_from_another_archive_only_counts_its_gaps() {
    let world = begun(&json!({ "schedule": "0 3 * * *" }), saved(30, 0)).await;
    world.pass(10).await;
    let rebuilt = json!({ "cluster": world.uid(CLUSTERS, "x"), "stage": "Off", "rebuiltAt": world.sim.now() });
    world.record(
        CLUSTERS,
        "x",
        "rivven.io/rebuild-state",
        &rebuilt.to_string(),
    );
    world.pass(10).await;
    for (job, gaps, phase, reason) in [
        ("rivven-backup-b-1", 6_900_000, "Ready", "AsWanted"),
        ("rivven-backup-b-2", 6_900_003, "Degraded", "RecordsMissing"),
    ] {
        backups_end(&world, saved(35, gaps));
        run(&world, job).await;
        is(&world, phase, reason);
        assert_eq!(status(&world)["gaps"], gaps);
    }
}

#[tokio::test(start_paused = true)]
async fn a_successful_backup_reports_failed_pruning_and_incomplete_data() {
    for (field, phase, reason) in [
        ("notPruned", "Ready", "PruningFailed"),
        ("incomplete", "Degraded", "BackupIncomplete"),
    ] {
        let result = json!({ "point": "20200101T020000Z", "records": 1, "bytes": 7, "gaps": 0, field: "the cause" });
        let status = status(&begun(&json!({}), Behaviour::EndsWith(0, result.to_string())).await);
        assert!(
            status["phase"] == phase && status["lastSuccess"].is_string(),
            "{status:#}"
        );
        let mut conditions = items(&status["conditions"]);
        assert!(
            conditions.any(|it| it["reason"] == reason && it.to_string().contains("the cause"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn backups_and_restores_inherit_broker_scheduling_unless_they_override_it() {
    let world = begun(
        &json!({ "schedule": "0 3 * * *", "nodeSelector": {} }),
        saved(1, 0),
    )
    .await;
    let term = json!({ "matchExpressions": [{ "key": "zone", "operator": "Exists" }] });
    let brokers = json!({
        "tolerations": [{ "key": "dedicated", "operator": "Exists" }],
        "nodeSelector": { "disk": "fast" },
        "priorityClassName": "high",
        "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } } },
    });
    crate::support::change(&world, &brokers);
    world.settle().await.unwrap();
    world.apply(crate::support::restore(
        &json!({ "until": "2020-01-01T09:00:00Z" }),
    ));
    world.settle().await.unwrap();
    let backup = there(&world, "cronjobs.batch").unwrap()["spec"]["jobTemplate"].take();
    let restore = world.get("jobs.batch", "rivven-restore-r");
    for (field, value) in brokers.as_object().unwrap() {
        assert_eq!(restore["spec"]["template"]["spec"][field], *value);
        assert_eq!(
            backup["spec"]["template"]["spec"][field] == *value,
            field != "nodeSelector"
        );
    }
    assert!(
        restore
            .to_string()
            .contains(r#""--until","2020-01-01T09:00:00Z""#)
    );
}

#[tokio::test(start_paused = true)]
async fn backups_and_restores_inherit_pull_secrets_and_assigned_ids_unless_they_have_their_own() {
    let mut world = begun(&json!({ "schedule": "0 3 * * *" }), saved(1, 0)).await;
    let secrets = json!([{ "name": "registry" }]);
    world.secret("registry", &[(".dockerconfigjson", "{}")]);
    let brokers =
        json!({ "imagePullSecrets": secrets, "securityContext": { "assignedByPlatform": true } });
    crate::support::changed(&world, brokers).await;
    world
        .apply_and_settle(crate::support::restore(&json!({})))
        .await;
    let secrets_and_user = |job: &Value| {
        let pod = &job["spec"]["template"]["spec"];
        json!([pod["imagePullSecrets"], pod["securityContext"]["runAsUser"]])
    };
    let of_backup = |world: &World| {
        secrets_and_user(&there(world, "cronjobs.batch").unwrap()["spec"]["jobTemplate"])
    };
    let restore = world.get("jobs.batch", "rivven-restore-r");
    assert_eq!(secrets_and_user(&restore), json!([secrets, null]));

    for (image, expected) in [
        ("localhost:5000/operator", &Value::Null),
        ("operator:next", &secrets),
    ] {
        world.image = image;
        world.restart();
        world.settle().await.unwrap();
        assert_eq!(of_backup(&world), json!([expected, null]), "{image}");
    }

    let own = json!({ "serviceAccountName": "default", "securityContext": { "runAsUser": 1000 } });
    world.change("RivvenBackup", "b", &own);
    world.settle().await.unwrap();
    assert_eq!(of_backup(&world), json!([null, 1000]));
}

#[tokio::test(start_paused = true)]
async fn records_missed_by_a_backup_are_reported_until_the_gap_is_confirmed() {
    let missed = crate::continuous::missed("gap-7", 150);
    let reported = json!({ "point": "20200101T020000Z", "records": 50, "bytes": 7, "gaps": 150, "missed": missed });
    let how = Behaviour::EndsWith(0, reported.to_string());
    let world = begun(&json!({ "schedule": "0 3 * * *" }), how).await;
    is(&world, "Degraded", "RecordsNotSaved");
    assert_eq!(status(&world)["gaps"], 150);
    let metrics = world.scrape();
    let is_counted = |line: &str| line.starts_with("rivven_backup_gaps{") && line.ends_with(" 150");
    assert!(metrics.lines().any(is_counted));

    world.annotate(BACKUPS, "b", "rivven.io/confirm-gaps", Some("gap-7"));
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    assert_eq!(status(&world)["gaps"], 0);
}

#[tokio::test(start_paused = true)]
async fn the_status_has_the_check_of_the_archive_and_the_files_that_it_could_not_repair() {
    let missed =
        json!({ "id": "gap-7", "records": 5, "offsets": "", "damaged": "data/a is damaged" });
    let read_back = json!({ "days": 45, "repaired": "data/b is missing" });
    let reported = json!({ "point": "20200101T020000Z", "records": 50, "bytes": 7, "gaps": 5, "missed": missed, "readBack": read_back });
    let spec = json!({ "schedule": "0 3 * * *", "readBackMiBPerDay": 10 });
    let world = begun(&spec, Behaviour::EndsWith(0, reported.to_string())).await;
    let limit = r#"{"name":"RIVVEN_BACKUP_READ_BACK_MIB_PER_DAY","value":"10"}"#;
    assert!(
        there(&world, "cronjobs.batch")
            .unwrap()
            .to_string()
            .contains(limit)
    );
    assert_message(
        &condition(&status(&world), "ArchiveComplete"),
        "the archive lacks the content of files that cannot be read (data/a is damaged)",
    );

    world.annotate(BACKUPS, "b", "rivven.io/confirm-gaps", Some("gap-7"));
    world.settle().await.unwrap();
    is(&world, "Ready", "AsWanted");
    for part in ["takes about 45 days", "again, because data/b is missing"] {
        assert_message(&status(&world), part);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_meets_damaged_files_starts_again_only_with_their_confirmation() {
    const RESTORES: &str = "rivvenrestores.rivven.io";
    let world = begun(&json!({}), saved(1, 0)).await;
    world.behave(|pod| {
        let container = &pod["spec"]["containers"][0];
        let result =
            json!({ "written": 3, "missed": { "records": 2, "damaged": "data/a is damaged" } });
        (container["args"][0] == "restore").then(|| {
            if container["env"].to_string().contains("files-1") {
                Behaviour::EndsWith(0, result.to_string())
            } else {
                Behaviour::EndsWith(6, "rivven.io/confirm-damage=files-1".to_owned())
            }
        })
    });
    world
        .apply_and_settle(crate::support::restore(&json!({})))
        .await;
    let status = || world.get(RESTORES, "r")["status"].take();
    assert_message(&status(), "no further attempt follows");
    world.annotate(RESTORES, "r", "rivven.io/confirm-damage", Some("files-1"));
    until(&world, "the restore", |_| status()["phase"] == "Ready").await;
    assert_message(
        &condition(&status(), "RestoreComplete"),
        "deleted keys can return",
    );
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn scheduled_backups_run_from_a_cron_job_and_are_reported() {
        let nightly = json!({ "schedule": "0 3 * * *", "timeZone": "Europe/Berlin" });
        let world = begun(&nightly, saved(12, 0)).await;
        is(&world, "Ready", "AsWanted");
        let cron_job = there(&world, "cronjobs.batch").unwrap()["spec"].clone();
        assert_eq!(
            (
                &cron_job["schedule"],
                &cron_job["timeZone"],
                &cron_job["suspend"]
            ),
            (&json!("0 3 * * *"), &json!("Europe/Berlin"), &json!(false))
        );
        assert!(status(&world)["next"].is_string());

        run(&world, "rivven-backup-b-1").await;
        assert_eq!(made(&world), 2);
        // The status reports lost records until a backup finds no new gaps.
        backups_end(&world, saved(9, 3));
        run(&world, "rivven-backup-b-2").await;
        is(&world, "Degraded", "RecordsMissing");
        assert_eq!(status(&world)["gaps"], 3);
        run(&world, "rivven-backup-b-3").await;
        is(&world, "Ready", "AsWanted");

        backups_end(
            &world,
            Behaviour::EndsWith(1, "Error: access is denied".to_owned()),
        );
        run(&world, "rivven-backup-b-4").await;
        is(&world, "Degraded", "BackupFailed");
        let shown = status(&world);
        assert_message(&shown, "access is denied");
        assert_eq!(shown["gaps"], 3, "of the last one that succeeded");
        backups_end(&world, saved(10, 3));
        run(&world, "rivven-backup-b-5").await;
        is(&world, "Ready", "AsWanted");

        // No backup runs, because the model has no CronJob controller.
        world.sim.advance(Duration::from_hours(30));
        tokio::time::sleep(Duration::from_mins(1)).await;
        world.settle().await.unwrap();
        is(&world, "Degraded", "BackupOverdue");
        change(&world, &json!({ "suspend": true }));
        world.settle().await.unwrap();
        is(&world, "Ready", "BackupSuspended");
        assert_eq!(
            there(&world, "cronjobs.batch").unwrap()["spec"]["suspend"],
            true
        );
        change(&world, &json!({ "suspend": false }));
        world.settle().await.unwrap();
        is(&world, "Ready", "AsWanted");

        let before = world.log().writes().0.len();
        tokio::time::sleep(Duration::from_mins(10)).await;
        assert_eq!(world.log().writes().0.len(), before, "silent at rest");
        change(&world, &json!({ "schedule": Value::Null }));
        world.settle().await.unwrap();
        assert!(there(&world, "cronjobs.batch").is_none());
        is(&world, "Ready", "AsWanted");
    }
}
