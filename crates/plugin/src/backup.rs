//! `kubectl rivven backups`, `backup`, `verify` and `restore`: lists backups and runs their Jobs.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write, stdout};
use std::process::ExitCode;
use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::Args;
use futures::{AsyncBufReadExt, StreamExt};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, LogParams, PostParams};
use kube::{Resource, ResourceExt};
use rivven_contract::backup::Progress;
use rivven_contract::shell;
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::annotations;
use rivven_operator::api::{Phase, RivvenBackup, RivvenRestore};
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::names;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::guest::cluster_of;
use crate::server::{Error, Server, Target, name_of, pick};
use crate::text::{age, plain, print, room, say, tables};

/// How often a Job is polled.
const PACE: Duration = Duration::from_secs(1);
/// How many seconds a finished Job of the plugin is kept, so that its log can be read.
const KEPT: u32 = 24 * 3600;

/// Which backup.
#[derive(Clone, Debug, Args)]
pub struct BackupArgs {
    /// The RivvenBackup.
    #[arg(value_parser = crate::name::object)]
    name: String,
}

/// What is restored, and where to.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// The RivvenBackup that saved the records.
    #[arg(value_parser = crate::name::object)]
    name: String,
    /// The target cluster. Default: the backup's cluster.
    #[arg(long, value_name = "CLUSTER", value_parser = crate::name::object)]
    into: Option<String>,
    /// Name or time of a restore point. Default: the newest.
    #[arg(long, value_name = "NAME")]
    point: Option<String>,
    /// Only records up to this time (RFC 3339).
    #[arg(long, value_name = "TIME", conflicts_with = "point", value_parser = crate::args::time)]
    until: Option<String>,
    /// Only these topics, such as `orders,audit-*`.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    topics: Vec<String>,
    /// Leave these topics out.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Restore a topic under another name.
    #[arg(long, value_name = "OLD=NEW")]
    rename: Vec<String>,
    /// Only report what would be written.
    #[arg(long)]
    dry_run: bool,
}

/// The backups of a cluster.
pub async fn of_cluster(server: &Server, cluster: &str) -> Result<Vec<Value>, Error> {
    let mut all = server
        .list::<RivvenBackup>(Some(&server.namespace), &ListParams::default())
        .await?;
    all.retain(|backup| backup["spec"]["clusterRef"]["name"] == cluster);
    Ok(all)
}

async fn get(server: &Server, name: &str) -> Result<Value, Error> {
    server.get::<RivvenBackup>(name).await?.ok_or_else(|| {
        Error::Usage(format!(
            "no RivvenBackup {name} in namespace {}; see: kubectl rivven backups",
            server.namespace
        ))
    })
}

/// Shows the backups of the namespace.
pub async fn list(target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let all = server
        .list::<RivvenBackup>(Some(&server.namespace), &ListParams::default())
        .await?;
    if all.is_empty() {
        let namespace = plain(&server.namespace);
        print(&format!(
            "There is no RivvenBackup in namespace {namespace}.\n"
        ))?;
        return Ok(ExitCode::SUCCESS);
    }
    let now = Utc::now();
    let rows: Vec<_> = all.iter().map(|backup| row(backup, now)).collect();
    let head = [
        "BACKUP",
        "CLUSTER",
        "PHASE",
        "SAVED UNTIL",
        "RECORDS",
        "GAPS",
        "NEXT",
    ];
    print(&tables(&head, &rows, room()))?;
    let is_well = |it: &Value| it["status"]["phase"] == "Ready" || has_stopped_cluster(it);
    Ok(ExitCode::from(u8::from(!all.iter().all(is_well))))
}

fn has_stopped_cluster(backup: &Value) -> bool {
    backup["status"]["reason"] == Reason::ClusterStopped.as_str()
}

