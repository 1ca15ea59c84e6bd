//! The Job that writes saved records into a running cluster.

use k8s_openapi::api::batch::v1::Job;
use serde_json::json;

use crate::annotations::{self, Annotations};
use crate::api::RivvenRestoreSpec;
use crate::k8s::jobs;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner};
use crate::k8s::pod_spec::{self, Template, push};
use crate::names;
use crate::shared::archive_job::{self, RESULT, Run, job_spec};

/// Hashes the fields that select the data and its target, and `dryRun`. Pod settings are excluded.
pub fn fingerprint(spec: &RivvenRestoreSpec) -> String {
    let fields = json!([
        spec.cluster_ref.name,
        spec.source,
        // In the place of the point, so that restores without it keep their fingerprint.
        spec.until
            .as_ref()
            .map_or(json!(spec.point), |until| json!({ "until": until })),
        spec.topics,
        spec.rename,
        spec.dry_run,
    ]);
    metadata::hash(&[fields.to_string().as_bytes()])
}

/// The Job of the restore with this name and uid.
pub(super) fn job(pod: &Template, restore: ObjectKey<'_>, spec: &RivvenRestoreSpec) -> Job {
    let name = restore.name;
    let owner = Owner::of("RivvenRestore", restore, &spec.inherited_metadata);
    let labels = names::publish_labels(name);
    let mut metadata = metadata::of(&owner, &names::publish(name), &labels);
    // Any spec change replaces the Job, because it may fix pods that were refused.
    metadata.store(
        annotations::SOURCE,
        &metadata::hash(&[json!(spec).to_string().as_bytes()]),
    );
    jobs::job(metadata, job_spec(pod))
}

pub(super) fn pod(name: &str, spec: &RivvenRestoreSpec, image: &str) -> Template {
    let target = names::client_service(&spec.cluster_ref.name);
    let mut options = vec![
        ("--source", Some(archive_job::location(&spec.source))),
        ("--point", spec.point.clone()),
        ("--until", spec.until.clone()),
        ("--target", Some(format!("{target}:{}", names::CLIENT_PORT))),
        ("--result", Some(RESULT.to_owned())),
    ];
    options.extend(archive_job::topics(&spec.topics));
    let renamed = spec.rename.iter();
    options.extend(renamed.map(|(old, new)| ("--rename", Some(format!("{old}={new}")))));
    let run = Run {
        image,
        archive: &spec.source,
        service_account: spec.service_account_name.as_deref(),
        security_context: pod_spec::storage_security_context(&spec.security_context),
        resources: spec.resources.as_ref(),
        template: spec.pod_template.as_ref(),
        command: "restore",
        options,
    };
    let labels = names::publish_labels(name);
    let mut pod = run.pod(metadata::of_job_pods(&spec.inherited_metadata, &labels));
    if spec.dry_run {
        push(&mut pod.main.args, "--dry-run".into());
    }
    pod
}
