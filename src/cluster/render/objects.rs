//! The objects of a cluster.

use std::collections::BTreeMap;

use rivven_fsm::change::Generation;
use rivven_fsm::cluster::Object;
use serde_json::{Value, json};

use super::input::Input;
use super::pod;
use crate::annotations::{self, Annotations};
use crate::api::{ExternalAccessSpec, IngressSpec};
use crate::k8s::metadata::{self, annotate};
use crate::k8s::network;
use crate::k8s::pod_spec::Template;
use crate::names;

/// The source addresses of kubelet probes in an Istio ambient mesh.
const ISTIO_PROBES: [&str; 2] = [
    "169.254.7.127/32",
    "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128",
];

/// Renders every object of a new cluster.
pub fn cluster(input: &Input<'_>) -> BTreeMap<Object, Value> {
    cluster_of(Generation::NEWEST, input)
}

/// Renders every object of a cluster at the given pod generation.
pub fn cluster_of(generation: Generation, input: &Input<'_>) -> BTreeMap<Object, Value> {
    cluster_with(&pod::with_additions(generation, input), input)
}

/// Renders every object of a cluster whose brokers have this pod.
pub(crate) fn cluster_with(pod: &Template, input: &Input<'_>) -> BTreeMap<Object, Value> {
    let mut objects = BTreeMap::from([
        (Object::AuthSecret, auth_secret(input)),
        (Object::ConfigMap, config_map(input)),
        (Object::HeadlessService, headless_service(input)),
        (Object::ClientService, client_service(input)),
        (Object::PodDisruptionBudget, disruption_budget(input)),
        (Object::NetworkPolicy, network_policy(input)),
        (Object::StatefulSet, stateful_set(pod, input)),
    ]);
    objects.extend(certificate(input).map(|certificate| (Object::Certificate, certificate)));
    if let Some(access) = &input.spec.external_access {
        let service = |ordinal| {
            (
                Object::ExternalService(ordinal),
                external_service(input, access, ordinal),
            )
        };
        objects.extend((0..input.spec.replicas).map(service));
    }
    objects.extend(
        input
            .spec
            .ingress
            .as_ref()
            .map(|config| (Object::Ingress, ingress(input, config))),
    );
    if input.spec.is_monitored() {
        objects.insert(Object::ServiceMonitor, service_monitor(input));
    }
    objects
}

fn metadata(input: &Input<'_>, name: &str) -> Value {
    let owner = input.owner();
    metadata::of(&owner, name, &names::labels(input.name))
}

/// Omits the token, which is generated randomly when the Secret is created.
fn auth_secret(input: &Input<'_>) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata(input, &names::auth_secret(input.name)), "type": "Opaque" })
}

/// Renders `rivven.yaml` as Rivven documents it. The released broker reads no file, and gets the
/// same settings from environment variables.
fn config_map(input: &Input<'_>) -> Value {
    let config = &input.spec.config;
    let mut file = json!({
        "node": { "data_dir": pod::DATA_DIR },
        "cluster": { "bootstrap_expect": input.spec.replicas },
        "storage": { "segment_size": config.log_segment_bytes, "retention_bytes": config.log_retention_bytes },
        "topics": {
            "default_partitions": config.default_partitions,
            "default_replication_factor": config.default_replication_factor,
            "min_insync_replicas": config.min_insync_replicas,
            "retention_hours": config.log_retention_hours,
        },
        "observability": { "metrics": { "enabled": input.spec.metrics.enabled, "port": input.spec.metrics.port } },
    });
    let (auth, by_broker) = (&input.spec.auth, !input.proxy_checks_logins());
    if by_broker && auth.enabled {
        file["auth"] = json!({ "enabled": true, "mechanism": auth.mechanism });
    }
    if by_broker && input.spec.users().is_some() {
        file["auth"]["mechanism"] = json!("scram-sha-256");
        file["auth"]["users_file"] = json!(format!("{}/{}", pod::USERS_DIR, names::USERS_KEY));
    }
    if by_broker && input.spec.rules().is_some() {
        file["auth"]["rbac"] = json!({ "enabled": true, "path": pod::RULES_DIR });
    }
    // JSON is valid YAML, and avoids YAML's quoting rules.
    let text = serde_json::to_string_pretty(&file).unwrap_or_default();
    let mut data = json!({ "rivven.yaml": text });
    if let Some(certificate) = input.certificate.filter(|_| input.spec.tls.enabled) {
        data[names::AUTHORITIES_KEY] = json!(certificate.authorities);
        data[names::CERTIFICATE_KEY] = json!(certificate.shown);
    }
    let mut metadata = metadata(input, &names::config_map(input.name));
    if input.spec.is_monitored() {
        metadata["annotations"].store(annotations::UNWATCHED, Object::ServiceMonitor.kind());
    }
    if !by_broker {
        metadata["annotations"].store(annotations::LOGINS, &json!(auth).to_string());
    }
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data })
}