fn row(backup: &Value, now: DateTime<Utc>) -> Vec<crate::text::Cell> {
    let status = &backup["status"];
    let text = |value: &Value| match value {
        Value::String(text) => plain(text),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let until = status["recoverableUntil"]
        .as_str()
        .and_then(|time| DateTime::parse_from_rfc3339(time).ok());
    let until = until.map_or("never".to_owned(), |time| {
        format!("{} ago", age(Some(time.to_utc()), now))
    });
    [
        text(&backup["metadata"]["name"]),
        text(&backup["spec"]["clusterRef"]["name"]),
        text(&status["phase"]),
        until,
        text(&status["records"]),
        text(&status["gaps"]),
        text(&status["next"]),
    ]
    .map(Into::into)
    .to_vec()
}

/// Starts a backup now, like `kubectl create job --from=cronjob`, but never two at a time.
pub async fn now(args: &BackupArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let backup = get(&server, &args.name).await?;
    if has_stopped_cluster(&backup) {
        let (_, cluster) = cluster_of(&backup);
        return Err(Error::Usage(format!(
            "{cluster} is stopped; run: kubectl rivven start {}",
            shell::last_argument(cluster)
        )));
    }
    let cron_jobs = server.api::<CronJob>();
    let Some(cron_job) = cron_jobs.get_opt(&names::backup(&args.name)).await? else {
        return Err(Error::Usage(format!(
            "RivvenBackup {} has no schedule, so it runs only once: create another one",
            args.name
        )));
    };
    let jobs = server.api::<Job>();
    // Ignore the follower, which is the part of a continuous backup that always runs.
    let own = ListParams::default().labels(&format!(
        "{}={},app.kubernetes.io/component!=follower",
        names::BACKUP,
        args.name
    ));
    let runs = |job: &Job| {
        job.status
            .as_ref()
            .is_some_and(|status| status.active > Some(0))
    };
    let earlier = jobs.list(&own).await?;
    if let Some(other) = earlier.iter().find(|job| runs(job)) {
        return Err(Error::Usage(format!(
            "{} is still running, and a second backup could delete files that it needs",
            other.name_any()
        )));
    }
    let owner = json!(cron_job.controller_owner_ref(&()));
    let template = json!(cron_job.spec)["jobTemplate"].clone();
    let before = last_success(&server, &args.name).await?;
    let mut name = start(&server, &args.name, "now", template, Some(owner)).await?;
    loop {
        let followed = follow(&server, &name).await;
        if matches!(followed, Ok(true)) {
            return Ok(ExitCode::SUCCESS);
        }
        // Reading the log can fail because the Job was deleted, so an error counts only if it still exists.
        let mut remaining = jobs.list(&own).await?.items;
        remaining.retain(|job| job.metadata.deletion_timestamp.is_none());
        if remaining.iter().any(|job| job.name_any() == name) {
            return Ok(conclude(&name, followed?));
        }
        // If the template changes while a Job waits, the operator creates another, and then deletes the first.
        let is_replacement = |job: &&Job| {
            !job.owner_references().is_empty() && earlier.iter().all(|it| it.uid() != job.uid())
        };
        let Some(replacement) = remaining.iter().find(is_replacement) else {
            break;
        };
        let new_name = replacement.name_any();
        say(&format!("Job {name} was replaced by Job {new_name}."))?;
        name = new_name;
    }
    // The operator deletes a Job that a sidecar keeps running, as soon as it has recorded the success.
    if last_success(&server, &args.name).await? != before {
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("kubectl rivven: Job {name} was deleted before it finished; run this command again");
    Ok(ExitCode::FAILURE)
}

/// Returns the operator's record of a backup's last successful run.
async fn last_success(server: &Server, name: &str) -> Result<Value, Error> {
    Ok(get(server, name).await?["metadata"]["annotations"][annotations::LAST_BACKUP.key].clone())
}

/// Reads an archive back, and compares it with what was written.
pub async fn verify(server: &Server, name: &str) -> Result<ExitCode, Error> {
    let mut template = template(server, name).await?;
    let arguments = &mut template["spec"]["template"]["spec"]["containers"][0]["args"];
    let words: Vec<&str> = arguments
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    let output = words.iter().position(|word| *word == "--output");
    let archive = output.and_then(|at| words.get(at + 1)).copied();
    *arguments = json!(["verify", "--source", archive]);
    // Another attempt would read the whole archive again, and find the same damage.
    template["spec"]["backoffLimit"] = json!(0);
    let job = start(server, name, "verify", template, None).await?;
    Ok(conclude(&job, follow(server, &job).await?))
}

/// The Job template of a backup, from its CronJob or else from its first Job.
pub async fn template(server: &Server, name: &str) -> Result<Value, Error> {
    let object = names::backup(name);
    let cron_jobs = server.api::<CronJob>();
    if let Some(cron_job) = cron_jobs.get_opt(&object).await? {
        return Ok(json!(cron_job.spec)["jobTemplate"].clone());
    }
    let jobs = server.api::<Job>();
    let Some(job) = jobs.get_opt(&object).await? else {
        return Err(Error::Usage(format!(
            "RivvenBackup {name} has not run a backup in namespace {}",
            server.namespace
        )));
    };
    let mut pods = json!(job.spec)["template"].clone();
    // Remove the labels that tie pods to the original Job.
    if let Some(labels) = pods["metadata"]["labels"].as_object_mut() {
        labels
            .retain(|label, _| !label.ends_with("controller-uid") && !label.ends_with("job-name"));
    }
    Ok(json!({ "metadata": { "labels": job.labels() }, "spec": { "template": pods } }))
}

/// Creates a Job, and returns its name.
async fn start(
    server: &Server,
    backup: &str,
    what: &str,
    template: Value,
    owner: Option<Value>,
) -> Result<String, Error> {
    // A Job's name has up to 63 characters. The backup's full name is in the labels.
    let object = names::backup(backup);
    let stem = crate::name::stem(&object, 45);
    let name = format!("{stem}-{what}-{}", Utc::now().format("%H%M%S"));
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": template["metadata"], "spec": template["spec"],
    });
    job["metadata"]["name"] = json!(name);
    job["spec"]["ttlSecondsAfterFinished"] = json!(KEPT);
    if let Some(owner) = owner {
        job["metadata"]["ownerReferences"] = json!([owner]);
    }
    let job: Job = serde_json::from_value(job).map_err(|error| Error::Usage(error.to_string()))?;
    let jobs = server.api::<Job>();
    jobs.create(&PostParams::default(), &job).await?;
    Ok(name)
}

