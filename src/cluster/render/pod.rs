//! The pod of a broker.

use serde_json::{Map, Value, json};

use super::generation::Generation;
use super::input::Input;
use super::proxy;
use crate::api::AuthMechanism;
use crate::api::common::reference;
use crate::k8s::metadata;
use crate::k8s::pod_spec::{self, mount, push};
use crate::names;

/// The mount path of the data volume, which is the image's data directory.
pub(super) const DATA_DIR: &str = "/data";
/// The mount path of `rivven.yaml`.
const CONFIG_DIR: &str = "/etc/rivven";
/// Not under `CONFIG_DIR`, because a read-only volume cannot hold another mount point.
const TLS_DIR: &str = "/etc/rivven-tls";
/// The mount path of the RBAC rules, outside `CONFIG_DIR` for the same reason.
pub(super) const RULES_DIR: &str = "/etc/rivven-rbac";
pub(super) const USERS_DIR: &str = "/etc/rivven-users";
/// The template annotations that track inputs other than the spec. A change restarts the brokers.
pub const NOTES: [&str; 4] = [
    names::RESTARTED_AT,
    names::CERTIFICATE_HASH,
    names::RULES,
    names::USERS,
];
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Renders the pod template. Any change is a new revision, so it holds only user-controlled values.
pub fn template(generation: Generation, input: &Input<'_>) -> Value {
    let spec = input.spec;
    let inherited = &spec.inherited_metadata;
    let mut labels = metadata::of_pods(&inherited.labels, &spec.pod_labels);
    labels.extend(names::labels(input.name));
    let mut security_context = pod_spec::security_context(&spec.security_context);
    security_context["fsGroupChangePolicy"] = json!("OnRootMismatch");
    let mut pod = json!({
        "automountServiceAccountToken": false,
        // The broker would read the variables of a Service named rivven as its own configuration.
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": spec.termination_grace_period_seconds,
        "securityContext": security_context,
        "containers": [container(input)],
        "volumes": [{ "name": "config", "configMap": { "name": names::config_map(input.name) } }],
    });
    let mut annotations = metadata::of_pods(&inherited.annotations, &spec.pod_annotations);
    if input.has_proxy() {
        proxy::add(&mut pod, generation, input);
        annotations.extend(proxy::annotations(input));
    } else if let Some(secret) = spec.tls.secret(input.name) {
        let only = json!({ "secretName": secret, "defaultMode": 0o440, "items": pod_spec::items(&["tls.crt", "tls.key"]) });
        mount(&mut pod, TLS_DIR, json!({ "name": "tls", "secret": only }));
    }
    let optional = [
        ("imagePullSecrets", json!(spec.image_pull_secrets)),
        ("tolerations", json!(spec.tolerations)),
        ("nodeSelector", json!(spec.node_selector)),
        ("priorityClassName", json!(spec.priority_class_name)),
        ("serviceAccountName", json!(spec.service_account_name)),
    ];
    pod_spec::set_non_empty(&mut pod, optional);
    if let Some(spread) = spread(generation, input) {
        pod["topologySpreadConstraints"] = spread;
    }
    pod["affinity"] = affinity(generation, input);
    annotations.extend(
        input
            .restarted_at
            .map(|value| (names::RESTARTED_AT.to_owned(), value.to_owned())),
    );
    let certificate = input.certificate.filter(|_| input.broker_serves_tls());
    annotations.extend(
        certificate
            .map(|certificate| (names::CERTIFICATE_HASH.to_owned(), certificate.hash.clone())),
    );
    let by_broker = !input.proxy_checks_logins();
    if let Some(rules) = spec.rules().filter(|_| by_broker) {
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
    if let Some(secret) = spec.users().filter(|_| by_broker) {
        // Mount only the users file, to keep the operator's login private.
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
    // Brokers do not treat a certificate as a login (per the 0.0.22 source). TLS already rejects
    // clients without one, so no further login is required.
    let by_certificate = spec.auth.enabled && spec.auth.mechanism == Some(AuthMechanism::Mtls);
    if generation >= Generation::APART && by_certificate && by_broker {
        push(
            &mut pod["containers"][0]["env"],
            json!({ "name": "RIVVEN_NO_REQUIRE_AUTH", "value": "true" }),
        );
    }
    json!({ "metadata": { "labels": labels, "annotations": annotations }, "spec": pod })
}

/// Overrides the broker's checkpoint file to mark its whole write-ahead log as replayed, so that it
/// deletes the log at each start. Every acknowledged record is already synced to a segment. A
/// replay would append them all again at offset 0 and make the originals unreachable.
///
/// The directory has its own mount, so that the kubelet creates it with the volume's permissions.
/// The container runtime would create it owned by root, and the broker could not write there.
fn skip_replay(pod: &mut Value) {
    let wal = format!("{DATA_DIR}/wal");
    let item = json!({ "path": "lsn", "fieldRef": { "apiVersion": "v1", "fieldPath": format!("metadata.annotations['{}']", names::REPLAYED) } });
    push(
        &mut pod["volumes"],
        json!({ "name": "replayed", "downwardAPI": { "items": [item] } }),
    );
    push(
        &mut pod["containers"][0]["volumeMounts"],
        json!({ "name": "data", "mountPath": wal, "subPath": "wal" }),
    );
    let file = format!("{wal}/.last_replayed_lsn");
    push(
        &mut pod["containers"][0]["volumeMounts"],
        json!({ "name": "replayed", "mountPath": file, "subPath": "lsn", "readOnly": true }),
    );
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

/// A spec that sets only node affinity or pod affinity keeps the default anti-affinity.
fn affinity(generation: Generation, input: &Input<'_>) -> Value {
    let Some(custom) = &input.spec.affinity else {
        return anti_affinity(input);
    };
    let mut affinity = json!(custom);
    if generation >= Generation::APART && custom.pod_anti_affinity.is_none() {
        affinity["podAntiAffinity"] = anti_affinity(input)["podAntiAffinity"].take();
    }
    affinity
}

/// Prefers, but does not require, different hosts and zones for the brokers.
fn anti_affinity(input: &Input<'_>) -> Value {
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
    let mounts = vec![
        json!({ "name": "data", "mountPath": DATA_DIR }),
        json!({ "name": "config", "mountPath": CONFIG_DIR, "readOnly": true }),
    ];

    let mut container = json!({
        "name": names::CONTAINER,
        "image": reference(&spec.image, &spec.version),
        "env": environment(input),
        "volumeMounts": mounts,
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
        // Shows users the last log lines of a broker that fails.
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    if !input.has_proxy() {
        container["ports"] = json!([
            port("client", names::CLIENT_PORT),
            port("cluster", names::CLUSTER_PORT),
            port("metrics", names::API_PORT)
        ]);
    }
    probes(input, &mut container);
    if let Some(policy) = spec.image_pull_policy {
        container["imagePullPolicy"] = json!(policy);
    }
    if let Some(resources) = &spec.resources {
        container["resources"] = json!(resources);
    }
    container
}

/// The startup probe allows the documented 300 s. It gates the other probes, so it runs every
/// second instead of every ten: a broker is in service one second after it serves, not eleven.
fn probes(input: &Input<'_>, container: &mut Value) {
    // The kubelet can probe the HTTP API: it needs no client certificate (per the released source).
    let get = |path: &str| {
        let mut get = json!({ "path": path, "port": "metrics" });
        if input.has_proxy() {
            // The kubelet looks up port names in the probed container only.
            get["port"] = json!(names::API_PORT);
        } else if input.spec.tls.enabled {
            get["scheme"] = json!("HTTPS");
        }
        get
    };
    let split = input.capabilities.health_split;
    let path = |split_path: &'static str| if split { split_path } else { "/health" };
    container["startupProbe"] = json!({ "httpGet": get(path("/health/startup")), "periodSeconds": 1, "timeoutSeconds": 1, "failureThreshold": 300 });
    container["livenessProbe"] = json!({ "httpGet": get(path("/health/live")), "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 3 });
    if input.has_proxy() {
        // The proxy's readiness probe checks the broker's client port. The broker's probe passes
        // through the proxy, so a proxy that hangs must be restarted first.
        container["livenessProbe"]["failureThreshold"] = json!(18);
        return;
    }
    // The released broker stays "healthy" without a client port (observed on 0.0.22), so readiness
    // probes that port. A readiness endpoint is probed every second, because a rollout waits for
    // each broker to be ready, and a probe that comes just too early costs a whole period.
    container["readinessProbe"] = if split {
        json!({ "httpGet": get("/health/ready"), "periodSeconds": 1, "timeoutSeconds": 1, "failureThreshold": 15 })
    } else {
        json!({ "tcpSocket": { "port": "client" }, "periodSeconds": 5, "timeoutSeconds": 5, "failureThreshold": 3 })
    };
}

fn environment(input: &Input<'_>) -> Value {
    let spec = input.spec;
    let config = &spec.config;
    let (host, client_port, api_port) = if input.has_proxy() {
        (
            "127.0.0.1",
            proxy::BROKER_CLIENT_PORT,
            proxy::BROKER_API_PORT,
        )
    } else {
        (input.any_address(), names::CLIENT_PORT, names::API_PORT)
    };
    let bind = |port: u16| format!("{host}:{port}");
    let mut variables: Vec<Value> = vec![
        json!({ "name": "RIVVEN_NODE_ID", "valueFrom": { "fieldRef": { "apiVersion": "v1", "fieldPath": "metadata.name" } } }),
        input.token_variable(),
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
    set("RIVVEN_BIND", bind(client_port));
    set("RIVVEN_CLUSTER_BIND", bind(names::CLUSTER_PORT));
    set("RIVVEN_API_BIND", bind(api_port));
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
        // Use the Service, because a list of brokers would restart them all on each scale-out.
        set("RIVVEN_SEEDS", format!("{service}:{}", names::CLUSTER_PORT));
    }
    if input.broker_serves_tls() {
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
    // Brokers require a login by default, and a released broker cannot create users, so it would
    // refuse every client without this.
    if !spec.auth.enabled || input.proxy_checks_logins() {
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
