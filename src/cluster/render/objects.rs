//! The objects of a cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, PersistentVolumeClaimSpec, Service, ServiceSpec,
};
use k8s_openapi::api::networking::v1::{
    HTTPIngressPath, HTTPIngressRuleValue, IPBlock, Ingress, IngressBackend, IngressRule,
    IngressServiceBackend, IngressSpec, IngressTLS, NetworkPolicy, NetworkPolicyPeer,
    ServiceBackendPort,
};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use rivven_fsm::change::Generation;
use rivven_fsm::cluster::Object;
use serde_json::{Value, json};

use super::input::{Input, Material};
use super::{pod, tls};
use crate::annotations::{self, Annotations};
use crate::api::cluster::{ExternalAccessType, IpFamilyPolicy};
use crate::api::{self, ExternalAccessSpec};
use crate::k8s::metadata::{self, annotate, set_label};
use crate::k8s::network::{self, namespace_peer, pod_peer, rule, service_port};
use crate::k8s::pod_spec::{Template, non_empty, selector};
use crate::k8s::sync_options;
use crate::k8s::{secret, volume};
use crate::names;

/// The source addresses of kubelet probes in an Istio ambient mesh.
const ISTIO_PROBES: [&str; 2] = [
    "169.254.7.127/32",
    "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128",
];

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// What the Ingress routes. It leaves out `/health` and `/metrics`, which show names of topics and users to anybody.
const INGRESS_PATHS: [(&str, &str); 5] = [
    ("/", "Exact"),
    ("/api", "Prefix"),
    ("/dashboard", "Prefix"),
    ("/membership", "Prefix"),
    ("/proxy", "Prefix"),
];

/// The objects of a cluster, while they are still adapted to its state.
pub(crate) struct Objects {
    pub config_map: ConfigMap,
    pub stateful_set: StatefulSet,
    pub services: Vec<(Object, Service)>,
    pub budget: Option<PodDisruptionBudget>,
    /// The objects that need no further change.
    finished: BTreeMap<Object, Value>,
}

impl Objects {
    /// Returns the metadata of the two objects that record the history. The ConfigMap needs it too,
    /// because the StatefulSet is recreated after a volume expansion.
    pub(crate) const fn records(&mut self) -> [&mut ObjectMeta; 2] {
        [
            &mut self.config_map.metadata,
            &mut self.stateful_set.metadata,
        ]
    }

    /// Tells clients what the running pod serves, instead of what the spec asks for. `None`: plaintext.
    pub(crate) fn publish(&mut self, input: &Input<'_>, served: Option<&Material>) {
        if let Some(certificate) = served {
            let data = self.config_map.data.get_or_insert_default();
            data.remove(names::SERVER_NAME_KEY);
            data.extend(tls::files(input, certificate));
        }
        if let Some(monitor) = self.finished.get_mut(&Object::ServiceMonitor) {
            *monitor = service_monitor(input, served.map(|_| tls::server_name(input, served)));
        }
    }

    /// Leaves the external Services without endpoints. To delete them would give up their addresses.
    pub(crate) fn block_external_access(&mut self) {
        for (object, service) in &mut self.services {
            if let (Object::ExternalService(_), Some(spec)) = (object, &mut service.spec) {
                let selector = spec.selector.get_or_insert_default();
                selector.insert(POD_NAME.to_owned(), "none".to_owned());
            }
        }
    }

    pub(crate) fn into_json(self) -> BTreeMap<Object, Value> {
        let mut all = self.finished;
        all.insert(Object::ConfigMap, json!(self.config_map));
        all.insert(Object::StatefulSet, json!(self.stateful_set));
        all.extend(
            self.services
                .iter()
                .map(|(object, it)| (*object, json!(it))),
        );
        all.extend(
            self.budget
                .map(|it| (Object::PodDisruptionBudget, json!(it))),
        );
        all
    }
}

/// Renders every object of a new cluster.
pub fn cluster(input: &Input<'_>) -> BTreeMap<Object, Value> {
    cluster_of(Generation::NEWEST, input)
}

/// Renders every object of a cluster at the given pod generation.
pub fn cluster_of(generation: Generation, input: &Input<'_>) -> BTreeMap<Object, Value> {
    cluster_with(pod::with_additions(generation, input), input).into_json()
}