/// Renders the cert-manager Certificate for client and inter-broker TLS, if the spec has an issuer.
fn certificate(input: &Input<'_>) -> Option<Value> {
    let issuer = input
        .spec
        .tls
        .issuer_ref
        .as_ref()
        .filter(|_| input.spec.tls.enabled)?;
    let (client, headless) = (
        names::client_service(input.name),
        names::headless_service(input.name),
    );
    let under = |service: &str| {
        let short = format!("{service}.{}.svc", input.namespace);
        [format!("{short}.{}", input.domain), short]
    };
    let names: Vec<String> = under(&format!("*.{headless}"))
        .into_iter()
        .chain(under(&client))
        .chain([client.clone()])
        .collect();
    let certificate = json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": metadata(input, &names::certificate(input.name)),
        "spec": {
            "secretName": names::certificate_secret(input.name),
            "issuerRef": { "name": issuer.name, "kind": issuer.kind, "group": issuer.group },
            "dnsNames": names,
            "usages": ["digital signature", "key encipherment", "server auth", "client auth"],
            "privateKey": { "rotationPolicy": "Always" },
        },
    });
    Some(metadata::with_secret_template(
        certificate,
        &input.spec.inherited_metadata,
    ))
}

fn port(name: &str, port: u16) -> Value {
    json!({ "name": name, "port": port, "targetPort": name, "protocol": "TCP" })
}

/// Gives each broker its DNS name, ready or not: brokers must find each other to become ready.
fn headless_service(input: &Input<'_>) -> Value {
    let spec = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": names::selector(input.name),
        "ports": [port("client", names::CLIENT_PORT), port("cluster", names::CLUSTER_PORT), port("metrics", names::API_PORT)],
    });
    service(input, &names::headless_service(input.name), spec)
}

fn client_service(input: &Input<'_>) -> Value {
    let mut ports = vec![port("client", names::CLIENT_PORT)];
    let mut api = port("metrics", names::API_PORT);
    if input.spec.metrics.enabled {
        ports.push(api);
    } else if input.spec.ingress.is_some() {
        // A ServiceMonitor selects by the port's name: under another one, nothing is scraped.
        api["name"] = json!("api");
        ports.push(api);
    }
    let spec =
        json!({ "type": "ClusterIP", "selector": names::selector(input.name), "ports": ports });
    service(input, &names::client_service(input.name), spec)
}

/// Renders an internal Service. It is dual-stack only if the spec says so, because clients would be
/// refused on an IP family that no broker listens on.
fn service(input: &Input<'_>, name: &str, mut spec: Value) -> Value {
    if let Some(policy) = input.spec.ip_family_policy {
        spec["ipFamilyPolicy"] = json!(policy);
    }
    json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata(input, name), "spec": spec })
}

/// Both internal Services match the selector. To scrape each broker once, only the headless one is
/// kept, which also includes brokers that are not ready.
fn service_monitor(input: &Input<'_>) -> Value {
    let metrics = &input.spec.metrics;
    let headless = names::headless_service(input.name);
    let mut endpoint = json!({
        "port": "metrics",
        "path": "/metrics",
        "interval": metrics.scrape_interval.as_deref().unwrap_or("15s"),
        "relabelings": [
            { "action": "keep", "sourceLabels": ["__meta_kubernetes_service_name"], "regex": headless },
            // Matches the label in the operator's metrics.
            { "targetLabel": "name", "replacement": input.name },
        ],
    });
    if input.spec.tls.enabled {
        // All brokers have one certificate, so the name of any will do.
        let host = names::host(input.name, input.namespace, 0, input.domain);
        let authorities =
            json!({ "name": names::config_map(input.name), "key": names::AUTHORITIES_KEY });
        endpoint["scheme"] = json!("https");
        endpoint["tlsConfig"] = json!({ "ca": { "configMap": authorities }, "serverName": host });
    }
    let metadata = metadata(input, &names::service_monitor(input.name));
    network::service_monitor(
        metadata,
        &metrics.service_monitor_labels,
        &names::selector(input.name),
        &endpoint,
    )
}

