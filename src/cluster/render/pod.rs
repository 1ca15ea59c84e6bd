//! The pod of a broker.

use serde_json::{Map, Value, json};

use super::generation::Generation;
use super::input::Input;
use crate::api::AuthMechanism;
use crate::api::cluster::IpFamilyPolicy;
use crate::api::common::reference;
use crate::k8s::{metadata, pod_spec};
use crate::names;

/// Where the volume is mounted: the data directory of the image.
pub(super) const DATA_DIR: &str = "/data";
/// Where `rivven.yaml` is mounted.
const CONFIG_DIR: &str = "/etc/rivven";
/// Where the certificate is mounted. Beside the configuration and not below it, where a read-only
/// volume has no place for another.
const TLS_DIR: &str = "/etc/rivven-tls";
/// Where the rules of who may do what are mounted, beside the configuration for the same reason.
pub(super) const RULES_DIR: &str = "/etc/rivven-rbac";
/// Where the file of users is mounted.
pub(super) const USERS_DIR: &str = "/etc/rivven-users";
/// Annotations of the template that say what brokers were started with beside the spec: another
/// value restarts them.
pub const NOTES: [&str; 4] = [
    names::RESTARTED_AT,
    names::CERTIFICATE_HASH,
    names::RULES,
    names::USERS,
];
pub(super) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The template of the StatefulSet. A change of anything in it is a new revision, so it holds only
/// what users own.
pub fn template(generation: Generation, input: &Input<'_>) -> Value {
    let spec = input.spec;
    let inherited = &spec.inherited_metadata;
    let mut labels = metadata::of_pods(&inherited.labels, &spec.pod_labels);
    labels.extend(names::labels(input.name));
    let mut security_context = pod_spec::security_context(&spec.security_context);
    security_context["fsGroupChangePolicy"] = json!("OnRootMismatch");
    let mut pod = json!({
        "automountServiceAccountToken": false,
        // Service variables of other objects named rivven would be read as the broker's own
        // configuration.
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": spec.termination_grace_period_seconds,
        "securityContext": security_context,
        "containers": [container(input)],
        "volumes": [{ "name": "config", "configMap": { "name": names::config_map(input.name) } }],
    });
    if let Some(secret) = spec.tls.secret(input.name) {
        let key = |key: &str| json!({ "key": key, "path": key });
        let only = json!({ "secretName": secret, "defaultMode": 0o440, "items": [key("tls.crt"), key("tls.key")] });
        pod["volumes"]
            .as_array_mut()
            .into_iter()
            .for_each(|all| all.push(json!({ "name": "tls", "secret": only })));
    }
    let optional: [(&str, Option<Value>); 6] = [
        (
            "imagePullSecrets",
            (!spec.image_pull_secrets.is_empty()).then(|| json!(spec.image_pull_secrets)),
        ),
        (
            "tolerations",
            (!spec.tolerations.is_empty()).then(|| json!(spec.tolerations)),
        ),
        (
            "nodeSelector",
            (!spec.node_selector.is_empty()).then(|| json!(spec.node_selector)),
        ),
        (
            "priorityClassName",
            spec.priority_class_name.as_ref().map(|name| json!(name)),
        ),
        (
            "serviceAccountName",
            spec.service_account_name.as_ref().map(|name| json!(name)),
        ),
        ("topologySpreadConstraints", spread(generation, input)),
    ];
    for (field, value) in optional {
        if let Some(value) = value {
            pod[field] = value;
        }
    }
    pod["affinity"] = affinity(generation, input);
    let mut annotations = metadata::of_pods(&inherited.annotations, &spec.pod_annotations);
    annotations.extend(
        input
            .restarted_at
            .map(|value| (names::RESTARTED_AT.to_owned(), value.to_owned())),
    );
    let certificate = input.certificate.filter(|_| spec.tls.enabled);
    annotations.extend(
        certificate
            .map(|certificate| (names::CERTIFICATE_HASH.to_owned(), certificate.hash.clone())),
    );
    if let Some(rules) = spec.rules() {
        mount(
            &mut pod,
            RULES_DIR,
            json!({ "name": "rbac", "configMap": { "name": rules } }),
        );
        annotations.extend(
            input
                .rules
                .get(rules)
                .map(|hash| (names::RULES.to_owned(), hash.clone())),
        );
    }
    if let Some(secret) = spec.users() {
        // Without the operator's own login, which is nobody else's.
        let only = json!({ "secretName": secret, "defaultMode": 0o440, "items": [{ "key": names::USERS_KEY, "path": names::USERS_KEY }] });
        mount(
            &mut pod,
            USERS_DIR,
            json!({ "name": "users", "secret": only }),
        );
        let hash = input.rules.get(&names::users_file(secret));
        annotations.extend(hash.map(|hash| (names::USERS.to_owned(), hash.clone())));
    }
    if generation >= Generation::KILL_SAFE && !input.capabilities.crash_safe_records {
        skip_replay(&mut pod);
        annotations.insert(names::REPLAYED.to_owned(), u64::MAX.to_string());
    }
    // Brokers take no certificate for a login (read in the source of 0.0.22): they serve nobody who
    // shows none, and ask for no more.
    let by_certificate = spec.auth.enabled && spec.auth.mechanism == Some(AuthMechanism::Mtls);
    if generation >= Generation::APART && by_certificate {
        push(
            &mut pod,
            VARIABLES,
            json!({ "name": "RIVVEN_NO_REQUIRE_AUTH", "value": "true" }),
        );
    }
    json!({ "metadata": { "labels": labels, "annotations": annotations }, "spec": pod })
}

