//! Restores, with the real operator: no broker starts before the whole backup is on the volume.

mod sinks;

use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::{
    CLAIMS, CLUSTERS, EVENTS, SETS, World, assert_condition, assert_in_phase, assert_message,
    assert_phase, change, changed, cluster, condition, over, replace, status, until_reason,
};
use rivven_sim::{Behaviour, Sim};
use serde_json::{Value, json};

const CLAIM: &str = "data-rivven-x-0";
const JOB: &str = "rivven-x-restore";

/// A cluster that is restored from this folder of the bucket.
pub fn restored(folder: &str, reclaim: &str) -> Value {
    let source = json!({ "url": format!("s3://archive/{folder}") });
    cluster(&json!({
        "replicas": 1, "version": "0.0.22", "restoreFrom": { "source": source },
        "storage": { "reclaimPolicy": reclaim }, "nodeSelector": { "disk": "fast" },
    }))
}

/// Sets the outcome of the Jobs that restore a volume.
pub fn restores_end(sim: &Sim, how: Behaviour) {
    let writes = |pod: &Value| {
        let labels = &pod["metadata"]["labels"];
        labels["app.kubernetes.io/component"] == "restore"
    };
    sim.behave(move |pod| writes(pod).then(|| how.clone()));
}

/// Makes a pod exit with the output of `rivven-backup restore --result`.
pub fn written() -> Behaviour {
    let described = json!({ "point": "20200101T020000Z", "records": 12 });
    Behaviour::EndsWith(0, described.to_string())
}

fn begun(file: Value, how: Behaviour) -> World<Fleet> {
    let mut world = World::<Fleet>::new(1);
    restores_end(&world.sim, how);
    world.start(|_| {});
    world.apply(file);
    world
}

fn stands(world: &World<Fleet>) -> (Value, Value) {
    let status = status(world);
    (status["phase"].clone(), status["reason"].clone())
}

