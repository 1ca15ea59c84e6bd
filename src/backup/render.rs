//! The Job and the CronJob of a backup.

use serde_json::{Value, json};

use crate::api::RivvenBackupSpec;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::pod_spec;
use crate::names;
use crate::shared::archive_job::{self, RESULT, Run};

/// The input for rendering the objects of a backup.
pub struct Input<'a> {
    /// Name of the backup.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its uid: the owner of every object.
    pub uid: &'a str,
    /// Its spec.
    pub spec: &'a RivvenBackupSpec,
    /// The image that holds `rivven-backup`.
    pub image: &'a str,
    /// The time of the last change of the schedule.
    pub since: &'a str,
}

impl Input<'_> {
    fn metadata(&self) -> Value {
        let owner = Owner {
            kind: "RivvenBackup",
            name: self.name,
            namespace: self.namespace,
            uid: self.uid,
            inherited: &self.spec.inherited_metadata,
        };
        let name = names::backup(self.name);
        metadata::of(&owner, &name, &names::backup_labels(self.name))
    }

    fn pod_metadata(&self) -> Value {
        metadata::of_job_pods(
            &self.spec.inherited_metadata,
            &names::backup_labels(self.name),
        )
    }
}

/// Renders the Job of the first backup.
pub fn job(input: &Input<'_>) -> Value {
    let mut metadata = input.metadata();
    // The hash covers the spec, except for the fields that affect only the CronJob.
    let hashed = RivvenBackupSpec {
        schedule: None,
        time_zone: String::new(),
        suspend: false,
        ..input.spec.clone()
    };
    metadata["annotations"][names::SOURCE] =
        json!(metadata::hash(&[json!(hashed).to_string().as_bytes()]));
    json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": job_spec(input) })
}

/// Renders the CronJob for all later backups, which run even while the operator is down.
pub fn cron_job(input: &Input<'_>) -> Value {
    let mut metadata = input.metadata();
    metadata["annotations"][names::SINCE] = json!(input.since);
    json!({
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": metadata,
        "spec": {
            "schedule": input.spec.schedule,
            "timeZone": input.spec.time_zone,
            "suspend": input.spec.suspend,
            "concurrencyPolicy": "Forbid",
            "startingDeadlineSeconds": rivven_fsm::backup::LATEST_START.as_secs(),
            "successfulJobsHistoryLimit": 1,
            "failedJobsHistoryLimit": 1,
            "jobTemplate": { "metadata": input.pod_metadata(), "spec": job_spec(input) },
        },
    })
}

/// Renders a CronJob whose runs confirm the loss of these restore points.
pub(crate) fn cron_job_with_confirmations(input: &Input<'_>, points: &[&str]) -> Value {
    let mut cron_job = cron_job(input);
    let env = cron_job.pointer_mut("/spec/jobTemplate/spec/template/spec/containers/0/env");
    if let Some(Value::Array(env)) = env.filter(|_| !points.is_empty()) {
        // Not a flag, because an older image would refuse to run with an unknown flag.
        env.push(json!({ "name": "RIVVEN_BACKUP_CONFIRM_LOSS", "value": points.join(",") }));
    }
    cron_job
}

fn job_spec(input: &Input<'_>) -> Value {
    let spec = input.spec;
    let broker = names::client_service(&spec.cluster_ref.name);
    let number = |number: Option<u32>| number.map(|number| number.to_string());
    let mut options = vec![
        ("--broker", Some(format!("{broker}:{}", names::CLIENT_PORT))),
        ("--output", Some(archive_job::location(&spec.destination))),
    ];
    options.extend(archive_job::topics(&spec.topics));
    options.extend([
        ("--keep-last", number(spec.retention.keep_last)),
        ("--keep-days", number(spec.retention.keep_days)),
        ("--result", Some(RESULT.to_owned())),
    ]);
    let mut security_context = pod_spec::security_context(&spec.security_context);
    security_context["fsGroupChangePolicy"] = json!("OnRootMismatch");
    let run = Run {
        image: input.image,
        archive: &spec.destination,
        service_account: spec.service_account_name.as_deref(),
        security_context,
        resources: spec.resources.as_ref(),
        command: "create",
        options,
    };
    run.job_spec(&input.pod_metadata())
}