fn conclude(job: &str, has_succeeded: bool) -> ExitCode {
    if has_succeeded {
        return ExitCode::SUCCESS;
    }
    eprintln!("kubectl rivven: Job {job} failed");
    ExitCode::FAILURE
}

/// Prints the logs of a Job's pods until the Job ends. Returns whether it succeeded.
async fn follow(server: &Server, name: &str) -> Result<bool, Error> {
    let jobs = server.api::<Job>();
    let pods = server.api::<Pod>();
    let own = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={name}"));
    let mut shown = BTreeSet::new();
    loop {
        let job = jobs.get_opt(name).await?;
        for pod in pods.list(&own).await? {
            let containers = pod
                .status
                .iter()
                .flat_map(|it| &it.container_statuses)
                .flatten();
            let (own, others): (Vec<_>, Vec<_>) =
                containers.partition(|it| it.name == names::CONTAINER);
            let Some(state) = own
                .first()
                .and_then(|it| it.state.as_ref())
                .filter(|it| it.waiting.is_none())
            else {
                continue;
            };
            if shown.insert(pod.name_any()) {
                show(&pods, &pod.name_any()).await?;
            }
            // An injected sidecar may keep the Job from ending. The operator ends only a backup's.
            if let Some(end) = state.terminated.as_ref().filter(|_| !others.is_empty()) {
                let is_backup = job
                    .as_ref()
                    .is_none_or(|it| !it.owner_references().is_empty());
                if !is_backup {
                    jobs.delete(name, &DeleteParams::background()).await?;
                }
                if !is_backup || end.exit_code == 0 {
                    return Ok(end.exit_code == 0);
                }
            }
        }
        let ended = |how: &str| {
            let status = job.as_ref().and_then(|job| job.status.as_ref());
            let mut conditions = status.iter().flat_map(|s| s.conditions.iter().flatten());
            conditions.any(|condition| condition.type_ == how && condition.status == "True")
        };
        match (ended("Complete"), ended("Failed")) {
            (true, _) => return Ok(true),
            (_, true) => return Ok(false),
            _ if job.is_none() => return Ok(false),
            _ => sleep(PACE).await,
        }
    }
}

