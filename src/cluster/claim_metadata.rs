//! Brings the inherited labels and annotations to existing claims, which a StatefulSet never updates.
//!
//! The cache drops the labels of a claim, so the claim records a hash of those that it was given.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::facts::Broker;
use serde_json::{Value, json};

use crate::annotations::{self, Annotation, Annotations, Text};
use crate::api::InheritedMetadata;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::{compare, metadata};
use crate::shared::accepted_spec::inherited_metadata;

/// Returns a merge patch of the metadata for each claim that needs one.
pub(super) fn patches(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    brokers: &[Broker],
) -> BTreeMap<String, Value> {
    let Some(inherited) = inherited_metadata(caches, cluster) else {
        return BTreeMap::new();
    };
    brokers
        .iter()
        .flat_map(|it| &it.claim)
        .filter_map(|it| caches.claims.get(cluster.namespace, &it.name))
        .filter_map(|it| Some((it.name_any(), patch(&inherited, it.annotations())?)))
        .collect()
}

fn patch(inherited: &InheritedMetadata, recorded: &BTreeMap<String, String>) -> Option<Value> {
    let hash = (!inherited.is_empty()).then(|| compare::hash(&json!(inherited)));
    if recorded.load(annotations::DESIRED_HASH) == hash.as_ref() {
        return None;
    }
    let mut desired = ObjectMeta::default();
    desired.store_any(annotations::DESIRED_HASH, hash.as_deref());
    metadata::label(&mut desired, &inherited.labels);
    metadata::annotate(&mut desired, &inherited.annotations);

    let keys = |index: Annotation<Text>| {
        recorded
            .load(index)
            .into_iter()
            .flat_map(|it| it.split(','))
    };
    let records = [
        annotations::DESIRED_HASH.key,
        annotations::LABELS.key,
        annotations::ANNOTATIONS.key,
    ];
    Some(json!({
        "labels": replace(keys(annotations::LABELS), desired.labels),
        "annotations": replace(keys(annotations::ANNOTATIONS).chain(records), desired.annotations),
    }))
}

/// Returns the merge patch of a map that removes the keys `before`, and sets the entries `after`.
fn replace<'a>(
    before: impl Iterator<Item = &'a str>,
    after: Option<BTreeMap<String, String>>,
) -> BTreeMap<String, Option<String>> {
    let mut patch: BTreeMap<_, _> = before.map(|key| (key.to_owned(), None)).collect();
    for (key, value) in after.into_iter().flatten() {
        patch.insert(key, Some(value));
    }
    patch
}
