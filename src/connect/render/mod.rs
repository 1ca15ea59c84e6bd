//! Renders the objects of a connect.

pub(super) mod image;
mod input;
pub(super) mod login;
mod pod;
pub(crate) mod risks;
mod tables;
pub mod text;
pub mod translate;
pub(super) mod webhook;

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::connect::{Connector, Object, Role, Runs, is_job};
use serde_json::{Map, Value, json};

use self::input::{TLS_DIR, ports};
pub(super) use self::pod::start_over_command;
use self::text::Node;
use self::translate::Translated;
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnectSpec;
use crate::api::connect::bundled_image;
use crate::api::connectors::SourceConnector;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{self, Owner, hash};
use crate::k8s::network;
use crate::k8s::pod_spec::Template;
use crate::names;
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
    tls: Option<&BTreeSet<String>>,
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

fn common(spec: &RivvenConnectSpec, broker: &str, tls: Option<&BTreeSet<String>>) -> Value {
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
    if let Some(keys) = tls {
        let paths = [
            ("cert_path", "tls.crt"),
            ("key_path", "tls.key"),
            ("ca_path", "ca.crt"),
        ];
        let mut tls = Map::from_iter([("enabled".to_owned(), json!(true))]);
        let found = paths.into_iter().filter(|(_, key)| keys.contains(*key));
        tls.extend(found.map(|(field, key)| (field.to_owned(), json!(format!("{TLS_DIR}/{key}")))));
        // Otherwise the worker verifies the brokers' certificate against `localhost`.
        tls.insert(
            "server_name".to_owned(),
            json!(broker.rsplit_once(':').map_or(broker, |(host, _)| host)),
        );
        root["broker"]["tls"] = Value::Object(tls);
    }
    root
}

/// Every object of a connect.
pub fn objects(input: &Input<'_>) -> BTreeMap<Object, Value> {
    let workers = input
        .files
        .iter()
        .flat_map(|(index, file)| worker_objects(input, *index, file, |_| {}));
    with_shared_objects(input, workers.collect())
}

/// The Secret of a worker, and its Deployment or Job. `adapt` completes its pod.
pub(crate) fn worker_objects(
    input: &Input<'_>,
    index: u32,
    file: &File,
    adapt: impl FnOnce(&mut Template),
) -> Vec<(Object, Value)> {
    let mut objects = Vec::new();
    if !file.variables.is_empty() {
        objects.push((Object::Secret(index), secret(input, index)));
        if !input.secrets.contains_key(&index) {
            return objects;
        }
    }
    let mut pod = pod::template(input, index, file);
    adapt(&mut pod);
    let worker = if is_job(index) {
        job(input, index, &pod)
    } else {
        deployment(input, index, &pod)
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
        all.insert(Object::Service, service(input, &ports));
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
        .chain(input.noted)
        .copied()
        .filter_map(unwatched)
        .collect();
    all.insert(Object::ConfigMap, config_map(input, &unwatched));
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
pub fn noted(config_map: &Value) -> BTreeSet<Object> {
    let text = config_map["metadata"]["annotations"]
        .load(annotations::UNWATCHED)
        .map_or("", String::as_str);
    let object = |noted: &str| match noted.parse() {
        Ok(index) => Some(Object::Secret(index)),
        Err(_) => (noted == Object::ServiceMonitor.kind()).then_some(Object::ServiceMonitor),
    };
    text.split(',').filter_map(object).collect()
}

fn metadata(input: &Input<'_>, name: &str) -> Value {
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
fn config_map(input: &Input<'_>, unwatched: &BTreeSet<String>) -> Value {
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
    metadata["annotations"].store(annotations::PLACEMENT, &placement);
    if bundled_image(&input.spec.image).is_some() {
        metadata["annotations"].store(annotations::BUNDLED_WORKER, &true);
    }
    if !unwatched.is_empty() {
        let all: Vec<&str> = unwatched.iter().map(String::as_str).collect();
        metadata["annotations"].store(annotations::UNWATCHED, &all.join(","));
    }
    let files: BTreeMap<String, &str> = input
        .files
        .iter()
        .map(|(index, file)| (file.key(*index), file.text.as_str()))
        .collect();
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": files })
}

/// Renders a Secret without its data, which is added on write to keep it out of the hash.
fn secret(input: &Input<'_>, index: u32) -> Value {
    let metadata = metadata(input, &names::worker(input.name, index));
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "Opaque" })
}

/// Returns the ports of the Service. They do not depend on where sources run, so that it stays the same
/// while they move.
pub(super) fn service_ports(spec: &RivvenConnectSpec) -> Vec<(String, u16)> {
    [ports(spec), webhook::ports(spec, |_| true)].concat()
}

fn service(input: &Input<'_>, ports: &[(String, u16)]) -> Value {
    let port = |(name, port): &(String, u16)| json!({ "name": name, "port": port, "targetPort": name, "protocol": "TCP" });
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(input, &names::connect(input.name)),
        "spec": {
            "type": "ClusterIP",
            "selector": names::connect_selector(input.name),
            "ports": ports.iter().map(port).collect::<Vec<_>>(),
        },
    })
}

