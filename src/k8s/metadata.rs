//! Renders object metadata: the operator's own, and the labels and annotations from the spec.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::annotations;
use crate::api::InheritedMetadata;

/// The custom resource that owns an object.
pub(crate) struct Owner<'a> {
    /// The kind of the custom resource.
    pub kind: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its uid.
    pub uid: &'a str,
    /// The labels and annotations that all its objects inherit.
    pub inherited: &'a InheritedMetadata,
}

/// Returns the metadata of the object `name`, with the operator's `labels`.
pub(crate) fn of(owner: &Owner<'_>, name: &str, labels: &BTreeMap<String, String>) -> Value {
    let mut metadata = json!({
        "name": name,
        "namespace": owner.namespace,
        "labels": labels,
        "ownerReferences": [{
            "apiVersion": "rivven.io/v1alpha1",
            "kind": owner.kind,
            "name": owner.name,
            "uid": owner.uid,
            "controller": true,
        }],
    });
    label(&mut metadata, &owner.inherited.labels);
    annotate(&mut metadata, &owner.inherited.annotations);
    metadata
}

/// Adds labels of the spec.
pub(crate) fn label(metadata: &mut Value, labels: &BTreeMap<String, String>) {
    add(metadata, ("labels", annotations::LABELS.key), labels);
}

/// Adds annotations of the spec.
pub(crate) fn annotate(metadata: &mut Value, annotations: &BTreeMap<String, String>) {
    add(
        metadata,
        ("annotations", annotations::ANNOTATIONS.key),
        annotations,
    );
}

/// Adds entries of the spec and records their keys, so that they can later be removed without
/// touching the entries of others.
fn add(metadata: &mut Value, (field, index): (&str, &str), entries: &BTreeMap<String, String>) {
    if entries.is_empty() {
        return;
    }
    let before = metadata["annotations"][index]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let mut keys: BTreeSet<&str> = before.split(',').filter(|key| !key.is_empty()).collect();
    for (key, value) in entries {
        metadata[field][key] = json!(value);
        keys.insert(key);
    }
    metadata["annotations"][index] = json!(keys.into_iter().collect::<Vec<_>>().join(","));
}

/// Has cert-manager pass the inherited metadata on to the Secret of a Certificate.
pub(crate) fn with_secret_template(mut certificate: Value, inherited: &InheritedMetadata) -> Value {
    let mut inherited = inherited.clone();
    // cert-manager refuses its own annotations there.
    inherited
        .annotations
        .retain(|key, _| !key.starts_with("cert-manager.io/"));
    if !inherited.is_empty() {
        certificate["spec"]["secretTemplate"] = json!(inherited);
    }
    certificate
}

/// Returns the metadata for the pods of a Job, and for the Jobs of a CronJob.
pub(crate) fn of_job_pods(
    inherited: &InheritedMetadata,
    own: &BTreeMap<String, String>,
) -> ObjectMeta {
    ObjectMeta {
        labels: Some(of_pods(&inherited.labels, own)),
        annotations: (!inherited.annotations.is_empty()).then(|| inherited.annotations.clone()),
        ..Default::default()
    }
}

/// Returns the labels or annotations of pods. `of_pods` overrides `inherited`.
pub(crate) fn of_pods(
    inherited: &BTreeMap<String, String>,
    of_pods: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    inherited
        .iter()
        .chain(of_pods)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Hashes `parts` to 16 hex digits.
pub(crate) fn hash(parts: &[&[u8]]) -> String {
    let mut digest = Sha256::new();
    for part in parts {
        digest.update(u64::try_from(part.len()).unwrap_or_default().to_be_bytes());
        digest.update(part);
    }
    format!("{:.16x}", digest.finalize())
}
