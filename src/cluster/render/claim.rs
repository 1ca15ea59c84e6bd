//! Renders the volume claim that the operator creates for a single broker.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::input::Input;
use crate::annotations::{self, Annotations};
use crate::api::quantity::bytes;
use crate::api::{InheritedMetadata, RivvenClusterSpec};
use crate::k8s::{compare, metadata, stateful_set, sync_options};
use crate::names;

/// Hashes the class and the size that a claim is created for. The claim's own spec cannot show them, because
/// Kubernetes fills in the default class, and an admission policy may change both.
pub(crate) fn fingerprint(spec: &RivvenClusterSpec) -> String {
    let storage = &spec.storage;
    compare::hash(&json!([storage.storage_class_name, bytes(&storage.size)]))
}

/// Returns the spec of the StatefulSet's claim template, without the volume name that makes it a placeholder.
pub(crate) fn real_spec(set: &StatefulSet) -> Option<PersistentVolumeClaimSpec> {
    Some(PersistentVolumeClaimSpec {
        volume_name: None,
        ..stateful_set::claim_spec(set)?.clone()
    })
}

/// Renders the claim with the name and the labels that the StatefulSet would give it. It has no owner, so records
/// outlive their cluster. If the volumes have grown beyond the spec, the claim records their `size`.
pub(crate) fn claim(input: &Input<'_>, set: &StatefulSet, size: u64) -> PersistentVolumeClaim {
    let mut metadata = inherited(&input.spec.inherited_metadata);
    metadata.name = Some(names::claim(input.name, 0));
    metadata.namespace = Some(input.namespace.to_owned());
    metadata.labels = stateful_set::claim(set).and_then(|it| it.metadata.labels.clone());
    sync_options::protect(&mut metadata);
    if bytes(&input.spec.storage.size) < Some(size) {
        metadata.store(annotations::GROWS_TO, &size);
    }
    PersistentVolumeClaim {
        metadata,
        spec: real_spec(set),
        status: None,
    }
}

/// Returns the inherited labels and annotations of a claim, with the records by which they are later updated. The
/// cache drops the labels of a claim, so one record is a hash of what the claim was given.
pub(crate) fn inherited(inherited: &InheritedMetadata) -> ObjectMeta {
    let hash = (!inherited.is_empty()).then(|| compare::hash(&json!(inherited)));
    let mut desired = ObjectMeta::default();
    desired.store_any(annotations::DESIRED_HASH, hash.as_deref());
    metadata::label(&mut desired, &inherited.labels);
    metadata::annotate(&mut desired, &inherited.annotations);
    desired
}