/// Prints a pod's log. On a terminal, progress is updated in place on one line.
async fn show(pods: &Api<Pod>, pod: &str) -> Result<(), Error> {
    let params = LogParams {
        container: Some(names::CONTAINER.to_owned()),
        follow: true,
        ..LogParams::default()
    };
    let mut lines = pods.log_stream(pod, &params).await?.lines();
    let mut on_line = false;
    while let Some(Ok(line)) = lines.next().await {
        let line = plain(&line);
        if let Some(Progress { percent }) =
            Progress::of_line(&line).filter(|_| stdout().is_terminal())
        {
            let full = "#".repeat(usize::from(percent) * 30 / 100);
            write!(stdout(), "\r[{full:-<30}] {line}\x1b[K")?;
            stdout().flush()?;
            on_line = true;
        } else {
            let end = if std::mem::take(&mut on_line) {
                "\n"
            } else {
                ""
            };
            print(&format!("{end}{line}\n"))?;
        }
    }
    if on_line {
        print("\n")?;
    }
    Ok(())
}

/// Creates a RivvenRestore and shows its progress.
pub async fn restore(args: &RestoreArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let backup = get(&server, &args.name).await?;
    let mut renamed = json!({});
    for rename in &args.rename {
        let Some((old, new)) = rename.split_once('=') else {
            return Err(Error::Usage(format!("--rename {rename}: expected OLD=NEW")));
        };
        renamed[old] = json!(new);
    }
    let short = crate::name::stem(name_of(&backup), 30);
    let name = format!("{short}-{}", Utc::now().format("%H%M%S"));
    let backup = &backup["spec"];
    let mut spec = pick(
        backup,
        &[
            "clusterRef",
            "serviceAccountName",
            "securityContext",
            "inheritedMetadata",
            "podTemplate",
        ],
    );
    spec["source"] = backup["destination"].clone();
    spec["topics"] = json!({ "include": args.topics, "exclude": args.exclude });
    spec["rename"] = renamed;
    spec["dryRun"] = json!(args.dry_run);
    if let Some(cluster) = &args.into {
        spec["clusterRef"] = json!({ "name": cluster });
    }
    for (field, value) in [("point", &args.point), ("until", &args.until)] {
        if let Some(value) = value {
            spec[field] = json!(value);
        }
    }
    let restore = json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenRestore", "metadata": { "name": name }, "spec": spec,
    });
    server.create::<RivvenRestore>(&restore).await?;
    let restores = server.api::<RivvenRestore>();
    print(&format!("RivvenRestore {} created\n", plain(&name)))?;
    let mut reported = String::new();
    loop {
        let restore = restores.get(&name).await?;
        let message = plain(restore.message().unwrap_or_default());
        if !message.is_empty() && message != reported {
            say(&message)?;
            reported = message;
        }
        match restore.phase() {
            Some(Phase::Ready) => return Ok(ExitCode::SUCCESS),
            Some(Phase::Degraded) => {
                say(&format!(
                    "To give this restore up: kubectl delete rivvenrestore {} -n {}",
                    plain(&name),
                    server.namespace
                ))?;
                return Ok(ExitCode::FAILURE);
            }
            _ if restore.condition_if(ConditionType::Stalled, true).is_some() => {
                say(&format!(
                    "The restore starts when that is resolved, unless you delete RivvenRestore {}.",
                    plain(&name)
                ))?;
                return Ok(ExitCode::FAILURE);
            }
            _ => sleep(PACE).await,
        }
    }
}