/// Renders every object of a cluster whose brokers have this pod.
pub(crate) fn cluster_with(pod: Template, input: &Input<'_>) -> Objects {
    let mut services = vec![
        (Object::HeadlessService, headless_service(input)),
        (Object::ClientService, client_service(input)),
    ];
    if let Some(access) = &input.spec.external_access {
        for ordinal in 0..input.spec.replicas {
            let service = external_service(input, access, ordinal);
            services.push((Object::ExternalService(ordinal), service));
        }
    }
    let auth_secret = secret::opaque(metadata(input, &names::auth_secret(input.name)));
    let mut finished = BTreeMap::from([
        (Object::AuthSecret, auth_secret),
        (Object::NetworkPolicy, json!(network_policy(input))),
    ]);
    finished.extend(tls::certificate(input).map(|certificate| (Object::Certificate, certificate)));
    if let Some(config) = &input.spec.ingress {
        finished.insert(Object::Ingress, json!(ingress(input, config)));
    }
    if input.spec.is_monitored() {
        let server_name = input
            .spec
            .tls
            .enabled
            .then(|| tls::server_name(input, input.certificate));
        finished.insert(Object::ServiceMonitor, service_monitor(input, server_name));
    }
    let mut objects = Objects {
        config_map: config_map(input),
        stateful_set: stateful_set(pod, input),
        services,
        budget: Some(disruption_budget(input)),
        finished,
    };
    if input.spec.blocks_external_access() {
        objects.block_external_access();
    }
    objects
}

fn metadata(input: &Input<'_>, name: &str) -> ObjectMeta {
    let owner = input.owner();
    metadata::of(&owner, name, &names::labels(input.name))
}

/// Renders `rivven.yaml` as Rivven documents it. The released broker reads no file, and gets the
/// same settings from environment variables.
fn config_file(input: &Input<'_>) -> String {
    let config = &input.spec.config;
    let mut file = json!({
        "node": { "data_dir": pod::DATA_DIR },
        "cluster": { "bootstrap_expect": input.spec.replicas },
        "storage": { "segment_size": config.segment_bytes(), "retention_bytes": config.log_retention_bytes },
        "topics": {
            "default_partitions": config.default_partitions,
            "default_replication_factor": config.default_replication_factor,
            "min_insync_replicas": config.min_insync_replicas,
            "retention_hours": config.log_retention_hours,
        },
        "observability": { "metrics": { "enabled": input.spec.metrics.enabled, "port": input.spec.metrics.port } },
    });
    let auth = &input.spec.auth;
    let by_broker = !input.proxy_checks_logins();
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
    serde_json::to_string_pretty(&file).unwrap_or_default()
}

fn config_map(input: &Input<'_>) -> ConfigMap {
    let mut data = BTreeMap::from([("rivven.yaml".to_owned(), config_file(input))]);
    if let Some(certificate) = input.certificate.filter(|_| input.spec.tls.enabled) {
        data.extend(tls::files(input, certificate));
    }
    let mut metadata = metadata(input, &names::config_map(input.name));
    if input.spec.is_monitored() {
        metadata.store(annotations::UNWATCHED, Object::ServiceMonitor.kind());
    }
    if input.proxy_checks_logins() {
        metadata.store(annotations::LOGINS, &json!(input.spec.auth).to_string());
    }
    ConfigMap {
        metadata,
        data: Some(data),
        ..Default::default()
    }
}

/// Gives each broker its DNS name, ready or not: brokers must find each other to become ready.
fn headless_service(input: &Input<'_>) -> Service {
    let spec = ServiceSpec {
        cluster_ip: Some("None".into()),
        publish_not_ready_addresses: Some(true),
        ports: Some(vec![
            service_port("client", names::CLIENT_PORT),
            service_port("cluster", names::CLUSTER_PORT),
            service_port("metrics", names::API_PORT),
        ]),
        ..Default::default()
    };
    service(input, &names::headless_service(input.name), spec)
}

fn client_service(input: &Input<'_>) -> Service {
    let mut ports = vec![service_port("client", names::CLIENT_PORT)];
    let mut api = service_port("metrics", names::API_PORT);
    if input.spec.metrics.enabled {
        ports.push(api);
    } else if input.spec.ingress.is_some() {
        // A ServiceMonitor selects by the port's name: under another one, nothing is scraped.
        api.name = Some("api".into());
        ports.push(api);
    }
    let spec = ServiceSpec {
        type_: Some("ClusterIP".into()),
        ports: Some(ports),
        // If something else scales the StatefulSet, the other pods are unrelated brokers, and must get no records.
        selector: (!input.capabilities.clustering).then(|| broker_selector(input, 0)),
        ..Default::default()
    };
    service(input, &names::client_service(input.name), spec)
}

