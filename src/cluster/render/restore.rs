//! Renders the first broker's volume claim and the Job that restores a backup to it.

use serde_json::{Value, json};

use super::input::Input;
use super::pod;
use crate::api::backup::RestoreFrom;
use crate::k8s::metadata;
use crate::k8s::pod_spec::push;
use crate::names;
use crate::shared::archive_job::{self, RESULT, Run};

/// A finished Job is kept for this long, so that users can read its log.
const TTL_SECONDS: u32 = 7 * 24 * 3600;

/// Hashes the backup and the claim spec of the desired StatefulSet. A change needs a new volume.
pub fn fingerprint(from: &RestoreFrom, set: &Value) -> String {
    let claim = &set["spec"]["volumeClaimTemplates"][0]["spec"];
    metadata::hash(&[json!([from, claim]).to_string().as_bytes()])
}

/// Renders the claim as the StatefulSet would. It has no owner, so records outlive their cluster.
pub fn volume(input: &Input<'_>, set: &Value, purpose: &str) -> Value {
    let template = &set["spec"]["volumeClaimTemplates"][0];
    let mut metadata = json!({
        "name": names::claim(input.name, 0),
        "namespace": input.namespace,
        "labels": template["metadata"]["labels"],
        "annotations": { names::RESTORING: purpose },
    });
    let annotations = template["metadata"]["annotations"].as_object();
    for (key, value) in annotations.into_iter().flatten() {
        metadata["annotations"][key] = value.clone();
    }
    let mut spec = template["spec"].clone();
    if let Some(spec) = spec.as_object_mut() {
        // It would make the claim a placeholder.
        spec.remove("volumeName");
    }
    json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec })
}

/// Renders the Job that restores to the claim with the uid `claim`. Its pod is scheduled like the
/// broker, because many volumes are bound to the node or zone that first used them.
pub fn job(input: &Input<'_>, from: &RestoreFrom, set: &Value, claim: &str, image: &str) -> Value {
    let mut inherited = input.spec.inherited_metadata.clone();
    inherited
        .labels
        .extend(from.inherited_metadata.labels.clone());
    inherited
        .annotations
        .extend(from.inherited_metadata.annotations.clone());
    let owner = metadata::Owner {
        inherited: &inherited,
        ..input.owner()
    };
    let labels = names::restore_labels(input.name);
    let mut metadata = metadata::of(&owner, &names::restore(input.name), &labels);
    metadata["annotations"][names::SOURCE] = json!(metadata::hash(&[
        fingerprint(from, set).as_bytes(),
        claim.as_bytes()
    ]));

    let broker = &set["spec"]["template"]["spec"];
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
        security_context: broker["securityContext"].clone(),
        // The node must also fit the broker.
        resources: input.spec.resources.as_ref(),
        command: "restore",
        options,
    };
    let pods = metadata::of_job_pods(&inherited, &labels);
    let mut spec = run.job_spec(&pods);
    spec["ttlSecondsAfterFinished"] = json!(TTL_SECONDS);
    let pod = &mut spec["template"]["spec"];
    for field in [
        "affinity",
        "imagePullSecrets",
        "nodeSelector",
        "priorityClassName",
        "tolerations",
    ] {
        if let Some(value) = broker.get(field) {
            pod[field] = value.clone();
        }
    }
    archive_job::run_beside_follower(pod, &from.source);
    push(
        &mut pod["volumes"],
        json!({ "name": "data", "persistentVolumeClaim": { "claimName": names::claim(input.name, 0) } }),
    );
    push(
        &mut pod["containers"][0]["volumeMounts"],
        json!({ "name": "data", "mountPath": pod::DATA_DIR }),
    );
    json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec })
}
