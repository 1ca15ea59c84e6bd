//! Renders the Job that restores a backup to the first broker's volume.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use serde_json::json;

use super::input::Input;
use super::{claim, pod};
use crate::annotations::{self, Annotations};
use crate::api::backup::RestoreFrom;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod_spec::{adopt_runtime, push};
use crate::k8s::{jobs, metadata, stateful_set};
use crate::names;
use crate::shared::archive_job::{self, RESULT, Run};

/// A finished Job is kept for this long, so that users can read its log.
const TTL_SECONDS: i32 = 7 * 24 * 3600;

/// Hashes the backup and the claim spec of the desired StatefulSet. A change needs a new volume.
///
/// Only the hash of a rebuild has the placeholder's volume name. That is how the claims of earlier releases were
/// hashed, whose restore would otherwise start again at an upgrade.
pub(crate) fn fingerprint(purpose: Purpose<'_>, from: &RestoreFrom, set: &StatefulSet) -> String {
    let claim = match purpose {
        Purpose::NewCluster => claim::real_spec(set),
        Purpose::Rebuild { .. } => stateful_set::claim_spec(set).cloned(),
    };
    metadata::hash(&[json!([from, claim]).to_string().as_bytes()])
}

#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// The Job only reads the archive.
    NewCluster,
    /// The Job claims the archive as the pods of its backup do.
    Rebuild { take_over: Option<&'a str> },
}

/// Renders the Job that restores to the claim with the uid `claim`. Its pod is scheduled like the
/// broker, because many volumes are bound to the node or zone that first used them.
pub(crate) fn job(
    purpose: Purpose<'_>,
    input: &Input<'_>,
    from: &RestoreFrom,
    set: &StatefulSet,
    claim: &str,
    image: &str,
    confirmed_damage: Option<&str>,
) -> Job {
    let inherited = input
        .spec
        .inherited_metadata
        .clone()
        .with(&from.inherited_metadata);
    let owner = metadata::Owner {
        inherited: &inherited,
        ..input.owner()
    };
    let labels = names::restore_labels(input.name);
    let mut metadata = metadata::of(&owner, &names::restore(input.name), &labels);
    metadata.store(
        annotations::SOURCE,
        &metadata::hash(&[fingerprint(purpose, from, set).as_bytes(), claim.as_bytes()]),
    );

    let broker = stateful_set::pod_spec(set).cloned().unwrap_or_default();
    let mut options = vec![
        ("--source", Some(archive_job::location(&from.source))),
        ("--point", from.point.clone()),
        ("--until", from.until.clone()),
        ("--volume", Some(pod::DATA_DIR.to_owned())),
        (
            "--broker-version",
            Some(input.spec.release().trim_start_matches('v').to_owned()),
        ),
        ("--result", Some(RESULT.to_owned())),
    ];
    options.extend(archive_job::topics(&from.topics));
    let run = Run {
        image,
        archive: &from.source,
        service_account: from.service_account_name.as_deref(),
        security_context: broker.security_context.clone().unwrap_or_default(),
        // The node must also fit the broker.
        resources: input.spec.resources.as_ref(),
        template: from.pod_template.as_ref(),
        command: "restore",
        options,
    };
    let mut pod = run.pod(metadata::of_job_pods(&inherited, &labels));
    adopt_runtime(&mut pod.spec, &broker);
    pod.spec.affinity = broker.affinity;
    pod.spec.node_selector = broker.node_selector;
    pod.spec.priority_class_name = broker.priority_class_name;
    pod.spec.tolerations = broker.tolerations;
    archive_job::run_beside_follower(&mut pod, &from.source);
    pod.mount_claim(pod::DATA_DIR, "data", &names::claim(input.name, 0));
    archive_job::set_confirmed_damage(&mut pod, confirmed_damage);
    if let Purpose::Rebuild { take_over } = purpose {
        push(&mut pod.main.args, "--rebuild".into());
        let cluster = ObjectKey {
            namespace: input.namespace,
            name: input.name,
            uid: input.uid,
        };
        archive_job::set_cluster(&mut pod, cluster);
        if let Some(owner) = take_over {
            archive_job::set_take_over(&mut pod, owner);
        }
    }
    let mut spec = archive_job::job_spec(&pod);
    spec.ttl_seconds_after_finished = Some(TTL_SECONDS);
    jobs::job(metadata, spec)
}