fn broker_selector(input: &Input<'_>, ordinal: u32) -> BTreeMap<String, String> {
    let mut selector = names::selector(input.name);
    selector.insert(POD_NAME.to_owned(), names::pod(input.name, ordinal));
    selector
}

/// Renders an internal Service. It is dual-stack only if the spec says so, because clients would be
/// refused on an IP family that no broker listens on.
fn service(input: &Input<'_>, name: &str, spec: ServiceSpec) -> Service {
    let families = input.spec.ip_family_policy.map(|policy| match policy {
        IpFamilyPolicy::SingleStack => "SingleStack",
        IpFamilyPolicy::PreferDualStack => "PreferDualStack",
    });
    Service {
        metadata: metadata(input, name),
        spec: Some(ServiceSpec {
            selector: spec.selector.or_else(|| Some(names::selector(input.name))),
            ip_family_policy: families.map(str::to_owned),
            ..spec
        }),
        status: None,
    }
}

/// Both internal Services match the selector. To scrape each broker once, only the headless one is
/// kept, which also includes brokers that are not ready.
fn service_monitor(input: &Input<'_>, server_name: Option<String>) -> Value {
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
    if let Some(host) = server_name {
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
fn external_service(input: &Input<'_>, access: &ExternalAccessSpec, ordinal: u32) -> Service {
    let mut metadata = metadata(input, &names::external_service(input.name, ordinal));
    annotate(&mut metadata, &access.annotations);
    let ranges = non_empty(&access.canonical_source_ranges());
    if ranges.is_some() {
        metadata.store(annotations::SOURCE_RANGES, "spec");
    }
    let type_ = match access.type_ {
        ExternalAccessType::LoadBalancer => "LoadBalancer",
        ExternalAccessType::NodePort => "NodePort",
    };
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(type_.into()),
            external_traffic_policy: Some("Local".into()),
            selector: Some(broker_selector(input, ordinal)),
            ports: Some(vec![service_port("client", names::CLIENT_PORT)]),
            load_balancer_source_ranges: ranges,
            ..Default::default()
        }),
        status: None,
    }
}

/// Refers to the port by number, because its name depends on whether metrics are enabled.
fn ingress(input: &Input<'_>, config: &api::IngressSpec) -> Ingress {
    let service = IngressServiceBackend {
        name: names::client_service(input.name),
        port: Some(ServiceBackendPort {
            number: Some(names::API_PORT.into()),
            name: None,
        }),
    };
    let paths = INGRESS_PATHS.map(|(path, path_type)| HTTPIngressPath {
        path: Some(path.into()),
        path_type: path_type.into(),
        backend: IngressBackend {
            service: Some(service.clone()),
            resource: None,
        },
    });
    let rule = IngressRule {
        host: Some(config.host.clone()),
        http: Some(HTTPIngressRuleValue {
            paths: paths.into(),
        }),
    };
    let tls = config.tls_secret_name.clone().map(|secret| IngressTLS {
        hosts: Some(vec![config.host.clone()]),
        secret_name: Some(secret),
    });
    let mut metadata = metadata(input, &names::ingress(input.name));
    annotate(&mut metadata, &config.annotations);
    Ingress {
        metadata,
        spec: Some(IngressSpec {
            ingress_class_name: config.class_name.clone(),
            rules: Some(vec![rule]),
            tls: tls.map(|it| vec![it]),
            default_backend: None,
        }),
        status: None,
    }
}

/// Node drains and the operator both evict, so together they stop at most one broker at a time.
fn disruption_budget(input: &Input<'_>) -> PodDisruptionBudget {
    let settings = input.spec.pod_disruption_budget.unwrap_or_default();
    let mut spec = PodDisruptionBudgetSpec {
        unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
        selector: Some(selector(names::selector(input.name))),
        ..Default::default()
    };
    allow_evictions(&mut spec, settings.max_unavailable, input.spec.replicas);
    PodDisruptionBudget {
        metadata: metadata(input, &names::disruption_budget(input.name)),
        spec: Some(spec),
        status: None,
    }
}

/// Several brokers get `minAvailable`. With `maxUnavailable`, Kubernetes reads the size of the StatefulSet
/// only when a pod changes, and so keeps waiting for a broker whose addition was taken back.
pub(crate) fn allow_evictions(budget: &mut PodDisruptionBudgetSpec, allowed: u32, brokers: u32) {
    let pods = |count: u32| IntOrString::Int(count.cast_signed());
    let has_minimum = brokers > 1 && allowed > 0;
    budget.min_available = has_minimum.then(|| pods(brokers.saturating_sub(allowed)));
    budget.max_unavailable = (!has_minimum).then(|| pods(allowed));
}