#[tokio::test(start_paused = true)]
async fn the_volume_is_restored_before_the_first_broker_starts() {
    let world = begun(restored("x", "Retain"), written());
    world.settle().await.unwrap();
    assert_eq!(stands(&world), (json!("Ready"), json!("AsWanted")));

    let history = world.sim.history();
    let at = |what: &dyn Fn(&rivven_sim::Change) -> bool| {
        history.iter().position(what).expect("it happened")
    };
    let is = |change: &rivven_sim::Change, name: &str| change.key.name == name;
    let created = at(&|c| is(c, CLAIM) && c.before.is_none());
    let is_written = |pod: &Value| pod["status"]["phase"] == "Succeeded";
    let complete =
        at(&|c| c.key.name.starts_with(JOB) && c.after.as_deref().is_some_and(is_written));
    let started = at(&|c| c.key.plural == "statefulsets" && c.before.is_none());
    assert!(created < complete && complete < started);

    // The claim matches the StatefulSet's template and has no owner, so it outlives its cluster.
    let claim = world.find(CLAIMS, CLAIM).unwrap();
    let set = world.find(SETS, "rivven-x").unwrap();
    let template = &set["spec"]["volumeClaimTemplates"][0];
    assert_eq!(claim["metadata"]["labels"], template["metadata"]["labels"]);
    assert_eq!(
        claim["spec"]["resources"]["requests"],
        template["spec"]["resources"]["requests"]
    );
    assert!(claim["metadata"]["ownerReferences"].is_null());
    assert!(claim["metadata"]["annotations"]["rivven.io/restoring"].is_null());
    // A volume may be bound to the node that first uses it.
    let job = world.find("jobs.batch", JOB).unwrap();
    let pod = &job["spec"]["template"]["spec"];
    let broker = &set["spec"]["template"]["spec"];
    for field in ["nodeSelector", "affinity", "securityContext"] {
        assert_eq!(pod[field], broker[field], "{field}");
    }

    let before = world.log().0.len();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(world.log().0.len(), before, "silent at rest");

    // The restore is not repeated, because the volume's data is newer than any backup.
    for (resource, name) in [("jobs.batch", JOB), (SETS, "rivven-x")] {
        world.delete(resource, name);
        world.settle().await.unwrap();
    }
    assert_eq!(stands(&world), (json!("Ready"), json!("AsWanted")));
    assert!(world.find("jobs.batch", JOB).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_restore_of_no_records_is_reported_until_it_is_confirmed() {
    let empty = json!({ "point": "20200101T020000Z", "records": 0 });
    let how = Behaviour::EndsWith(0, empty.to_string());
    let world = begun(restored("x", "Retain"), how);
    world.settle().await.unwrap();
    assert_eq!(
        status(&world)["message"],
        "the restored backup (20200101T020000Z) had no records; 1 of 1 broker ready; warnings: NothingExpires; see the condition RecordsRestored"
    );
    let reported = condition(&status(&world), "RecordsRestored");
    assert_condition(&reported, "False", "NothingRestored");
    let events = world.list(EVENTS);
    let warns = |event: &Value| event["reason"] == "NothingRestored" && event["type"] == "Warning";
    assert!(events.iter().any(warns));

    world.confirm(CLUSTERS, "x", "NothingRestored");
    world.settle().await.unwrap();
    assert_eq!(
        status(&world)["message"],
        "1 of 1 broker ready; warnings: NothingExpires"
    );
}

#[tokio::test(start_paused = true)]
async fn a_restore_with_records_is_not_reported_as_empty() {
    let world = begun(restored("x", "Retain"), written());
    world.settle().await.unwrap();
    assert_eq!(
        status(&world)["message"],
        "1 of 1 broker ready; warnings: NothingExpires"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_result_counts_neither_as_complete_nor_as_empty() {
    let truncated = r#"{"point":"20200101T020000Z","records":12,"leftOut":"paym"#;
    for result in ["", truncated, r#"{"point":"20200101T020000Z"}"#] {
        let how = Behaviour::EndsWith(0, result.to_owned());
        let world = begun(restored("x", "Retain"), how);
        world.settle().await.unwrap();
        assert_eq!(
            status(&world)["message"],
            "the restored backup lacks an unknown number of records, perhaps none (the result of the restore Job cannot be read; see its log); 1 of 1 broker ready; warnings: NothingExpires; see the condition RestoreComplete"
        );
        let reported = condition(&status(&world), "RestoreComplete");
        assert_condition(&reported, "False", "RestoreIncomplete");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_volume_restore_is_reported_and_retried_with_another_source() {
    let full = "Error: /data could not be written and is empty again: use a larger one";
    let world = begun(
        restored("x", "Retain"),
        Behaviour::EndsWith(7, full.to_owned()),
    );
    until_reason(&world, "RestoreFailed").await;
    world.settle().await.unwrap();
    assert_eq!(stands(&world), (json!("Degraded"), json!("RestoreFailed")));
    let shown = status(&world)["message"].clone();
    assert!(
        shown.as_str().unwrap().contains("use a larger one"),
        "{shown}"
    );
    assert!(world.find(SETS, "rivven-x").is_none());

    let keyed = json!({ "source": { "url": "s3://archive/x", "secretName": "keys" } });
    changed(&world, json!({ "restoreFrom": keyed })).await;
    let shown = status(&world)["message"].clone();
    assert!(shown.as_str().unwrap().contains("keys"), "{shown}");
    change(
        &world,
        &json!({ "restoreFrom": { "source": { "secretName": null } } }),
    );

    let first = world.find(CLAIMS, CLAIM).unwrap();
    restores_end(&world.sim, written());
    changed(&world, json!({ "storage": { "size": "20Gi" } })).await;
    assert_eq!(stands(&world), (json!("Ready"), json!("AsWanted")));
    let second = world.find(CLAIMS, CLAIM).unwrap();
    assert_ne!(first["metadata"]["uid"], second["metadata"]["uid"]);
    assert_eq!(second["spec"]["resources"]["requests"]["storage"], "20Gi");
}

#[tokio::test(start_paused = true)]
async fn no_broker_starts_on_a_partial_restore_after_restore_from_is_removed() {
    let world = begun(restored("x", "Retain"), Behaviour::Ok);
    world.settle().await.unwrap();
    assert_eq!(stands(&world), (json!("Provisioning"), json!("Restoring")));
    changed(&world, json!({ "restoreFrom": null })).await;
    assert_eq!(status(&world)["reason"], "RestoreAbandoned");
    assert!(world.find("jobs.batch", JOB).is_none());
    assert!(world.find(SETS, "rivven-x").is_none());
    // The user discards the partial restore by deleting the claim.
    world.delete(CLAIMS, CLAIM);
    world.settle().await.unwrap();
    assert_eq!(stands(&world), (json!("Ready"), json!("AsWanted")));
}

#[tokio::test(start_paused = true)]
async fn deleting_a_cluster_during_its_restore_deletes_its_volume() {
    let world = begun(restored("x", "Delete"), Behaviour::Ok);
    world.settle().await.unwrap();
    assert!(world.find("jobs.batch", JOB).is_some());
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    let left = world.sim.world();
    assert!(
        left.keys().all(|key| !key.contains("rivven-x")),
        "{:#?}",
        left.keys()
    );
}

#[tokio::test(start_paused = true)]
async fn restore_for_an_untested_broker_version_is_refused() {
    let mut file = restored("x", "Retain");
    file["spec"]["version"] = json!("0.1.0");
    let world = begun(file, written());
    world.settle().await.unwrap();
    assert_eq!(
        stands(&world),
        (json!("Pending"), json!("NotSupportedByOperator"))
    );
    let shown = status(&world)["message"].clone();
    assert!(
        shown.as_str().unwrap().contains("set version to 0.0.22"),
        "{shown}"
    );
    assert!(world.find(CLAIMS, CLAIM).is_none());
}

const RESTORES: &str = "rivvenrestores.rivven.io";
const PUBLISHES: &str = "rivven-restore-r";

fn restore(spec: &Value) -> Value {
    let all = over(
        json!({ "clusterRef": { "name": "x" }, "source": { "url": "s3://archive/x" } }),
        spec,
    );
    json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenRestore",
        "metadata": { "name": "r", "namespace": "default" }, "spec": all,
    })
}

/// Sets the outcome of the Jobs that restore into a running cluster.
fn publishes_end(sim: &Sim, how: Behaviour) {
    let is_it = |pod: &Value| pod["metadata"]["labels"]["rivven.io/restore"].is_string();
    sim.behave(move |pod| is_it(pod).then(|| how.clone()));
}

fn published(written: u64) -> Behaviour {
    let described = json!({ "written": written, "there": 3, "headersLost": 1, "deleted": 5 });
    Behaviour::EndsWith(0, described.to_string())
}

fn shown(world: &World<Fleet>) -> Value {
    world.find(RESTORES, "r").unwrap()["status"].clone()
}

/// The number of Jobs that were ever created.
fn made(world: &World<Fleet>) -> usize {
    let history = world.sim.history();
    history
        .iter()
        .filter(|c| c.key.plural == "jobs" && c.key.name == PUBLISHES && c.before.is_none())
        .count()
}

#[tokio::test(start_paused = true)]
async fn records_are_written_after_a_dry_run_and_never_twice() {
    let mut world = World::<Fleet>::with(cluster(&json!({ "replicas": 1 }))).await;
    publishes_end(&world.sim, published(12));
    world.apply(restore(&json!({ "dryRun": true })));
    world.settle().await.unwrap();
    assert_in_phase(&shown(&world), "Ready");
    let message = shown(&world)["message"].clone();
    assert!(
        message.as_str().unwrap().contains("12 records would be"),
        "{message}"
    );

    let arguments = |world: &World<Fleet>| {
        world.find("jobs.batch", PUBLISHES).unwrap()["spec"]["template"]["spec"]["containers"][0]
            ["args"]
            .clone()
    };
    let is_dry = |arguments: &Value| arguments.as_array().unwrap().contains(&json!("--dry-run"));
    assert!(is_dry(&arguments(&world)));
    world.apply(restore(&json!({ "dryRun": false })));
    world.settle().await.unwrap();
    assert!(!is_dry(&arguments(&world)));
    assert_eq!(
        (&shown(&world)["written"], &shown(&world)["headersLost"]),
        (&json!(12), &json!(1))
    );
    assert_message(&shown(&world), "the broker had deleted 5");
    assert_eq!(made(&world), 2);

    // The restore is not repeated after its Job is deleted, the operator restarts, the spec changes or
    // the object is replaced.
    world.delete("jobs.batch", PUBLISHES);
    world.settle().await.unwrap();
    world.restart();
    world.apply(restore(&json!({ "point": "20200101T020000Z" })));
    world.settle().await.unwrap();
    replace(&world, &restore(&json!({}))).await;
    world.settle().await.unwrap();
    assert_in_phase(&shown(&world), "Ready");
    assert_eq!(made(&world), 2);
    let before = world.log().0.len();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(world.log().0.len(), before, "silent at rest");
}

#[tokio::test(start_paused = true)]
async fn refused_or_failed_restore_is_reported_and_retried_once_corrected() {
    let world = World::<Fleet>::with(cluster(&json!({ "replicas": 1 }))).await;
    let busy = "Error: orders holds other records";
    publishes_end(&world.sim, Behaviour::EndsWith(1, busy.to_owned()));
    let keyed = json!({ "url": "s3://archive/x", "secretName": "keys" });
    world.apply(restore(&json!({ "source": keyed })));
    world.settle().await.unwrap();
    assert_eq!(shown(&world)["reason"], "PrerequisiteMissing");
    assert_eq!(made(&world), 0);
    let plain = json!({ "url": "s3://archive/x", "secretName": null });
    world.apply(restore(&json!({ "source": plain })));
    world.settle().await.unwrap();
    let status = shown(&world);
    assert_phase(&status, "Degraded", "RestoreFailed");
    assert_message(&status, "other records");
    publishes_end(&world.sim, published(5));
    let renamed = json!({ "rename": { "orders": "orders-restored" } });
    world.apply_and_settle(restore(&renamed)).await;
    assert_eq!(shown(&world)["written"], 5, "{:#}", shown(&world));
    world.delete(RESTORES, "r");
    world.settle().await.unwrap();
    let left = world.sim.world();
    assert!(left.keys().all(|key| !key.contains(PUBLISHES)));
}

#[tokio::test(start_paused = true)]
async fn both_kinds_of_restore_pass_on_the_choice_after_a_loss_and_do_not_retry() {
    let choice =
        "the archive has an unconfirmed loss, so choose a state: set `until: 2020-01-01T01:00:00Z`";
    let how = Behaviour::EndsWith(4, choice.to_owned());
    let world = begun(restored("x", "Retain"), how.clone());
    until_reason(&world, "RestoreFailed").await;
    world.settle().await.unwrap();
    assert_message(&status(&world), choice);
    assert_message(&status(&world), "no further attempt");
    assert!(world.find(SETS, "rivven-x").is_none());

    let world = World::<Fleet>::with(cluster(&json!({ "replicas": 1 }))).await;
    publishes_end(&world.sim, how);
    world.apply_and_settle(restore(&json!({}))).await;
    assert_phase(&shown(&world), "Degraded", "RestoreFailed");
    assert_message(&shown(&world), choice);
}

#[tokio::test(start_paused = true)]
async fn both_kinds_of_restore_report_the_records_that_their_backup_has_missed() {
    let missed = crate::continuous::missed("", 150);
    let described =
        json!({ "point": "20200101T020000Z", "records": 12, "written": 12, "missed": missed });
    let how = Behaviour::EndsWith(0, described.to_string());
    let world = begun(restored("x", "Retain"), how.clone());
    world.settle().await.unwrap();
    publishes_end(&world.sim, how);
    world.apply_and_settle(restore(&json!({}))).await;
    for status in [status(&world), shown(&world)] {
        assert!(
            status["message"].to_string().contains("up to 150 offsets")
                && condition(&status, "RestoreComplete")["status"] == "False",
            "{status:#}"
        );
    }
    world.confirm(CLUSTERS, "x", "RestoreIncomplete");
    world.settle().await.unwrap();
    assert_eq!(
        status(&world)["message"],
        "1 of 1 broker ready; warnings: NothingExpires"
    );
}
