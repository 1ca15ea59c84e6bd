//! Runs the backup sample on the released broker. Checks the phases, an on-demand run, and that the
//! archive outlives the RivvenBackup, is intact, and restores into a new cluster.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, LogParams, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use rivven_e2e::commands::blocks;
use rivven_e2e::{Place, variable, wait};
use rivven_operator::api::{Phase, RivvenBackup, RivvenBackupStatus, RivvenRestore};
use serde_json::{Value, json};
use tokio::process::Command;

async fn reports(
    place: &Place,
    what: &str,
    so: impl Fn(&RivvenBackupStatus) -> bool,
) -> Result<RivvenBackupStatus> {
    wait::until(&format!("a backup that is {what}"), || async {
        let status = place.get::<RivvenBackup>("quickstart").await?.status;
        Ok(status.filter(|status| so(status)))
    })
    .await
}

/// Runs a Job to completion, and returns its output.
async fn run(place: &Place, name: &str, template: &JobTemplateSpec) -> Result<String> {
    let mut job = Job {
        metadata: template.metadata.clone().unwrap_or_default(),
        spec: template.spec.clone(),
        status: None,
    };
    job.metadata.name = Some(name.to_owned());
    let (jobs, pods) = (place.api::<Job>(), place.api::<Pod>());
    jobs.create(&PostParams::default(), &job).await?;
    wait::until(&format!("the end of {name}"), || async {
        let status = jobs.get(name).await?.status.unwrap_or_default();
        let ended = status.succeeded.or(status.failed);
        Ok(ended)
    })
    .await?;
    let own = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={name}"));
    let pod = pods.list(&own).await?.items.pop().context("a pod")?;
    Ok(pods.logs(&pod.name_any(), &LogParams::default()).await?)
}

/// Runs the commands of the plugin's manual, with this test's backup name.
async fn run_documented_commands(place: &Place) -> Result<()> {
    let [block] = blocks("docs/reference/kubectl-rivven.md", "Backups")?;
    let mut last = String::new();
    for line in block.lines() {
        let mut words = line.split(' ').skip(2).collect::<Vec<_>>();
        if let Some(name) = words.get_mut(1) {
            *name = "quickstart";
        }
        let output = Command::new(variable("RIVVEN_E2E_PLUGIN")?)
            .args(["--namespace", &place.namespace])
            .args(&words)
            .output()
            .await?;
        last = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "{line}: {last}");
        println!("$ {line}\n{last}");
    }
    ensure!(last.contains("100 records would be written"), "{last}");
    Ok(())
}

#[tokio::test]
async fn the_archive_is_kept_after_its_backup_object_is_deleted() -> Result<()> {
    let place = Place::new("backups").await?;
    place.backup("x").await?;
    let is = |phase| move |status: &RivvenBackupStatus| status.phase == Some(phase);
    reports(&place, "Pending", is(Phase::Pending)).await?;
    // The network policy admits the backup's pods, although it admits no clients.
    let closed = json!({ "networkPolicy": { "clientsFrom": [] } });
    place.cluster("x", closed).await?;
    reports(&place, "Provisioning", is(Phase::Provisioning)).await?;
    let first = reports(&place, "Ready", is(Phase::Ready)).await?;
    ensure!(first.records == Some(0), "{first:?}");

    let mut connection = place.connect("rivven-x-0").await?;
    connection.create_topic("orders", Some(1)).await?;
    let numbers = (0..100).map(|number| number.to_string());
    place.publish("rivven-x-0", "orders", numbers).await?;
    connection.commit_offset("shop", "orders", 0, 42).await?;
    // Create a Job as `kubectl create job --from=cronjob/rivven-backup-quickstart` does.

    let cron_job = wait::until("the CronJob", || async {
        place.find::<CronJob>("rivven-backup-quickstart").await
    })
    .await?;
    let mut template = cron_job
        .spec
        .as_ref()
        .context("a spec")?
        .job_template
        .clone();
    let mut now = template.clone();
    let owner = cron_job.controller_owner_ref(&()).context("an owner")?;
    now.metadata
        .get_or_insert_default()
        .owner_references
        .get_or_insert_default()
        .push(owner);
    run(&place, "now", &now).await?;
    let second = reports(&place, "newer", |status| status.records == Some(100)).await?;
    ensure!(second.phase == Some(Phase::Ready), "{second:?}");
    ensure!(second.gaps == Some(0), "{second:?}");
    ensure!(
        second.recoverable_until > first.recoverable_until,
        "{second:?}"
    );

    run_documented_commands(&place).await?;

    place.delete::<RivvenBackup>("quickstart").await?;
    place.gone::<CronJob>("rivven-backup-quickstart").await?;
    let pod = template
        .spec
        .as_mut()
        .and_then(|job| job.template.spec.as_mut());
    let verify = ["verify", "--source", "/archives/quickstart"].map(str::to_owned);
    pod.context("a pod")?.containers[0].args = Some(verify.to_vec());
    let printed = run(&place, "verify", &template).await?;
    ensure!(printed.contains("all as they were written"), "{printed}");

    begins_with_it(&place).await?;
    is_written_again(&place).await?;
    place.done().await
}

