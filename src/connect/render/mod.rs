//! Renders the objects of a connect.

pub mod checks;
pub(super) mod connector_type;
pub(super) mod image;
mod input;
pub(super) mod login;
mod pod;
pub(crate) mod risks;
mod tables;
pub mod text;
pub mod tls;
pub mod translate;
pub(super) mod validation;
pub(super) mod webhook;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceSpec};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::connect::{Connector, Object, Role, Runs, is_job};
use serde_json::{Map, Value, json};

use self::input::{TLS_DIR, ports};
pub(super) use self::pod::{mounted_file, start_over_command};
use self::text::Node;
use self::tls::WorkerTls;
use self::translate::Translated;
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnectSpec;
use crate::api::connect::bundled_image;
use crate::api::connectors::SourceConnector;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner, hash};
use crate::k8s::pod_spec::{Template, selector};
use crate::k8s::{jobs, network, object, secret};
use crate::names;
pub use image::is_shipped;
pub use input::{File, Input};

/// Returns a hash that changes with the spec of a source. It covers only fields that users write,
/// so that an operator upgrade does not run a completed source again.
pub fn source_hash(source: &SourceConnector) -> String {
    hash(&[json!(source).to_string().as_bytes()])
}

/// Returns the hash of a worker's variables. It is visible on pods, where a short secret could be
/// guessed from it, so it is salted with a value that is stored only in the Secret.
pub fn secret_hash(salt: &[u8], variables: &BTreeMap<String, String>) -> String {
    let mut parts = vec![salt];
    parts.extend(
        variables
            .iter()
            .flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]),
    );
    hash(&parts)
}

/// Renders the config files of the workers. `broker` is the bootstrap address as `host:port`.
pub fn files(
    spec: &RivvenConnectSpec,
    broker: &str,
    tls: Option<&WorkerTls>,
    runs: &Runs,
    translated: &BTreeMap<Connector, Translated>,
) -> BTreeMap<u32, File> {
    let file = |connectors: &BTreeSet<Connector>| {
        let mut root: Node = common(spec, broker, tls).into();
        let mut variables = BTreeMap::new();
        for id in connectors {
            let Some(connector) = translated.get(id) else {
                continue;
            };
            let part = if id.role == Role::Source {
                "sources"
            } else {
                "sinks"
            };
            root.put(&[part, &id.name], connector.entry.clone());
            variables.extend(connector.variables.clone());
        }
        File {
            text: text::file(&root),
            variables,
        }
    };
    runs.iter()
        .map(|(index, connectors)| (*index, file(connectors)))
        .collect()
}

fn common(spec: &RivvenConnectSpec, broker: &str, tls: Option<&WorkerTls>) -> Value {
    let (topic, retry) = (&spec.settings.topic, &spec.settings.retry);
    let (health, metrics) = (&spec.settings.health, &spec.settings.metrics);
    let mut root = json!({
        "version": "1.0",
        "broker": { "bootstrap_servers": [broker] },
        "settings": {
            "topic": {
                "auto_create": topic.auto_create,
                "default_partitions": topic.default_partitions,
                "default_replication_factor": topic.default_replication_factor,
            },
            "retry": {
                "max_retries": retry.max_retries,
                "initial_backoff_ms": retry.initial_backoff_ms,
                "max_backoff_ms": retry.max_backoff_ms,
            },
            "health": { "enabled": health.enabled, "port": health.port },
            "metrics": { "enabled": metrics.enabled, "port": metrics.port },
        },
    });
    if let Some(settings) = tls {
        let paths = [
            ("cert_path", "tls.crt"),
            ("key_path", "tls.key"),
            ("ca_path", "ca.crt"),
        ];
        let mut tls = Map::from_iter([("enabled".to_owned(), json!(true))]);
        let found = paths
            .into_iter()
            .filter(|(_, key)| settings.files.contains(*key));
        tls.extend(found.map(|(field, key)| (field.to_owned(), json!(format!("{TLS_DIR}/{key}")))));
        let host = broker.rsplit_once(':').map_or(broker, |(host, _)| host);
        // Otherwise the worker verifies the brokers' certificate against `localhost`.
        tls.insert(
            "server_name".to_owned(),
            json!(settings.server_name.as_deref().unwrap_or(host)),
        );
        root["broker"]["tls"] = Value::Object(tls);
    }
    root
}

/// Every object of a connect.
pub fn objects(input: &Input<'_>) -> BTreeMap<Object, Value> {
    let tls = WorkerTls::of(input.name, &input.spec.tls);
    let workers = input
        .files
        .iter()
        .flat_map(|(index, file)| worker_objects(input, *index, file, tls.as_ref(), |_| {}));
    with_shared_objects(input, workers.collect())
}

