//! The Job, the CronJob and the Deployment of a backup.

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job, JobTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource, ResourceExt};
use serde_json::json;

use crate::annotations::{self, Annotations};
use crate::api::RivvenBackupSpec;
use crate::api::backup::Continuous;
use crate::k8s::jobs;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::pod_spec::{self, Template};
use crate::names;
use crate::shared::archive_job::{self, RESULT, Run, job_spec};

/// The input for rendering the objects of a backup.
pub(super) struct Input<'a> {
    pub key: ObjectKey<'a>,
    /// Its spec.
    pub spec: &'a RivvenBackupSpec,
    /// The image that holds `rivven-backup`.
    pub image: &'a str,
    /// The time of the last change of the schedule.
    pub since: &'a str,
}

impl Input<'_> {
    fn metadata(&self) -> ObjectMeta {
        let owner = Owner::of("RivvenBackup", self.key, &self.spec.inherited_metadata);
        let name = names::backup(self.key.name);
        metadata::of(&owner, &name, &names::backup_labels(self.key.name))
    }
}

/// Renders the Job of the first backup.
pub(super) fn job(pod: &Template, input: &Input<'_>) -> Job {
    let mut metadata = input.metadata();
    // The hash covers the spec, except for the fields that affect only the CronJob.
    let hashed = RivvenBackupSpec {
        schedule: None,
        continuous: None,
        time_zone: String::new(),
        suspend: false,
        ..input.spec.clone()
    };
    metadata.store(
        annotations::SOURCE,
        &metadata::hash(&[json!(hashed).to_string().as_bytes()]),
    );
    jobs::job(metadata, job_spec(pod))
}

/// Renders the CronJob for all later backups, which run even while the operator is down.
pub(super) fn cron_job(pod: &Template, input: &Input<'_>) -> CronJob {
    let mut metadata = input.metadata();
    metadata.set_text(annotations::SINCE.key, Some(input.since.to_owned()));
    let spec = CronJobSpec {
        schedule: input.spec.schedule.clone().unwrap_or_default(),
        time_zone: Some(input.spec.time_zone.clone()),
        suspend: Some(input.spec.suspend),
        concurrency_policy: Some("Forbid".into()),
        starting_deadline_seconds: Some(rivven_fsm::backup::LATEST_START.as_secs().cast_signed()),
        successful_jobs_history_limit: Some(1),
        failed_jobs_history_limit: Some(1),
        job_template: JobTemplateSpec {
            metadata: Some(pod.metadata.clone()),
            spec: Some(job_spec(pod)),
        },
    };
    CronJob {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Each version of a CronJob has one such name, so that no fault can replace runs without end.
pub(super) fn replacement_name(cron_job: &CronJob) -> String {
    let version = json!([cron_job.metadata.uid, cron_job.metadata.generation]).to_string();
    format!(
        "{}-{:.8}",
        cron_job.name_any(),
        metadata::hash(&[version.as_bytes()])
    )
}

/// Renders the Job that repeats a scheduled run with this `template`.
pub(super) fn replacement(cron_job: &CronJob, template: JobTemplateSpec) -> Option<Job> {
    let owner = OwnerReference {
        controller: Some(true),
        ..cron_job.owner_ref(&())?
    };
    let metadata = ObjectMeta {
        name: Some(replacement_name(cron_job)),
        namespace: cron_job.namespace(),
        owner_references: Some(vec![owner]),
        ..template.metadata?
    };
    Some(jobs::job(metadata, template.spec?))
}

/// Renders the Deployment of the continuous backup.
pub(super) fn follower(pod: &Template, input: &Input<'_>) -> Deployment {
    Deployment {
        metadata: input.metadata(),
        spec: Some(DeploymentSpec {
            replicas: Some(i32::from(!input.spec.suspend)),
            // The claim of a folder may attach to one node only.
            strategy: Some(DeploymentStrategy {
                type_: Some("Recreate".into()),
                rolling_update: None,
            }),
            selector: pod_spec::selector(names::follower_labels(input.key.name)),
            template: pod.clone().into(),
            ..Default::default()
        }),
        status: None,
    }
}

pub(super) fn follower_pod(input: &Input<'_>, continuous: &Continuous) -> Template {
    let interval = (
        "--interval-seconds",
        Some(continuous.interval_seconds.to_string()),
    );
    let labels = names::follower_labels(input.key.name);
    let metadata = metadata::of_job_pods(&input.spec.inherited_metadata, &labels);
    let mut pod = run(input, "follow", vec![interval]).pod(metadata);
    pod.spec.restart_policy = Some("Always".into());
    if let Some(claim) = archive_job::claim_label(&input.spec.destination) {
        pod.label(names::ARCHIVE_CLAIM, &claim);
    }
    pod
}

/// Builds the pod of the Job and of the CronJob.
pub(super) fn job_pod(input: &Input<'_>) -> Template {
    let (retention, number) = (&input.spec.retention, |number: u32| number.to_string());
    let options = vec![
        ("--keep-last", retention.keep_last.map(number)),
        ("--keep-days", retention.keep_days.map(number)),
        ("--result", Some(RESULT.to_owned())),
    ];
    let labels = names::backup_labels(input.key.name);
    let metadata = metadata::of_job_pods(&input.spec.inherited_metadata, &labels);
    let mut pod = run(input, "create", options).pod(metadata);
    if let Some(limit) = input.spec.read_back_mib_per_day {
        archive_job::set_env(
            &mut pod,
            "RIVVEN_BACKUP_READ_BACK_MIB_PER_DAY",
            &limit.to_string(),
        );
    }
    pod.annotate(
        annotations::ARCHIVE,
        &archive_job::archive_id(&input.spec.destination),
    );
    pod
}

fn run<'a>(
    input: &Input<'a>,
    command: &'static str,
    more: Vec<(&'static str, Option<String>)>,
) -> Run<'a> {
    let spec = input.spec;
    let broker = names::client_service(&spec.cluster_ref.name);

    let mut options = vec![
        ("--broker", Some(format!("{broker}:{}", names::CLIENT_PORT))),
        ("--output", Some(archive_job::location(&spec.destination))),
    ];
    options.extend(archive_job::topics(&spec.topics));
    options.extend(more);
    Run {
        image: input.image,
        archive: &spec.destination,
        service_account: spec.service_account_name.as_deref(),
        security_context: pod_spec::storage_security_context(&spec.security_context),
        resources: spec.resources.as_ref(),
        template: spec.pod_template.as_ref(),
        command,
        options,
    }
}
