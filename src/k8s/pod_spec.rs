//! Renders the parts that brokers and workers have in common.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use serde_json::{Value, json};

use super::metadata::label;
use crate::api::SecurityContextSpec;
use crate::api::quantity::nanos;
use crate::names;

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

/// The mount path of a client's password.
pub(crate) const LOGIN_DIR: &str = "/etc/rivven-login";

/// Returns the volume with a client's password, and with no other key of its Secret.
pub(crate) fn login_volume(secret: &str, key: &str) -> Value {
    let items = json!([{ "key": key, "path": names::PASSWORD_KEY }]);
    json!({ "name": "login", "secret": { "secretName": secret, "defaultMode": 0o440, "items": items } })
}

/// Lets `rivven-backup` or `rivven-worker` in the first container log in.
pub(crate) fn add_login(pod: &mut Value, username: &str, volume: Value) {
    mount(pod, LOGIN_DIR, volume);
    let file = format!("{LOGIN_DIR}/{}", names::PASSWORD_KEY);
    for (name, value) in [
        ("RIVVEN_USERNAME", username),
        ("RIVVEN_PASSWORD_FILE", &file),
    ] {
        push(
            &mut pod["containers"][0]["env"],
            json!({ "name": name, "value": value }),
        );
    }
}

/// Returns the sum of the `requests` or `limits` of a resource over the containers that run for as
/// long as the pod, in billionths. A request defaults to its limit.
pub(crate) fn total(pod: &Value, kind: &str, resource: &str) -> i128 {
    let list = |field: &str| pod[field].as_array().into_iter().flatten();
    let sidecars = list("initContainers").filter(|init| init["restartPolicy"] == "Always");
    let amount = |container: &Value| {
        let of = |kind: &str| container["resources"][kind][resource].as_str();
        nanos(of(kind).or(of("limits"))?)
    };
    let amounts = list("containers").chain(sidecars).filter_map(amount);
    amounts.fold(0, i128::saturating_add)
}

/// Returns the peer of a network policy that admits the operator, from its namespace if that is
/// known.
pub(crate) fn operator_peer(namespace: Option<&str>) -> Value {
    let namespaces = namespace.map_or_else(
        || json!({}),
        |name| json!({ "matchLabels": { names::NAMESPACE: name } }),
    );
    json!({ "namespaceSelector": namespaces, "podSelector": { "matchLabels": { names::OPERATOR.0: names::OPERATOR.1 } } })
}

/// Returns a selector that matches no pod, for a policy that the operator may not delete.
pub(crate) fn no_pod(selector: &BTreeMap<String, String>) -> Value {
    let lacks = |label| json!({ "key": label, "operator": "DoesNotExist" });
    json!({ "matchLabels": selector, "matchExpressions": selector.keys().map(lacks).collect::<Value>() })
}