/// The Secret of a worker, and its Deployment or Job. `adapt` completes its pod.
pub(crate) fn worker_objects(
    input: &Input<'_>,
    index: u32,
    file: &File,
    tls: Option<&WorkerTls>,
    adapt: impl FnOnce(&mut Template),
) -> Vec<(Object, Value)> {
    let mut objects = Vec::new();
    if !file.variables.is_empty() {
        objects.push((Object::Secret(index), secret(input, index)));
        if !input.secrets.contains_key(&index) {
            return objects;
        }
    }
    let mut pod = pod::template(input, index, file, tls);
    adapt(&mut pod);
    let worker = if is_job(index) {
        json!(job(input, index, pod))
    } else {
        json!(deployment(input, index, pod))
    };
    objects.push((Object::Worker(index), worker));
    objects
}

/// Adds all other objects to those of the workers.
pub(crate) fn with_shared_objects(
    input: &Input<'_>,
    mut all: BTreeMap<Object, Value>,
) -> BTreeMap<Object, Value> {
    let ports = service_ports(input.spec);
    if !ports.is_empty() {
        all.insert(Object::Service, json!(service(input, &ports)));
    }
    all.extend(certificate(input).map(|certificate| (Object::Certificate, certificate)));
    if input.monitors {
        all.insert(Object::ServiceMonitor, service_monitor(input));
    }
    all.extend(
        input
            .emptied
            .iter()
            .map(|index| (Object::Secret(*index), secret(input, *index))),
    );
    let unwatched = all
        .keys()
        .chain(input.recorded)
        .copied()
        .filter_map(unwatched)
        .collect();
    all.insert(Object::ConfigMap, json!(config_map(input, &unwatched)));
    all
}

/// Returns the entry for an object in the annotation that records unwatched objects.
fn unwatched(object: Object) -> Option<String> {
    match object {
        Object::Secret(index) => Some(index.to_string()),
        Object::ServiceMonitor => Some(object.kind().to_owned()),
        _ => None,
    }
}

/// Returns the unwatched objects that a connect's ConfigMap records as created.
pub(crate) fn recorded_objects(config_map: &Value) -> BTreeSet<Object> {
    let metadata = object::metadata(config_map);
    let text = metadata
        .load(annotations::UNWATCHED)
        .map_or("", String::as_str);
    let object = |entry: &str| match entry.parse() {
        Ok(index) => Some(Object::Secret(index)),
        Err(_) => (entry == Object::ServiceMonitor.kind()).then_some(Object::ServiceMonitor),
    };
    text.split(',').filter_map(object).collect()
}

fn metadata(input: &Input<'_>, name: &str) -> ObjectMeta {
    let owner = Owner {
        kind: "RivvenConnect",
        name: input.name,
        namespace: input.namespace,
        uid: input.uid,
        inherited: &input.spec.inherited_metadata,
    };
    metadata::of(&owner, name, &names::connect_labels(input.name))
}

/// Renders the config files and the placement annotation. An assignment of a connector is written
/// here first, at the observed `resourceVersion`, so that two reconciles with different views
/// cannot both assign it.
fn config_map(input: &Input<'_>, unwatched: &BTreeSet<String>) -> ConfigMap {
    let mut metadata = metadata(input, &names::connect_config(input.name));
    let placement: BTreeMap<String, Vec<String>> = input
        .runs
        .iter()
        .map(|(index, runs)| {
            (
                index.to_string(),
                runs.iter().map(ToString::to_string).collect(),
            )
        })
        .collect();
    metadata.store(annotations::PLACEMENT, &placement);
    if bundled_image(&input.spec.image).is_some() {
        metadata.store(annotations::BUNDLED_WORKER, &true);
    }
    if !unwatched.is_empty() {
        let all: Vec<&str> = unwatched.iter().map(String::as_str).collect();
        metadata.store(annotations::UNWATCHED, &all.join(","));
    }
    let files = input
        .files
        .iter()
        .map(|(index, file)| (file.key(*index), file.text.clone()))
        .collect();
    ConfigMap {
        metadata,
        data: Some(files),
        ..Default::default()
    }
}

fn secret(input: &Input<'_>, index: u32) -> Value {
    secret::opaque(metadata(input, &names::worker(input.name, index)))
}

/// Returns the ports of the Service. They do not depend on where sources run, so that it stays the same
/// while they move.
pub(super) fn service_ports(spec: &RivvenConnectSpec) -> Vec<(String, u16)> {
    [ports(spec), webhook::ports(spec, |_| true)].concat()
}

fn service(input: &Input<'_>, ports: &[(String, u16)]) -> Service {
    let ports = ports
        .iter()
        .map(|(name, port)| network::service_port(name, *port));
    Service {
        metadata: metadata(input, &names::connect(input.name)),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            selector: Some(names::connect_selector(input.name)),
            ports: Some(ports.collect()),
            ..Default::default()
        }),
        status: None,
    }
}

