//! What the Services, network policies and `ServiceMonitors` of clusters and connects have in common.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
    NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    LabelSelector, LabelSelectorRequirement, ObjectMeta,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};

use super::metadata::label;
use super::pod_spec::selector;
use crate::names;

/// Returns a `ServiceMonitor` with the `labels` by which Prometheus selects it.
pub(crate) fn service_monitor(
    mut metadata: ObjectMeta,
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

/// Returns a port of a Service that leads to the container port of the same name.
pub(crate) fn service_port(name: &str, port: u16) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port: port.into(),
        target_port: Some(IntOrString::String(name.into())),
        protocol: Some("TCP".into()),
        ..Default::default()
    }
}

pub(crate) fn policy(
    metadata: ObjectMeta,
    pods: LabelSelector,
    rules: Vec<NetworkPolicyIngressRule>,
) -> NetworkPolicy {
    NetworkPolicy {
        metadata,
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(pods),
            policy_types: Some(vec!["Ingress".into()]),
            ingress: Some(rules),
            egress: None,
        }),
    }
}

/// Returns a rule that opens TCP ports. Without peers, it opens them to everybody.
pub(crate) fn rule(from: Vec<NetworkPolicyPeer>, ports: &[u16]) -> NetworkPolicyIngressRule {
    let tcp = |port: &u16| NetworkPolicyPort {
        protocol: Some("TCP".into()),
        port: Some(IntOrString::Int((*port).into())),
        end_port: None,
    };
    NetworkPolicyIngressRule {
        from: (!from.is_empty()).then_some(from),
        ports: Some(ports.iter().map(tcp).collect()),
    }
}

/// Returns the peer that admits these pods of the policy's own namespace.
pub(crate) fn pod_peer(pods: LabelSelector) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: Some(pods),
        ..Default::default()
    }
}

/// Returns the peer that admits a namespace. `None` stands for all.
pub(crate) fn namespace_peer(name: Option<&str>) -> NetworkPolicyPeer {
    let named = name.map(|name| selector([(names::NAMESPACE.into(), name.into())].into()));
    NetworkPolicyPeer {
        namespace_selector: Some(named.unwrap_or_default()),
        ..Default::default()
    }
}

/// Returns the peer that admits the operator, from its namespace if that is known.
pub(crate) fn operator_peer(namespace: Option<&str>) -> NetworkPolicyPeer {
    let (label, operator) = names::OPERATOR;
    NetworkPolicyPeer {
        pod_selector: Some(selector([(label.into(), operator.into())].into())),
        ..namespace_peer(namespace)
    }
}

/// Returns a selector that matches no pod, for a policy that the operator may not delete.
pub(crate) fn no_pod(labels: BTreeMap<String, String>) -> LabelSelector {
    let lacks = |label: &String| LabelSelectorRequirement {
        key: label.clone(),
        operator: "DoesNotExist".into(),
        values: None,
    };
    LabelSelector {
        match_expressions: Some(labels.keys().map(lacks).collect()),
        match_labels: Some(labels),
    }
}