/// Renders the policy. Without `networkPolicy` it selects no pod, so that the operator needs no
/// permission to delete it.
pub(crate) fn network_policy(input: &Input<'_>, operator_namespace: Option<&str>) -> Value {
    let (selector, settings) = (names::connect_selector(input.name), &input.spec.settings);
    let rule = |from: Vec<Value>, port: u16| json!({ "from": from, "ports": [{ "protocol": "TCP", "port": port }] });
    let operator = network::operator_peer(operator_namespace);
    let mut rules = vec![rule(vec![operator], settings.health.port)];
    let mut pods = network::no_pod(&selector);
    if let Some(policy) = &input.spec.network_policy {
        pods = json!({ "matchLabels": selector });
        let peer =
            |name| json!({ "namespaceSelector": { "matchLabels": { names::NAMESPACE: name } } });
        // A rule without peers would admit everybody.
        if !policy.monitoring_from.is_empty() {
            rules.push(rule(
                policy.monitoring_from.iter().map(peer).collect(),
                settings.metrics.port,
            ));
        }
        let webhooks = webhook::ports(input.spec, |_| true).into_iter();
        let ports: Vec<Value> = webhooks
            .map(|(_, port)| json!({ "protocol": "TCP", "port": port }))
            .collect();
        // A rule without ports would open all of them.
        if !ports.is_empty() {
            let mut rule = json!({ "ports": ports });
            if !policy.webhook_from.is_empty() {
                rule["from"] = policy.webhook_from.iter().map(peer).collect();
            }
            rules.push(rule);
        }
    }
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(input, &names::connect(input.name)),
        "spec": { "podSelector": pods, "policyTypes": ["Ingress"], "ingress": rules },
    })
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
        noted: &BTreeSet::new(),
    };
    let file = File {
        text: String::new(),
        variables: BTreeMap::new(),
    };
    pod::template(&input, 0, &file)
}

fn service_monitor(input: &Input<'_>) -> Value {
    let metrics = &input.spec.settings.metrics;
    let mut endpoint = json!({ "port": "metrics" });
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
fn job(input: &Input<'_>, index: u32, pod: &Template) -> Value {
    let mut metadata = metadata(input, &names::worker(input.name, index));
    metadata["labels"][names::WORKER] = json!(index.to_string());
    let runs = input.runs.get(&index);
    let source = input.spec.sources.iter().find(|source| {
        runs.is_some_and(|runs| {
            runs.iter()
                .any(|id| id.role == Role::Source && id.name == source.name)
        })
    });
    metadata["annotations"].set_text(annotations::SOURCE.key, source.map(source_hash));
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata,
        "spec": {
            "backoffLimit": i32::MAX,
            // A terminating pod is replaced only after it has stopped.
            "podReplacementPolicy": "Failed",
            "template": pod,
        },
    })
}

/// Uses `Recreate`, so that a connector stops before it starts with another configuration.
fn deployment(input: &Input<'_>, index: u32, pod: &Template) -> Value {
    let mut metadata = metadata(input, &names::worker(input.name, index));
    metadata["labels"][names::WORKER] = json!(index.to_string());
    let mut selector = names::connect_selector(input.name);
    selector.insert(names::WORKER.to_owned(), index.to_string());
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": metadata,
        "spec": {
            "replicas": 1,
            "revisionHistoryLimit": 2,
            "strategy": { "type": "Recreate" },
            "selector": { "matchLabels": selector },
            "template": pod,
        },
    })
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
