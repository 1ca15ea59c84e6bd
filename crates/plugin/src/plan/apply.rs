//! Computes the result of `kubectl apply` on an object.
//!
//! Fields that were dropped from the file are removed, and fields of other managers stay. Ownership
//! comes from the managed fields after a server-side apply, else from the last-applied annotation.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use serde_json::{Map, Value, json};

/// The annotation in which `kubectl apply` stores the last applied object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The default field manager of a server-side apply.
const KUBECTL: &str = "kubectl";

/// Applies `file` to the stored object. `managers`: its managed fields.
pub fn apply(object: &mut Value, managers: &[ManagedFieldsEntry], file: &Value) {
    let (before, others) = before(object, managers);
    let declared = parts(file);
    remove(object, &before, &declared, &others);
    merge(object, &declared);
}

/// Returns the fields of the previous apply, and the fields of each other manager.
fn before(object: &Value, managers: &[ManagedFieldsEntry]) -> (Value, Vec<Value>) {
    let applies = |entry: &&ManagedFieldsEntry| {
        entry.operation.as_deref() == Some("Apply") && entry.subresource.is_none()
    };
    let kubectl = managers
        .iter()
        .filter(applies)
        .find(|entry| entry.manager.as_deref() == Some(KUBECTL));
    let last = object["metadata"]["annotations"][LAST_APPLIED].as_str();
    if let (None, Some(last)) = (kubectl, last) {
        return (
            parts(&serde_json::from_str(last).unwrap_or_default()),
            Vec::new(),
        );
    }
    let Some(own) = kubectl.or_else(|| managers.iter().find(applies)) else {
        return (Value::Null, Vec::new());
    };
    let fields = |entry: &ManagedFieldsEntry| {
        entry
            .fields_v1
            .as_ref()
            .map(|fields| names(&fields.0))
            .unwrap_or_default()
    };
    let others = managers
        .iter()
        .filter(|entry| *entry != own)
        .map(fields)
        .collect();
    (parts(&fields(own)), others)
}

/// The parts of an object that a plan applies: annotations, labels and spec.
fn parts(object: &Value) -> Value {
    let metadata = &object["metadata"];
    // An apply always writes an annotation, so it never removes the whole map.
    let mut parts = json!({ "metadata": { "annotations": {} } });
    let metadata = json!({ "annotations": metadata["annotations"], "labels": metadata["labels"] });
    merge(
        &mut parts,
        &json!({ "metadata": metadata, "spec": object["spec"] }),
    );
    parts
}

/// Strips the prefix from managed fields: `f:size` becomes `size`. Lists are managed as a whole.
fn names(fields: &Value) -> Value {
    let fields = fields.as_object().into_iter().flatten();
    let named = fields
        .filter_map(|(name, inner)| Some((name.strip_prefix("f:")?.to_owned(), names(inner))));
    named.collect::<Map<_, _>>().into()
}

/// Merges `reported` into `into`. A null field counts as absent.
fn merge(into: &mut Value, declared: &Value) {
    let Value::Object(fields) = declared else {
        *into = declared.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        merge(&mut into[name], value);
    }
}

/// Removes the fields that are in `before` but not in `reported`, unless another manager owns them.
fn remove(from: &mut Value, before: &Value, declared: &Value, others: &[Value]) {
    let (Value::Object(fields), Value::Object(before)) = (from, before) else {
        return;
    };
    for (name, before) in before {
        let others: Vec<Value> = others
            .iter()
            .filter_map(|other| other.get(name))
            .cloned()
            .collect();
        match (declared.get(name), fields.get_mut(name)) {
            (Some(declared), Some(field)) => remove(field, before, declared, &others),
            (None, Some(field)) if !others.is_empty() => keep(field, &others),
            (None, Some(_)) => drop(fields.remove(name)),
            (_, None) => {}
        }
    }
}

/// Keeps only the parts of `field` that one of the managers in `these` owns.
fn keep(field: &mut Value, these: &[Value]) {
    let whole = |declared: &Value| declared.as_object().is_none_or(Map::is_empty);
    if let (Value::Object(fields), false) = (field, these.iter().any(whole)) {
        fields.retain(|name, field| {
            let these: Vec<Value> = these
                .iter()
                .filter_map(|declared| declared.get(name))
                .cloned()
                .collect();
            keep(field, &these);
            !these.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn cluster(spec: &Value, annotations: &Value) -> Value {
        json!({ "metadata": { "name": "x", "annotations": annotations }, "spec": spec })
    }

    #[test]
    fn fields_dropped_from_the_file_are_removed_and_foreign_fields_stay() {
        let last = cluster(
            &json!({ "version": "1", "storage": { "size": "1Gi", "deleteExpired": "AllTopics" } }),
            &json!({ "a": "1" }),
        );
        let spec = json!({ "version": "1", "replicas": 3, "storage": { "size": "1Gi", "deleteExpired": "AllTopics", "reclaimPolicy": "Retain" } });
        let mut object = cluster(
            &spec,
            &json!({ "a": "1", "others": "2", LAST_APPLIED: last.to_string() }),
        );
        apply(
            &mut object,
            &[],
            &cluster(
                &json!({ "storage": { "size": "2Gi" }, "env": null }),
                &Value::Null,
            ),
        );
        assert_eq!(
            object["spec"],
            json!({ "replicas": 3, "storage": { "size": "2Gi", "reclaimPolicy": "Retain" } })
        );
        let annotations = object["metadata"]["annotations"].as_object().unwrap();
        assert_eq!(
            (annotations.get("a"), annotations.get("others")),
            (None, Some(&json!("2")))
        );
        assert_eq!(object["metadata"]["name"], "x");
    }

    #[test]
    fn managed_fields_decide_removal_after_a_server_side_apply() {
        let entry = |manager: &str, operation: &str, spec: &Value| -> ManagedFieldsEntry {
            let fields = json!({ "f:spec": spec });
            serde_json::from_value(
                json!({ "manager": manager, "operation": operation, "fieldsV1": fields }),
            )
            .unwrap()
        };
        let own = json!({ "f:replicas": {}, "f:version": {}, "f:env": {}, "f:storage": { "f:size": {}, "f:deleteExpired": {} } });
        let managers = [
            entry("helm", "Apply", &json!({ "f:minReadySeconds": {} })),
            entry(KUBECTL, "Apply", &own),
            entry(
                "kubectl-scale",
                "Update",
                &json!({ "f:replicas": {}, "f:storage": { ".": {}, "f:size": {} } }),
            ),
        ];
        let spec = json!({ "replicas": 3, "version": "1", "env": [{}], "minReadySeconds": 5, "storage": { "size": "1Gi", "deleteExpired": "AllTopics" } });
        let mut object = cluster(&spec, &json!({}));
        apply(
            &mut object,
            &managers,
            &cluster(&json!({ "version": "2" }), &Value::Null),
        );
        let left = json!({ "replicas": 3, "version": "2", "minReadySeconds": 5, "storage": { "size": "1Gi" } });
        assert_eq!(object["spec"], left, "what others set stays");
    }

    #[test]
    fn nothing_is_removed_without_a_previous_apply() {
        let mut object = cluster(&json!({ "replicas": 3 }), &json!({}));
        apply(
            &mut object,
            &[],
            &cluster(&json!({ "version": "2" }), &Value::Null),
        );
        assert_eq!(object["spec"], json!({ "replicas": 3, "version": "2" }));
    }
}
