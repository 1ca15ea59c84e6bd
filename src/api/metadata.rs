//! The labels and annotations that objects inherit from a spec, and their validation.

use std::collections::BTreeMap;

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::names;

/// The reserved labels outside `rivven.io/`. Services, PDBs and watches select by them.
const OWN_LABELS: [&str; 4] = [
    "app.kubernetes.io/name",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/component",
    "app.kubernetes.io/managed-by",
];

/// Labels and annotations of every object that the operator creates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.labels) || self.labels.all(key, !key.startsWith('rivven.io/') && !(key in ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/component', 'app.kubernetes.io/managed-by']))").message("inheritedMetadata.labels must not contain the operator's selector labels: rivven.io/..., and app.kubernetes.io/name, instance, component and managed-by"),
    validation = Rule::new("!has(self.annotations) || self.annotations.all(key, !key.startsWith('rivven.io/'))").message("inheritedMetadata.annotations must not have rivven.io/...: the prefix is reserved for the operator")
)]
pub struct InheritedMetadata {
    /// Labels, in addition to the operator's own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
    /// Annotations, in addition to the operator's own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}

impl InheritedMetadata {
    /// Returns true if there are no labels and no annotations.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.annotations.is_empty()
    }

    /// Returns these entries with `more`, which take precedence.
    pub(crate) fn with(mut self, more: &Self) -> Self {
        self.labels.extend(more.labels.clone());
        self.annotations.extend(more.annotations.clone());
        self
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = label_problems("inheritedMetadata.labels", &self.labels);
        problems.extend(annotation_problems(
            "inheritedMetadata.annotations",
            &self.annotations,
            is_own,
        ));
        problems
    }
}

/// Returns true if a label or annotation key has the operator's prefix.
pub(super) fn is_own(key: &str) -> bool {
    key.starts_with(names::PREFIX)
}

/// Validates labels that will be set on objects.
pub(super) fn label_problems(field: &str, labels: &BTreeMap<String, String>) -> Vec<String> {
    let is_own = |key: &str| is_own(key) || OWN_LABELS.contains(&key);
    let mut problems = selector_problems(field, labels);
    problems.extend(reserved(field, labels, is_own));
    problems
}

/// Validates the labels of a selector.
pub(super) fn selector_problems(field: &str, labels: &BTreeMap<String, String>) -> Vec<String> {
    let keys = labels.keys().filter(|key| !is_label_key(key));
    let values = labels.iter().filter(|(_, value)| !is_label_value(value));
    keys.map(|key| format!("{field}: {key:?} is not a valid label name"))
        .chain(values.map(|(key, value)| {
            format!("{field}: {value:?}, the value of {key}, is not a valid label value")
        }))
        .collect()
}

/// Validates annotations that will be set on objects.
pub(super) fn annotation_problems(
    field: &str,
    annotations: &BTreeMap<String, String>,
    is_own: impl Fn(&str) -> bool,
) -> Vec<String> {
    let invalid = annotations.keys().filter(|key| !is_label_key(key));
    let mut problems: Vec<String> = invalid
        .map(|key| format!("{field}: {key:?} is not a valid annotation name"))
        .collect();
    problems.extend(reserved(field, annotations, is_own));
    problems
}

fn reserved<'a>(
    field: &'a str,
    map: &'a BTreeMap<String, String>,
    is_own: impl Fn(&str) -> bool + 'a,
) -> impl Iterator<Item = String> + 'a {
    let own = map.keys().filter(move |key| is_own(key));
    own.map(move |key| format!("{field}: {key} is set by the operator; remove it"))
}

/// Kubernetes' rule for the value of a label, and for the name in its key.
pub(super) fn is_label_value(text: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    let inner = |c: char| edge(c) || matches!(c, '-' | '_' | '.');
    text.is_empty()
        || (text.len() <= 63
            && text.chars().all(inner)
            && text.starts_with(edge)
            && text.ends_with(edge))
}

/// Kubernetes' rule for the key of a label or an annotation.
pub(super) fn is_label_key(key: &str) -> bool {
    let (prefix, name) = key
        .split_once('/')
        .map_or((None, key), |(prefix, name)| (Some(prefix), name));
    !name.is_empty() && is_label_value(name) && prefix.is_none_or(names::is_valid)
}
