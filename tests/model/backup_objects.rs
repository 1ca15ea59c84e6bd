//! The Job and the CronJob that the operator creates for a backup.

use serde_json::{Value, json};

use crate::support::broker::Fleet;
use crate::support::{World, backup, cluster};

const JOBS: &str = "jobs.batch";

/// Returns a backup's object of this kind, as the operator has created it.
async fn created(kind: &str, mut spec: Value) -> Value {
    let mut world = World::<Fleet>::new(1);
    let result = json!({ "point": "20200101T020000Z", "records": 1, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        let is_backup = pod["metadata"]["labels"]["rivven.io/backup"].is_string();
        is_backup.then(|| rivven_sim::Behaviour::EndsWith(0, result.to_string()))
    });
    world.start(|_| {});
    world.secret("keys", &[("AWS_ACCESS_KEY_ID", "id")]);
    let mut orders = cluster(&json!({ "replicas": 1, "version": "0.0.22" }));
    orders["metadata"]["name"] = json!("orders");
    world.apply_and_settle(orders).await;
    spec["clusterRef"] = json!({ "name": "orders" });
    world.apply_and_settle(backup(&spec)).await;
    world.get(kind, "rivven-backup-b")
}

/// Leaves out the metadata that Kubernetes adds.
fn pod(template: &Value) -> Value {
    let mut labels = template["metadata"]["labels"].clone();
    let is_ours = |key: &str| !key.ends_with("controller-uid") && !key.ends_with("job-name");
    labels
        .as_object_mut()
        .unwrap()
        .retain(|key, _| is_ours(key));
    json!({ "labels": labels, "spec": template["spec"] })
}

#[tokio::test(start_paused = true)]
async fn the_first_backup_with_defaults() {
    let spec = json!({ "destination": { "url": "s3://archive/a" } });
    insta::assert_yaml_snapshot!(pod(&created(JOBS, spec).await["spec"]["template"]));
}

#[tokio::test(start_paused = true)]
async fn a_schedule_with_every_field() {
    let spec = json!({
        "schedule": "0 3 * * *",
        "timeZone": "Europe/Berlin",
        "topics": { "include": ["orders", "audit-*"], "exclude": ["*-tmp"] },
        "destination": { "url": "s3://archive/orders", "secretName": "keys" },
        "retention": { "keepLast": 14, "keepDays": 90 },
        "resources": { "limits": { "memory": "256Mi" } },
        "securityContext": { "assignedByPlatform": true },
        "inheritedMetadata": { "labels": { "team": "orders" }, "annotations": { "note": "a" } },
    });
    let mut schedule = created("cronjobs.batch", spec).await["spec"].take();
    let job = &mut schedule["jobTemplate"]["spec"];
    job["template"] = pod(&job["template"]);
    schedule["jobTemplate"] = job.take();
    insta::assert_yaml_snapshot!(schedule);
}

#[tokio::test(start_paused = true)]
async fn the_source_hash_is_stable_and_ignores_the_schedule() {
    let source = async |spec| {
        created(JOBS, spec).await["metadata"]["annotations"]["rivven.io/source"].take()
    };
    let least = json!({ "destination": { "url": "s3://archive/a" } });
    // The hash must be the same in every release, or an upgrade would restart a failed backup.
    let hash = source(least.clone()).await;
    assert_eq!(hash, "46718b747ac94845");
    let mut later = least.clone();
    later["schedule"] = json!("0 3 * * *");
    assert_eq!(source(later).await, hash);
    let other = json!({ "destination": { "url": "s3://archive/b" } });
    assert_ne!(source(other).await, hash);
}

#[tokio::test(start_paused = true)]
async fn the_kubelet_expands_no_variable_in_a_url() {
    let archive = json!({ "url": "s3://b/$(word)/$$(word)", "secretName": "keys" });
    let job = created(JOBS, json!({ "destination": archive })).await;
    assert_eq!(
        job["spec"]["template"]["spec"]["containers"][0]["args"][4],
        "s3://b/$$(word)/$$$$(word)"
    );
}
