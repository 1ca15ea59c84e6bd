//! Renders object metadata: the operator's own, and the labels and annotations from the spec.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::key::ObjectKey;
use crate::annotations::{self, Annotation, Annotations, Text};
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

impl<'a> Owner<'a> {
    pub(crate) const fn of(
        kind: &'a str,
        key: ObjectKey<'a>,
        inherited: &'a InheritedMetadata,
    ) -> Self {
        Self {
            kind,
            name: key.name,
            namespace: key.namespace,
            uid: key.uid,
            inherited,
        }
    }
}

/// Returns the metadata of the object `name`, with the operator's `labels`.
pub(crate) fn of(owner: &Owner<'_>, name: &str, labels: &BTreeMap<String, String>) -> ObjectMeta {
    let controller = OwnerReference {
        api_version: "rivven.io/v1alpha1".into(),
        kind: owner.kind.into(),
        name: owner.name.into(),
        uid: owner.uid.into(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let mut metadata = ObjectMeta {
        name: Some(name.into()),
        namespace: Some(owner.namespace.into()),
        labels: Some(labels.clone()),
        owner_references: Some(vec![controller]),
        ..Default::default()
    };
    label(&mut metadata, &owner.inherited.labels);
    annotate(&mut metadata, &owner.inherited.annotations);
    metadata
}

/// Sets a label of the operator.
pub(crate) fn set_label(metadata: &mut ObjectMeta, key: &str, value: &str) {
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(key.to_owned(), value.to_owned());
}

/// Adds labels of the spec.
pub(crate) fn label(metadata: &mut ObjectMeta, labels: &BTreeMap<String, String>) {
    add(metadata, |it| &mut it.labels, annotations::LABELS, labels);
}

/// Adds annotations of the spec.
pub(crate) fn annotate(metadata: &mut ObjectMeta, annotations: &BTreeMap<String, String>) {
    add(
        metadata,
        |it| &mut it.annotations,
        annotations::ANNOTATIONS,
        annotations,
    );
}

/// Adds entries of the spec and records their keys, so that they can later be removed without
/// touching the entries of others.
fn add(
    metadata: &mut ObjectMeta,
    field: impl FnOnce(&mut ObjectMeta) -> &mut Option<BTreeMap<String, String>>,
    index: Annotation<Text>,
    entries: &BTreeMap<String, String>,
) {
    if entries.is_empty() {
        return;
    }
    let before = metadata.load(index).cloned().unwrap_or_default();
    let mut keys: BTreeSet<&str> = before.split(',').filter(|key| !key.is_empty()).collect();
    keys.extend(entries.keys().map(String::as_str));
    field(metadata)
        .get_or_insert_default()
        .extend(entries.clone());
    metadata.store(index, &Vec::from_iter(keys).join(","));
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
