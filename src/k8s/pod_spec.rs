//! Renders the parts that brokers and workers have in common.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use serde_json::{Value, json};

use super::metadata::label;
use crate::api::SecurityContextSpec;

/// Returns a security context for Pod Security "restricted", with the user and group of the spec
/// unless the platform assigns them.
pub(crate) fn security_context(ids: &SecurityContextSpec) -> Value {
    let mut context =
        json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
    if !ids.assigned_by_platform {
        context["runAsUser"] = json!(ids.run_as_user);
        context["runAsGroup"] = json!(ids.fs_group);
        context["fsGroup"] = json!(ids.fs_group);
    }
    context
}

/// Returns the constraints with `selector` as the default, because one without it matches no pod.
pub(crate) fn spread(
    constraints: &[TopologySpreadConstraint],
    selector: &BTreeMap<String, String>,
) -> Value {
    let mut constraints = json!(constraints);
    for constraint in constraints.as_array_mut().into_iter().flatten() {
        if constraint["labelSelector"].is_null() {
            constraint["labelSelector"] = json!({ "matchLabels": selector });
        }
    }
    constraints
}

/// Returns a `ServiceMonitor` with the `labels` by which Prometheus selects it.
pub(crate) fn service_monitor(
    mut metadata: Value,
    labels: &BTreeMap<String, String>,
    selector: &BTreeMap<String, String>,
    endpoint: &Value,
) -> Value {
    label(&mut metadata, labels);
    json!({
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "ServiceMonitor",
        "metadata": metadata,
        "spec": { "selector": { "matchLabels": selector }, "endpoints": [endpoint] },
    })
}

pub(crate) fn set_non_empty<const N: usize>(pod: &mut Value, fields: [(&str, Value); N]) {
    for (field, value) in fields {
        if ![json!(null), json!([]), json!({})].contains(&value) {
            pod[field] = value;
        }
    }
}

/// Appends to a list, which need not exist yet.
pub(crate) fn push(list: &mut Value, entry: Value) {
    match list {
        Value::Array(entries) => entries.push(entry),
        _ => *list = Value::Array(vec![entry]),
    }
}

/// Adds a volume to a pod, and mounts it read-only in the first container.
pub(crate) fn mount(pod: &mut Value, path: &str, volume: Value) {
    let mount = json!({ "name": volume["name"], "mountPath": path, "readOnly": true });
    push(&mut pod["containers"][0]["volumeMounts"], mount);
    push(&mut pod["volumes"], volume);
}

/// Selects keys of a Secret or ConfigMap for a volume.
pub(crate) fn items(keys: &[&str]) -> Value {
    keys.iter()
        .map(|key| json!({ "key": key, "path": key }))
        .collect()
}

/// Returns the volume of a TLS client: the CAs in a ConfigMap, and its own certificate, if any.
pub(crate) fn client_tls_volume(config_map: &str, secret: Option<&str>) -> Value {
    let mut sources = json!([{ "configMap": { "name": config_map, "items": items(&["ca.crt"]) } }]);
    if let Some(name) = secret {
        push(
            &mut sources,
            json!({ "secret": { "name": name, "items": items(&["tls.crt", "tls.key"]) } }),
        );
    }
    json!({ "name": "tls", "projected": { "defaultMode": 0o440, "sources": sources } })
}