/// Exposes one broker to external clients. An unready broker has no endpoint, so its clients fail
/// fast and try another. The traffic policy is `Local`: one endpoint needs no balancing, and
/// brokers count connections by client IP, which a second hop would replace with the node's.
fn external_service(input: &Input<'_>, access: &ExternalAccessSpec, ordinal: u32) -> Value {
    let mut selector = names::selector(input.name);
    selector.insert(
        "statefulset.kubernetes.io/pod-name".to_owned(),
        names::pod(input.name, ordinal),
    );
    let mut metadata = metadata(input, &names::external_service(input.name, ordinal));
    annotate(&mut metadata, &access.annotations);
    let mut service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "spec": {
            "type": access.type_,
            "externalTrafficPolicy": "Local",
            "selector": selector,
            "ports": [port("client", names::CLIENT_PORT)],
        },
    });
    if !access.load_balancer_source_ranges.is_empty() {
        service["metadata"]["annotations"].store(annotations::SOURCE_RANGES, "spec");
        service["spec"]["loadBalancerSourceRanges"] = json!(access.load_balancer_source_ranges);
    }
    service
}

/// Refers to the port by number, because its name depends on whether metrics are enabled.
fn ingress(input: &Input<'_>, config: &IngressSpec) -> Value {
    let service =
        json!({ "name": names::client_service(input.name), "port": { "number": names::API_PORT } });
    let path = json!({ "path": "/", "pathType": "Prefix", "backend": { "service": service } });
    let mut spec = json!({ "rules": [{ "host": config.host, "http": { "paths": [path] } }] });
    if let Some(class) = &config.class_name {
        spec["ingressClassName"] = json!(class);
    }
    if let Some(secret) = &config.tls_secret_name {
        spec["tls"] = json!([{ "hosts": [config.host], "secretName": secret }]);
    }
    let mut metadata = metadata(input, &names::ingress(input.name));
    annotate(&mut metadata, &config.annotations);
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": metadata,
        "spec": spec,
    })
}

/// Node drains and the operator both evict, so together they stop at most one broker at a time.
fn disruption_budget(input: &Input<'_>) -> Value {
    let allowed = input
        .spec
        .pod_disruption_budget
        .unwrap_or_default()
        .max_unavailable;
    let mut budget = json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(input, &names::disruption_budget(input.name)),
        "spec": {
            "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": { "matchLabels": names::selector(input.name) },
        },
    });
    allow_evictions(&mut budget, allowed, input.spec.replicas);
    budget
}

/// Several brokers get `minAvailable`. With `maxUnavailable`, Kubernetes reads the size of the StatefulSet
/// only when a pod changes, and so keeps waiting for a broker whose addition was taken back.
pub(crate) fn allow_evictions(budget: &mut Value, allowed: u32, brokers: u32) {
    let Some(spec) = budget["spec"].as_object_mut() else {
        return;
    };
    if brokers > 1 && allowed > 0 {
        spec.remove("maxUnavailable");
        spec.insert(
            "minAvailable".to_owned(),
            json!(brokers.saturating_sub(allowed)),
        );
    } else {
        spec.remove("minAvailable");
        spec.insert("maxUnavailable".to_owned(), json!(allowed));
    }
}

