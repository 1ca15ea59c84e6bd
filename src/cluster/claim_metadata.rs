//! Brings the inherited labels and annotations, and the protection against Argo CD, to existing claims. A StatefulSet
//! never updates a claim.

use std::collections::BTreeMap;

use kube::ResourceExt;
use rivven_fsm::facts::Broker;
use serde_json::{Value, json};

use super::render;
use crate::annotations::{self, Annotation, Annotations, Text};
use crate::api::InheritedMetadata;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::sync_options;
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
    let mut desired = render::claim::inherited(inherited);
    let present = recorded.get(sync_options::KEY);
    let options = sync_options::protected(inherited.annotations.get(sync_options::KEY).or(present));
    let is_inherited =
        recorded.load(annotations::DESIRED_HASH) == desired.load(annotations::DESIRED_HASH);
    if is_inherited && present == Some(&options) {
        return None;
    }
    let annotations = desired.annotations.get_or_insert_default();
    annotations.insert(sync_options::KEY.to_owned(), options);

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
