//! Brings the inherited labels and annotations to existing claims, which a StatefulSet never updates.
//!
//! The cache drops the labels of a claim, so the claim records a hash of those that it was given.

use std::collections::BTreeMap;

use kube::ResourceExt;
use rivven_fsm::cluster::Observation;
use serde_json::{Value, json};

use crate::annotations::{self, Annotations};
use crate::api::InheritedMetadata;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::{compare, metadata};
use crate::shared::accepted_spec::inherited_metadata;

/// Returns a merge patch of the metadata for each claim that needs one.
pub(super) fn patches(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    seen: &Observation,
) -> BTreeMap<String, Value> {
    let Some(inherited) = inherited_metadata(caches, cluster) else {
        return BTreeMap::new();
    };
    seen.claims()
        .filter_map(|it| caches.claims.get(cluster.namespace, &it.name))
        .filter_map(|it| Some((it.name_any(), patch(&inherited, it.annotations())?)))
        .collect()
}

fn patch(inherited: &InheritedMetadata, recorded: &BTreeMap<String, String>) -> Option<Value> {
    let hash = (!inherited.is_empty()).then(|| compare::hash(&json!(inherited)));
    if recorded.load(annotations::DESIRED_HASH) == hash.as_ref() {
        return None;
    }
    let mut patch = json!({ "annotations": annotations::DESIRED_HASH.patch(hash.as_deref()) });
    for (field, index) in [
        ("labels", annotations::LABELS),
        ("annotations", annotations::ANNOTATIONS),
    ] {
        for key in recorded
            .load(index)
            .into_iter()
            .flat_map(|it| it.split(','))
        {
            patch[field][key] = Value::Null;
        }
        patch["annotations"].erase(index);
    }
    metadata::label(&mut patch, &inherited.labels);
    metadata::annotate(&mut patch, &inherited.annotations);
    Some(patch)
}