/// Opens the client port to the sources in the spec, the cluster port to brokers, and the HTTP API
/// to brokers, the operator, and the monitoring and ingress namespaces. A disabled policy selects
/// no pod, so that the operator needs no permission to delete it.
///
/// If the cluster is not `closed`, clients are unrestricted by default, and a disabled policy
/// allows all traffic.
fn network_policy(input: &Input<'_>) -> Value {
    let tcp = |port: u16| json!({ "protocol": "TCP", "port": port });
    let brokers = json!({ "podSelector": { "matchLabels": names::selector(input.name) } });
    let operator = network::operator_peer(None);
    let policy = &input.spec.network_policy;
    let namespace =
        |name: &str| json!({ "namespaceSelector": { "matchLabels": { names::NAMESPACE: name } } });
    let mut outside: Vec<Value> = policy
        .monitoring_from
        .iter()
        .chain(&policy.ingress_from)
        .map(|name| namespace(name))
        .collect();
    if policy.istio_ambient {
        outside.extend(ISTIO_PROBES.map(|cidr| json!({ "ipBlock": { "cidr": cidr } })));
    }
    let api: Vec<&Value> = [&brokers, &operator].into_iter().chain(&outside).collect();
    let mut clients = json!({ "ports": [tcp(names::CLIENT_PORT)] });
    // External clients have no namespace, and their addresses are unknown.
    let named = input.closed && input.spec.external_access.is_none();
    let from = policy.clients_from.as_deref().or(named.then_some(&[]));
    if let Some(from) = from {
        let own = json!({ "podSelector": {} });
        let others = input.spec.allowed_namespaces.iter().chain(from);
        let others = others.map(|name| match name.as_str() {
            names::EVERY_NAMESPACE => json!({ "namespaceSelector": {} }),
            name => namespace(name),
        });
        clients["from"] = [own, operator.clone()].into_iter().chain(others).collect();
    }
    let mut rules = vec![
        clients,
        json!({ "from": [&brokers], "ports": [tcp(names::CLUSTER_PORT)] }),
        json!({ "from": api, "ports": [tcp(names::API_PORT)] }),
    ];
    if policy.istio_ambient {
        // The mesh tunnels all pod-to-pod traffic through this port, so a policy sees no other.
        rules.push(json!({ "ports": [tcp(names::ISTIO_TUNNEL_PORT)] }));
    }
    let mut pods = json!({ "matchLabels": names::selector(input.name) });
    if !policy.enabled && input.closed {
        pods = network::no_pod(&names::selector(input.name));
    } else if !policy.enabled {
        rules = vec![json!({})];
    }
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(input, &names::network_policy(input.name)),
        "spec": {
            "podSelector": pods,
            "policyTypes": ["Ingress"],
            "ingress": rules,
        },
    })
}

/// Restricts the operator's peer entries to its namespace, because anybody can label a pod.
pub fn admit_operator_of(namespace: &str, policy: &mut Value) {
    let rules = policy["spec"]["ingress"]
        .as_array_mut()
        .into_iter()
        .flatten();
    for peer in rules.flat_map(peers).filter(|peer| is_operator(peer)) {
        peer["namespaceSelector"] = json!({ "matchLabels": { names::NAMESPACE: namespace } });
    }
}

/// Returns the namespace from which a policy admits the operator, if it names one.
pub fn operator_of(policy: &Value) -> Option<&str> {
    let rules = policy["spec"]["ingress"].as_array()?.iter();
    let mut peers = rules.flat_map(|rule| rule["from"].as_array().into_iter().flatten());
    let operator = peers.find(|peer| is_operator(peer))?;
    operator["namespaceSelector"]["matchLabels"][names::NAMESPACE].as_str()
}

fn peers(rule: &mut Value) -> impl Iterator<Item = &mut Value> {
    let peers = rule.get_mut("from").and_then(Value::as_array_mut);
    peers.into_iter().flatten()
}

fn is_operator(peer: &Value) -> bool {
    peer["podSelector"]["matchLabels"][names::OPERATOR.0] == names::OPERATOR.1
}

fn stateful_set(pod: &Template, input: &Input<'_>) -> Value {
    let mut metadata = metadata(input, &names::stateful_set(input.name));
    metadata["labels"][names::CLUSTER_UID] = json!(input.uid);
    let inherited = &input.spec.inherited_metadata;
    let mut claim_metadata = json!({ "name": "data", "labels": metadata["labels"] });
    if !inherited.annotations.is_empty() {
        claim_metadata["annotations"] = json!(inherited.annotations);
    }
    let mut claim = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": { "requests": { "storage": input.spec.storage.size } },
    });
    if !input.spec.storage.storage_class_name.is_empty() {
        claim["storageClassName"] = json!(input.spec.storage.storage_class_name);
    }
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata,
        "spec": {
            "replicas": input.spec.replicas,
            "serviceName": names::headless_service(input.name),
            "podManagementPolicy": "Parallel",
            "updateStrategy": { "type": "OnDelete" },
            "selector": { "matchLabels": names::selector(input.name) },
            "template": pod,
            "volumeClaimTemplates": [{
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": claim_metadata,
                "spec": claim,
            }],
        },
    })
}