/// Renders the policy. Without `networkPolicy` it selects no pod, so that the operator needs no
/// permission to delete it.
pub(crate) fn network_policy(input: &Input<'_>, operator_namespace: Option<&str>) -> NetworkPolicy {
    let metadata = metadata(input, &names::connect(input.name));
    let workers = names::connect_selector(input.name);
    let settings = &input.spec.settings;
    let operator = network::operator_peer(operator_namespace);
    let mut rules = vec![network::rule(vec![operator], &[settings.health.port])];
    let Some(policy) = &input.spec.network_policy else {
        return network::policy(metadata, network::no_pod(workers), rules);
    };
    let peer = |name: &String| network::namespace_peer(Some(name));
    // A rule without peers would admit everybody.
    if !policy.monitoring_from.is_empty() {
        let from = policy.monitoring_from.iter().map(peer).collect();
        rules.push(network::rule(from, &[settings.metrics.port]));
    }
    let webhooks = webhook::ports(input.spec, |_| true).into_iter();
    let ports: Vec<u16> = webhooks.map(|(_, port)| port).collect();
    // A rule without ports would open all of them.
    if !ports.is_empty() {
        let from = policy.webhook_from.iter().map(peer).collect();
        rules.push(network::rule(from, &ports));
    }
    network::policy(metadata, selector(workers), rules)
}

/// Renders the pod template of a worker without connectors, which has only the pod settings of `spec`.
pub(crate) fn bare_template(key: ObjectKey<'_>, spec: &RivvenConnectSpec) -> Template {
    let input = Input {
        name: key.name,
        namespace: key.namespace,
        uid: key.uid,
        spec,
        restarted_at: None,
        runs: &Runs::new(),
        files: &BTreeMap::new(),
        secrets: &BTreeMap::new(),
        monitors: false,
        emptied: &BTreeSet::new(),
        recorded: &BTreeSet::new(),
    };
    let file = File {
        text: String::new(),
        variables: BTreeMap::new(),
    };
    pod::template(
        &input,
        0,
        &file,
        WorkerTls::of(key.name, &spec.tls).as_ref(),
    )
}

fn service_monitor(input: &Input<'_>) -> Value {
    let metrics = &input.spec.settings.metrics;
    let mut endpoint = json!({ "port": "metrics", "relabelings": [{ "targetLabel": "name", "replacement": input.name }] });
    if let Some(interval) = &metrics.scrape_interval {
        endpoint["interval"] = json!(interval);
    }
    let metadata = metadata(input, &names::connect(input.name));
    network::service_monitor(
        metadata,
        &metrics.service_monitor_labels,
        &names::connect_selector(input.name),
        &endpoint,
    )
}

/// Renders the Job of a finite source. It is retried until it succeeds, and then kept as the record
/// of completion. Its name is deterministic, so a stale cache cannot cause a second Job.
fn job(input: &Input<'_>, index: u32, pod: Template) -> Job {
    let mut metadata = metadata(input, &names::worker(input.name, index));
    metadata::set_label(&mut metadata, names::WORKER, &index.to_string());
    let source = input
        .spec
        .sources
        .iter()
        .find(|it| input.runs_source(index, &it.name));
    metadata.set_text(annotations::SOURCE.key, source.map(source_hash));
    let spec = JobSpec {
        backoff_limit: Some(i32::MAX),
        // A terminating pod is replaced only after it has stopped.
        pod_replacement_policy: Some("Failed".into()),
        template: pod.into(),
        ..Default::default()
    };
    jobs::job(metadata, spec)
}

/// Uses `Recreate`, so that a connector stops before it starts with another configuration.
fn deployment(input: &Input<'_>, index: u32, pod: Template) -> Deployment {
    let mut metadata = metadata(input, &names::worker(input.name, index));
    metadata::set_label(&mut metadata, names::WORKER, &index.to_string());
    let mut labels = names::connect_selector(input.name);
    labels.insert(names::WORKER.to_owned(), index.to_string());
    Deployment {
        metadata,
        spec: Some(DeploymentSpec {
            replicas: Some(1),
            revision_history_limit: Some(2),
            strategy: Some(DeploymentStrategy {
                type_: Some("Recreate".into()),
                rolling_update: None,
            }),
            selector: selector(labels),
            template: pod.into(),
            ..Default::default()
        }),
        status: None,
    }
}

/// Renders the cert-manager Certificate that all workers present, if the spec names an issuer.
fn certificate(input: &Input<'_>) -> Option<Value> {
    let (tls, name) = (&input.spec.tls, names::connect(input.name));
    let issuer = tls.issuer_ref.as_ref().filter(|_| tls.enabled)?;
    let certificate = json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": metadata(input, &name),
        "spec": {
            "secretName": names::connect_certificate_secret(input.name),
            "issuerRef": issuer,
            "commonName": name,
            "dnsNames": [format!("{name}.{}.svc", input.namespace)],
            "usages": ["digital signature", "key encipherment", "client auth"],
            "privateKey": { "rotationPolicy": "Always" },
        },
    });
    Some(metadata::with_secret_template(
        certificate,
        &input.spec.inherited_metadata,
    ))
}
