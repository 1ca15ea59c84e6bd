//! What the network policies and `ServiceMonitors` of clusters and connects have in common.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::metadata::label;
use crate::names;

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