pub(crate) fn allows_no_eviction(budget: &Value) -> bool {
    let budget: PodDisruptionBudget = crate::k8s::object::typed(budget);
    budget
        .spec
        .is_some_and(|it| it.max_unavailable == Some(IntOrString::Int(0)))
}

/// Opens the client port to the sources in the spec, the cluster port to brokers, and the HTTP API
/// to brokers, the operator, and the monitoring and ingress namespaces. A disabled policy selects
/// no pod, so that the operator needs no permission to delete it.
fn network_policy(input: &Input<'_>) -> NetworkPolicy {
    let policy = &input.spec.network_policy;
    let mut pods = selector(names::selector(input.name));
    let brokers = pod_peer(pods.clone());
    let mut api = vec![brokers.clone(), network::operator_peer(None)];
    let outside = policy.monitoring_from.iter().chain(&policy.ingress_from);
    api.extend(outside.map(|name| namespace_peer(Some(name))));
    if policy.istio_ambient {
        api.extend(ISTIO_PROBES.map(|cidr| NetworkPolicyPeer {
            ip_block: Some(IPBlock {
                cidr: cidr.into(),
                except: None,
            }),
            ..Default::default()
        }));
    }
    let mut rules = vec![
        rule(client_peers(input), &[names::CLIENT_PORT]),
        rule(vec![brokers], &[names::CLUSTER_PORT]),
        rule(api, &[names::API_PORT]),
    ];
    if policy.istio_ambient {
        // The mesh tunnels all pod-to-pod traffic through this port, so a policy sees no other.
        rules.push(rule(Vec::new(), &[names::ISTIO_TUNNEL_PORT]));
    }
    if !policy.enabled {
        pods = network::no_pod(names::selector(input.name));
    }
    let metadata = metadata(input, &names::network_policy(input.name));
    network::policy(metadata, pods, rules)
}

/// Returns who may reach the client port. An empty list admits everybody.
fn client_peers(input: &Input<'_>) -> Vec<NetworkPolicyPeer> {
    let listed = &input.spec.network_policy.clients_from;
    if !input.spec.lists_clients() {
        return Vec::new();
    }
    let mut peers = vec![
        pod_peer(LabelSelector::default()),
        network::operator_peer(None),
    ];
    let allowed = &input.spec.allowed_namespaces;
    for name in allowed.iter().chain(listed.iter().flatten()) {
        peers.push(namespace_peer(
            (name != names::EVERY_NAMESPACE).then_some(name),
        ));
    }
    peers
}

/// Opens the tunnel of an ambient mesh only to the cluster's own namespace and the operator.
pub(crate) fn restrict_tunnel(policy: &mut Value) {
    let own = [
        pod_peer(LabelSelector::default()),
        network::operator_peer(None),
    ];
    let is_tunnel = |rule: &&mut Value| rule["ports"][0]["port"] == names::ISTIO_TUNNEL_PORT;
    if let Some(rules) = policy["spec"]["ingress"].as_array_mut()
        && let Some(tunnel) = rules.iter_mut().find(is_tunnel)
    {
        tunnel["from"] = json!(own);
    }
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

fn stateful_set(pod: Template, input: &Input<'_>) -> StatefulSet {
    let mut metadata = metadata(input, &names::stateful_set(input.name));
    set_label(&mut metadata, names::CLUSTER_UID, input.uid);
    let mut claim = PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some("data".into()),
            labels: metadata.labels.clone(),
            annotations: non_empty(&input.spec.inherited_metadata.annotations),
            ..Default::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".into()]),
            resources: Some(volume::storage(input.spec.storage.size.clone())),
            storage_class_name: non_empty(&input.spec.storage.storage_class_name),
            ..Default::default()
        }),
        status: None,
    };
    sync_options::protect(&mut claim.metadata);
    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: Some(input.spec.replicas.cast_signed()),
            service_name: Some(names::headless_service(input.name)),
            pod_management_policy: Some("Parallel".into()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".into()),
                rolling_update: None,
            }),
            selector: selector(names::selector(input.name)),
            template: pod.into(),
            volume_claim_templates: Some(vec![claim]),
            ..Default::default()
        }),
        status: None,
    }
}