/// Follows the documented recovery, with this test's archive location. Checks that every record,
/// timestamp, header and group offset is restored.
async fn begins_with_it(place: &Place) -> Result<()> {
    let [delete, manifest, ready, topics, confirm] =
        &blocks("docs/protect/restore.md", "A new cluster from the backup")?
            .map(|it| it.replace("main", "orders"));
    place.shell(delete).await?;
    let mut spec = serde_saphyr::from_str::<Value>(manifest)?["spec"].take();
    spec["restoreFrom"]["source"] = json!({ "url": "file:///quickstart", "claimName": "backups" });
    place.cluster("orders", spec).await?;
    place.shell(ready).await?;

    let mut other = place.connect("rivven-orders-0").await?;
    let mut connection = place.connect("rivven-x-0").await?;
    let saved = connection.consume("orders", 0, 0, 1000).await?;
    let restored = other.consume("orders", 0, 0, 1000).await?;
    ensure!(saved.len() == 100, "{} records", saved.len());
    ensure!(
        format!("{saved:?}") == format!("{restored:?}"),
        "{restored:?}"
    );
    let offset = other.get_offset("shop", "orders", 0).await?;
    ensure!(offset == Some(42), "{offset:?}");

    let settings = json!({ "partitions": 1, "config": { "retentionMs": 3_600_000 } });
    place.topic("orders", "orders", settings).await?;
    place.shell(topics).await?;
    let topic = place.topic_is("orders", Phase::Ready).await?;
    let config = topic.status.context("a status")?.config;
    ensure!(config["retention.ms"] == "3600000", "{config:?}");
    place.shell(confirm).await?;
    Ok(())
}

/// Restores the topic into the new cluster under another name: first as a dry run, then for real.
async fn is_written_again(place: &Place) -> Result<()> {
    let objects = place.api::<RivvenRestore>();
    let spec = json!({
        "clusterRef": { "name": "orders" }, "source": { "url": "file:///quickstart", "claimName": "backups" },
        "rename": { "orders": "again" }, "dryRun": true,
    });
    let restore = json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenRestore", "metadata": { "name": "r" }, "spec": spec });
    objects
        .create(&PostParams::default(), &serde_json::from_value(restore)?)
        .await?;
    let done = |generation| {
        let objects = objects.clone();
        wait::until("a restore that is done", move || {
            let objects = objects.clone();
            async move {
                let status = objects.get("r").await?.status.unwrap_or_default();
                let is_seen = status.observed_generation == Some(generation);
                let is_done = is_seen && status.phase == Some(Phase::Ready);
                Ok(is_done.then_some(status))
            }
        })
    };
    let tried = done(1).await?;
    ensure!(tried.written == Some(100), "{tried:?}");
    let topics = place.topics("rivven-orders-0").await?;
    ensure!(!topics.contains(&"again".to_owned()), "{topics:?}");
    let write = Patch::Merge(json!({ "spec": { "dryRun": false } }));
    objects.patch("r", &PatchParams::default(), &write).await?;
    let written = done(2).await?;
    ensure!(written.written == Some(100), "{written:?}");
    let texts = place.records("rivven-orders-0", "again").await?;
    let expected: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    ensure!(texts == expected, "{texts:?}");
    Ok(())
}