/// Tells the broker that all of its write-ahead log was replayed, by the file in which it notes
/// that itself. It then deletes the log at each start. Every record that it acknowledged is in a
/// segment and synced by then; a replay appends all of them again with offset 0, and no offset
/// leads to the others any more.
///
/// The directory is mounted by itself, so that the kubelet makes it as the volume is: the container
/// runtime, which makes what is missing below a mount, would make it root's, and the broker could
/// not write there.
fn skip_replay(pod: &mut Value) {
    let wal = format!("{DATA_DIR}/wal");
    let note = json!({ "path": "lsn", "fieldRef": { "apiVersion": "v1", "fieldPath": format!("metadata.annotations['{}']", names::REPLAYED) } });
    push(
        pod,
        VOLUMES,
        json!({ "name": "replayed", "downwardAPI": { "items": [note] } }),
    );
    push(
        pod,
        MOUNTS,
        json!({ "name": "data", "mountPath": wal, "subPath": "wal" }),
    );
    let file = format!("{wal}/.last_replayed_lsn");
    push(
        pod,
        MOUNTS,
        json!({ "name": "replayed", "mountPath": file, "subPath": "lsn", "readOnly": true }),
    );
}

const VARIABLES: &str = "/containers/0/env";
const VOLUMES: &str = "/volumes";
const MOUNTS: &str = "/containers/0/volumeMounts";

fn mount(pod: &mut Value, path: &str, volume: Value) {
    push(
        pod,
        MOUNTS,
        json!({ "name": volume["name"], "mountPath": path, "readOnly": true }),
    );
    push(pod, VOLUMES, volume);
}

fn push(pod: &mut Value, list: &str, entry: Value) {
    if let Some(list) = pod.pointer_mut(list).and_then(Value::as_array_mut) {
        list.push(entry);
    }
}

fn spread(generation: Generation, input: &Input<'_>) -> Option<Value> {
    let constraints = &input.spec.topology_spread_constraints;
    let spread = || {
        if generation < Generation::APART {
            return json!(constraints);
        }
        pod_spec::spread(constraints, &names::selector(input.name))
    };
    (!constraints.is_empty()).then(spread)
}

