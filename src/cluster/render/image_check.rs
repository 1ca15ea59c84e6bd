//! The Job that runs a new image before the only broker stops for it.

use serde_json::{Value, json};

use super::generation::Generation;
use super::input::Input;
use super::pod;
use crate::k8s::metadata;
use crate::names;

/// The pod starts like a broker's, but has no volume, and no priority that could preempt others.
pub(crate) fn job(input: &Input<'_>) -> Value {
    let broker = pod::template(Generation::NEWEST, input)["spec"].take();
    let mut container = copy(
        &broker["containers"][0],
        &[
            "name",
            "image",
            "imagePullPolicy",
            "securityContext",
            "terminationMessagePolicy",
        ],
    );
    let small = json!({ "cpu": "100m", "memory": "64Mi" });
    container["args"] = json!(["--version"]);
    container["resources"] = json!({ "requests": small, "limits": small });

    let mut pod = copy(
        &broker,
        &[
            "automountServiceAccountToken",
            "enableServiceLinks",
            "imagePullSecrets",
            "nodeSelector",
            "securityContext",
            "serviceAccountName",
            "tolerations",
        ],
    );
    pod["containers"] = json!([container]);
    pod["restartPolicy"] = json!("Never");
    pod["terminationGracePeriodSeconds"] = json!(1);
    pod["affinity"] = copy(&broker["affinity"], &["nodeAffinity"]);
    // The broker's node then has the image before the downtime begins.
    let beside = json!({ "labelSelector": { "matchLabels": names::selector(input.name) }, "topologyKey": pod::HOSTNAME_LABEL });
    pod["affinity"]["podAffinity"] = json!({ "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "podAffinityTerm": beside }] });

    let (labels, inherited) = (
        names::image_check_labels(input.name),
        &input.spec.inherited_metadata,
    );
    let template = json!({ "metadata": metadata::of_job_pods(inherited, &labels), "spec": pod });
    let owner = input.owner();
    let mut metadata = metadata::of(&owner, &names::image_check(input.name), &labels);
    metadata["annotations"][names::SOURCE] =
        json!(metadata::hash(&[template.to_string().as_bytes()]));
    json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": { "backoffLimit": 2, "template": template } })
}

fn copy(from: &Value, fields: &[&str]) -> Value {
    fields
        .iter()
        .filter_map(|field| Some((*field, from.get(field)?.clone())))
        .collect()
}
