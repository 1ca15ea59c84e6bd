//! Observes the Services and the Ingress for external clients.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt;
use rivven_fsm::cluster::Object;
use rivven_fsm::facts::External;

use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::names;

/// Returns the external addresses of a broker, if the cluster controls its Service.
pub(crate) fn external_access(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    ordinal: u32,
    pod: Option<&Pod>,
) -> Option<External> {
    let service = caches.services.get(
        cluster.namespace,
        &names::external_service(cluster.name, ordinal),
    )?;
    let controls =
        |owner: &OwnerReference| owner.controller == Some(true) && owner.uid == cluster.uid;
    let ours = service.owner_references().iter().any(controls);
    ours.then(|| external(&service, pod))
}

/// Returns the objects for external clients that may exist. A departing broker keeps its Service while `stays`
/// returns true.
pub(crate) fn external_objects(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    stays: impl Fn(u32) -> bool,
) -> BTreeSet<Object> {
    let ordinal = |meta: &ObjectMeta| names::external_ordinal(cluster.name, meta.name.as_ref()?);
    let services = caches
        .services
        .select_by_metadata(cluster.namespace, |service| ordinal(service).is_some());
    let ordinals = services
        .iter()
        .filter_map(|service| ordinal(&service.metadata))
        .filter(|ordinal| !stays(*ordinal));
    // An Ingress that the watch has missed is only deleted later, so a live read need not look for one.
    let ingress = caches
        .ingresses
        .last_seen(cluster.namespace, &names::ingress(cluster.name));
    ordinals
        .map(Object::ExternalService)
        .chain(ingress.map(|_| Object::Ingress))
        .collect()
}

/// Returns a broker's external addresses: its load balancer's, or its host IP and node port.
fn external(service: &Service, pod: Option<&Pod>) -> External {
    let spec = service.spec.as_ref();
    let port = spec.and_then(|spec| spec.ports.as_ref()?.first());
    let balanced = spec.and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer");
    let (hosts, port) = if balanced {
        let assigned = service
            .status
            .as_ref()
            .and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        let hosts = assigned
            .into_iter()
            .flatten()
            .filter_map(|assigned| assigned.hostname.clone().or_else(|| assigned.ip.clone()));
        (hosts.collect(), port.map(|port| port.port))
    } else {
        let node = pod.and_then(|pod| pod.status.as_ref()?.host_ip.clone());
        (
            node.into_iter().collect::<Vec<String>>(),
            port.and_then(|port| port.node_port),
        )
    };
    let address = |host: &String| {
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.clone()
        };
        port.map(|port| format!("{host}:{port}"))
    };
    let mut addresses: Vec<String> = hosts.iter().filter_map(address).collect();
    addresses.sort();
    External {
        addresses,
        balanced,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::{Value, json};

    use super::*;

    fn observe(spec: &Value, status: &Value) -> External {
        let service =
            serde_json::from_value(json!({ "metadata": {}, "spec": spec, "status": status }))
                .unwrap();
        let pod =
            serde_json::from_value(json!({ "metadata": {}, "status": { "hostIP": "10.0.0.7" } }))
                .unwrap();
        external(&service, Some(&pod))
    }

    #[test]
    fn external_addresses_are_the_assigned_not_the_requested_ones() {
        let ports = json!([{ "port": 9292, "nodePort": 30123 }]);
        let balanced =
            json!({ "type": "LoadBalancer", "loadBalancerIP": "192.0.2.9", "ports": ports });
        let none = External {
            addresses: Vec::new(),
            balanced: true,
        };
        assert_eq!(observe(&balanced, &json!({ "loadBalancer": {} })), none);
        let assigned = json!({ "loadBalancer": { "ingress": [{ "ip": "2001:db8::1" }, { "hostname": "lb.example" }] } });
        assert_eq!(
            observe(&balanced, &assigned).addresses,
            ["[2001:db8::1]:9292", "lb.example:9292"]
        );
        let by_node = observe(&json!({ "type": "NodePort", "ports": ports }), &json!({}));
        assert_eq!(
            by_node,
            External {
                addresses: vec!["10.0.0.7:30123".to_owned()],
                balanced: false
            }
        );
        let not_yet = observe(
            &json!({ "type": "NodePort", "ports": [{ "port": 9292 }] }),
            &json!({}),
        );
        assert_eq!(not_yet.addresses, Vec::<String>::new());
    }
}