/// Who says only which nodes are right, or near what, says nothing about brokers beside each other:
/// they stay apart.
fn affinity(generation: Generation, input: &Input<'_>) -> Value {
    let Some(wanted) = &input.spec.affinity else {
        return apart(input);
    };
    let mut affinity = json!(wanted);
    if generation >= Generation::APART && wanted.pod_anti_affinity.is_none() {
        affinity["podAntiAffinity"] = apart(input)["podAntiAffinity"].take();
    }
    affinity
}

/// Brokers apart by host and by zone where that is possible, and together where it is not.
fn apart(input: &Input<'_>) -> Value {
    let term = |weight: u8, key: &str| {
        json!({
            "weight": weight,
            "podAffinityTerm": { "labelSelector": { "matchLabels": names::selector(input.name) }, "topologyKey": key },
        })
    };
    json!({ "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [term(100, HOSTNAME_LABEL), term(50, ZONE_LABEL)] } })
}

fn container(input: &Input<'_>) -> Value {
    let spec = input.spec;
    let port =
        |name: &str, port: u16| json!({ "name": name, "containerPort": port, "protocol": "TCP" });
    let mut mounts = vec![
        json!({ "name": "data", "mountPath": DATA_DIR }),
        json!({ "name": "config", "mountPath": CONFIG_DIR, "readOnly": true }),
    ];
    if spec.tls.enabled {
        mounts.push(json!({ "name": "tls", "mountPath": TLS_DIR, "readOnly": true }));
    }
    let mut container = json!({
        "name": names::CONTAINER,
        "image": reference(&spec.image, &spec.version),
        "ports": [port("client", names::CLIENT_PORT), port("cluster", names::CLUSTER_PORT), port("metrics", names::API_PORT)],
        "env": environment(input),
        "volumeMounts": mounts,
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
        // The broker's last words reach the user when it cannot do what is asked.
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    probes(input, &mut container);
    if let Some(policy) = spec.image_pull_policy {
        container["imagePullPolicy"] = json!(policy);
    }
    if let Some(resources) = &spec.resources {
        container["resources"] = json!(resources);
    }
    container
}

/// The room to start is the documented 300 s. It is asked every second and not every ten, and the
/// other probes begin when it succeeds, so that a broker is in service one second after it serves
/// and not eleven.
fn probes(input: &Input<'_>, container: &mut Value) {
    // The HTTP API asks no client for a certificate (read in the released source), so the kubelet
    // may ask it.
    let get = |path: &str| {
        let mut get = json!({ "path": path, "port": "metrics" });
        if input.spec.tls.enabled {
            get["scheme"] = json!("HTTPS");
        }
        get
    };
    let split = input.capabilities.health_split;
    let path = |split_path: &'static str| if split { split_path } else { "/health" };
    container["startupProbe"] = json!({ "httpGet": get(path("/health/startup")), "periodSeconds": 1, "timeoutSeconds": 1, "failureThreshold": 300 });
    container["livenessProbe"] = json!({ "httpGet": get(path("/health/live")), "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 3 });
    // The released broker stays "healthy" without a client port (observed on 0.0.22), so readiness
    // asks that port. Where there is a better answer, it is asked for every second: in a rollout
    // nobody restarts before the kubelet has noticed that the last one is back, and a broker that
    // is asked a moment too early is not ready for a period more.
    container["readinessProbe"] = if split {
        json!({ "httpGet": get("/health/ready"), "periodSeconds": 1, "timeoutSeconds": 1, "failureThreshold": 15 })
    } else {
        json!({ "tcpSocket": { "port": "client" }, "periodSeconds": 5, "timeoutSeconds": 5, "failureThreshold": 3 })
    };
}

fn environment(input: &Input<'_>) -> Value {
    let spec = input.spec;
    let config = &spec.config;
    // `[::]` admits IPv4 too (observed on 0.0.22), but cannot be listened on where the kernel has
    // no IPv6.
    let everywhere = if spec.ip_family_policy == Some(IpFamilyPolicy::PreferDualStack) {
        "[::]"
    } else {
        "0.0.0.0"
    };
    let any = |port: u16| format!("{everywhere}:{port}");
    let mut variables: Vec<Value> = vec![
        json!({ "name": "RIVVEN_NODE_ID", "valueFrom": { "fieldRef": { "apiVersion": "v1", "fieldPath": "metadata.name" } } }),
        json!({
            "name": "RIVVEN_CLUSTER_AUTH_TOKEN",
            "valueFrom": { "secretKeyRef": { "name": names::auth_secret(input.name), "key": names::TOKEN_KEY } },
        }),
    ];
    let mut plain: Map<String, Value> = Map::new();
    let mut set = |name: &str, value: String| {
        plain.insert(name.to_owned(), Value::String(value));
    };
    let clustering = input.capabilities.clustering;
    set(
        "RIVVEN_MODE",
        if clustering { "cluster" } else { "standalone" }.to_owned(),
    );
    set("RIVVEN_BIND", any(names::CLIENT_PORT));
    set("RIVVEN_CLUSTER_BIND", any(names::CLUSTER_PORT));
    set("RIVVEN_API_BIND", any(names::API_PORT));
    set("RIVVEN_DATA_DIR", DATA_DIR.to_owned());
    set(
        "RIVVEN_DEFAULT_PARTITIONS",
        config.default_partitions.to_string(),
    );
    set(
        "RIVVEN_REPLICATION_FACTOR",
        config.default_replication_factor.to_string(),
    );
    set("RIVVEN_MIN_ISR", config.min_insync_replicas.to_string());
    set(
        "RIVVEN_MAX_SEGMENT_SIZE",
        config.log_segment_bytes.to_string(),
    );
    set(
        "RIVVEN_MAX_REQUEST_SIZE",
        config.max_request_bytes.to_string(),
    );
    set(
        "RIVVEN_IDLE_TIMEOUT_SECS",
        config.idle_timeout_seconds.to_string(),
    );
    set(
        "RIVVEN_MAX_CONNECTIONS_PER_IP",
        config.max_connections_per_ip.to_string(),
    );
    set("RUST_LOG", config.log_level.clone());
    set("NO_COLOR", "1".to_owned());
    if clustering {
        set("RIVVEN_CLUSTER_NAME", input.name.to_owned());
    }
    if clustering && input.capabilities.dns_addresses {
        let service = format!(
            "{}.{}.svc.{}",
            names::headless_service(input.name),
            input.namespace,
            input.domain
        );
        set(
            "RIVVEN_ADVERTISE_ADDR",
            format!("$(RIVVEN_NODE_ID).{service}:{}", names::CLUSTER_PORT),
        );
        // The Service and not a list of brokers: a list would change, and restart everybody, with
        // each broker added.
        set("RIVVEN_SEEDS", format!("{service}:{}", names::CLUSTER_PORT));
    }
    if spec.tls.enabled {
        set("RIVVEN_TLS_ENABLED", "true".to_owned());
        set("RIVVEN_TLS_CERT", format!("{TLS_DIR}/tls.crt"));
        set("RIVVEN_TLS_KEY", format!("{TLS_DIR}/tls.key"));
        set(
            "RIVVEN_TLS_CA",
            format!("{CONFIG_DIR}/{}", names::AUTHORITIES_KEY),
        );
        set(
            "RIVVEN_TLS_VERIFY_CLIENT",
            spec.tls.client_ca_secret_name.is_some().to_string(),
        );
    }
    // Authentication is refused before anything is rendered; so far brokers are fenced by the
    // NetworkPolicy. A released broker has no way to create a user: without this nobody could do
    // anything.
    if !spec.auth.enabled {
        set("RIVVEN_NO_REQUIRE_AUTH", "true".to_owned());
    }
    variables.extend(
        plain
            .into_iter()
            .map(|(name, value)| json!({ "name": name, "value": value })),
    );
    variables.extend(spec.env.iter().map(|variable| json!(variable)));
    Value::Array(variables)
}
