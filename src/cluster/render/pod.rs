//! The pod of a broker.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Container, EmptyDirVolumeSource, EnvVar, PodAntiAffinity, PodSpec, Probe,
    TCPSocketAction, TopologySpreadConstraint, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use rivven_fsm::change::{Feature, Generation};
use serde_json::{Value, json};

use super::input::Input;
use super::proxy;
use crate::annotations;
use crate::api::AuthMechanism;
use crate::api::common::reference;
use crate::k8s::container::{self, Timing, port};
use crate::k8s::pod_spec::{self, HOSTNAME_LABEL, Template, non_empty, push};
use crate::k8s::{metadata, volume};
use crate::names;

/// The mount path of the data volume, which is the image's data directory.
pub(super) const DATA_DIR: &str = "/data";
/// The mount path of `rivven.yaml`.
pub(super) const CONFIG_DIR: &str = "/etc/rivven";
/// Not under `CONFIG_DIR`, because a read-only volume cannot hold another mount point.
const TLS_DIR: &str = "/etc/rivven-tls";
/// The mount path of the RBAC rules, outside `CONFIG_DIR` for the same reason.
pub(super) const RULES_DIR: &str = "/etc/rivven-rbac";
pub(super) const USERS_DIR: &str = "/etc/rivven-users";
/// The template annotations that track inputs other than the spec. A change restarts the brokers.
pub(crate) const NOTES: [&str; 4] = [
    annotations::RESTARTED_AT.key,
    annotations::CERTIFICATE_HASH.key,
    annotations::RULES.key,
    annotations::USERS.key,
];
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Renders the pod template. Any change is a new revision, so it holds only user-controlled values.
pub fn template(generation: Generation, input: &Input<'_>) -> Value {
    json!(with_additions(generation, input))
}

pub(super) fn with_additions(generation: Generation, input: &Input<'_>) -> Template {
    let mut pod = broker(generation, input);
    pod.extend(input.spec.pod_template.as_ref());
    pod
}

/// Builds the pod without the owner's `podTemplate`, which must follow the optional containers.
pub(crate) fn broker(generation: Generation, input: &Input<'_>) -> Template {
    let spec = input.spec;
    let mut pod = Template::new(
        pod_metadata(input),
        main_container(input),
        PodSpec {
            termination_grace_period_seconds: Some(spec.termination_grace_period_seconds),
            security_context: Some(pod_spec::storage_security_context(&spec.security_context)),
            image_pull_secrets: non_empty(&spec.image_pull_secrets),
            tolerations: non_empty(&spec.tolerations),
            node_selector: non_empty(&spec.node_selector),
            priority_class_name: spec.priority_class_name.clone(),
            service_account_name: spec.service_account_name.clone(),
            topology_spread_constraints: non_empty(&spread(generation, input)),
            affinity: Some(affinity(generation, input)),
            ..Default::default()
        },
    );
    let config = names::config_map(input.name);
    pod.mount(CONFIG_DIR, volume::config_map("config", &config, None));
    if input.has_proxy() {
        proxy::add(&mut pod, generation, input);
    } else if let Some(secret) = spec.tls.secret(input.name) {
        let only = volume::items(&["tls.crt", "tls.key"]);
        pod.mount(TLS_DIR, volume::private_secret("tls", &secret, Some(only)));
    }
    if let Some(value) = input.restarted_at {
        pod.annotate(annotations::RESTARTED_AT, value);
    }
    if let Some(certificate) = input.certificate.filter(|_| input.broker_serves_tls()) {
        pod.annotate(annotations::CERTIFICATE_HASH, &certificate.hash);
    }
    if !input.proxy_checks_logins() {
        add_auth(&mut pod, generation, input);
    }
    if generation.has(Feature::SkipsReplay) && !input.capabilities.crash_safe_records {
        skip_replay(&mut pod);
    }
    pod
}

/// Makes the pod of a Job run an empty standalone broker, of which only the HTTP API is reachable.
pub(crate) fn run_without_clients(pod: &mut Template, input: &Input<'_>) {
    // Nobody needs the admin API, so any token will do that outsiders do not know.
    let token = container::env_from_field("RIVVEN_CLUSTER_AUTH_TOKEN", "metadata.uid");
    (pod.main.args, pod.main.env) = (None, Some(vec![token]));
    pod.add_env("RIVVEN_MODE", "standalone");
    pod.add_env("RIVVEN_DATA_DIR", DATA_DIR);
    pod.add_env("RIVVEN_BIND", &format!("127.0.0.1:{}", names::CLIENT_PORT));
    pod.add_env(
        "RIVVEN_API_BIND",
        &format!("{}:{}", input.any_address(), names::API_PORT),
    );
    let data = Volume {
        name: "data".into(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Default::default()
    };
    push(&mut pod.spec.volumes, data);
    push(&mut pod.main.volume_mounts, volume::mount("data", DATA_DIR));
}

fn pod_metadata(input: &Input<'_>) -> ObjectMeta {
    let (spec, inherited) = (input.spec, &input.spec.inherited_metadata);
    let mut labels = metadata::of_pods(&inherited.labels, &spec.pod_labels);
    labels.extend(names::labels(input.name));
    let annotations = metadata::of_pods(&inherited.annotations, &spec.pod_annotations);
    ObjectMeta {
        labels: Some(labels),
        annotations: Some(annotations),
        ..Default::default()
    }
}

/// Adds the rules and users of a broker that checks logins itself.
fn add_auth(pod: &mut Template, generation: Generation, input: &Input<'_>) {
    let spec = input.spec;
    if let Some(rules) = spec.rules() {
        pod.mount(RULES_DIR, volume::config_map("rbac", rules, None));
        if let Some(hash) = input.rules.get(rules) {
            pod.annotate(annotations::RULES, hash);
        }
    }
    if let Some(secret) = spec.users() {
        // Mount only the users file, to keep the operator's login private.
        let only = Some(volume::items(&[names::USERS_KEY]));
        pod.mount(USERS_DIR, volume::private_secret("users", secret, only));
        if let Some(hash) = input.rules.get(&names::users_file(secret)) {
            pod.annotate(annotations::USERS, hash);
        }
    }
    // Brokers do not treat a certificate as a login (per the 0.0.22 source). TLS already rejects
    // clients without one, so no further login is required.
    let by_certificate = spec.auth.enabled && spec.auth.mechanism == Some(AuthMechanism::Mtls);
    if generation.has(Feature::KeepsApart) && by_certificate {
        pod.add_env("RIVVEN_NO_REQUIRE_AUTH", "true");
    }
}

/// Overrides the broker's checkpoint file to mark its whole write-ahead log as replayed, so that it
/// deletes the log at each start. Every acknowledged record is already synced to a segment. A
/// replay would append them all again at offset 0 and make the originals unreachable.
///
/// The directory has its own mount, so that the kubelet creates it with the volume's permissions.
/// The container runtime would create it owned by root, and the broker could not write there.
fn skip_replay(pod: &mut Template) {
    pod.annotate(annotations::REPLAYED, &u64::MAX);
    let replayed = volume::annotation("replayed", annotations::REPLAYED.key, "lsn");
    let directory = VolumeMount {
        sub_path: Some("wal".into()),
        ..volume::mount("data", &format!("{DATA_DIR}/wal"))
    };
    let checkpoint = VolumeMount {
        sub_path: Some("lsn".into()),
        ..volume::read_only("replayed", &format!("{DATA_DIR}/wal/.last_replayed_lsn"))
    };
    push(&mut pod.spec.volumes, replayed);
    push(&mut pod.main.volume_mounts, directory);
    push(&mut pod.main.volume_mounts, checkpoint);
}

fn spread(generation: Generation, input: &Input<'_>) -> Vec<TopologySpreadConstraint> {
    let constraints = &input.spec.topology_spread_constraints;
    if !generation.has(Feature::KeepsApart) {
        return constraints.clone();
    }
    pod_spec::spread(constraints, &names::selector(input.name))
}

/// A spec that sets only node affinity or pod affinity keeps the default anti-affinity.
fn affinity(generation: Generation, input: &Input<'_>) -> Affinity {
    let mut affinity = input.spec.affinity.clone().unwrap_or_default();
    if input.spec.affinity.is_none() || generation.has(Feature::KeepsApart) {
        affinity
            .pod_anti_affinity
            .get_or_insert_with(|| anti_affinity(input));
    }
    affinity
}

/// Prefers, but does not require, different hosts and zones for the brokers.
fn anti_affinity(input: &Input<'_>) -> PodAntiAffinity {
    let term = |weight, key| pod_spec::weighted_term(weight, names::selector(input.name), key);
    let terms = vec![term(100, HOSTNAME_LABEL), term(50, ZONE_LABEL)];
    PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(terms),
        ..Default::default()
    }
}

fn main_container(input: &Input<'_>) -> Container {
    let spec = input.spec;
    let ports = vec![
        port("client", names::CLIENT_PORT),
        port("cluster", names::CLUSTER_PORT),
        port("metrics", names::API_PORT),
    ];
    let mut container = Container {
        image_pull_policy: spec.image_pull_policy.map(container::pull_policy),
        env: Some(environment(input)),
        ports: (!input.has_proxy()).then_some(ports),
        resources: spec.resources.clone(),
        volume_mounts: Some(vec![volume::mount("data", DATA_DIR)]),
        ..container::restricted(names::CONTAINER, &reference(&spec.image, &spec.version))
    };
    probes(input, &mut container);
    container
}

/// The startup probe allows the documented 300 s. It gates the other probes, so it runs every
/// second instead of every ten: a broker is in service one second after it serves, not eleven.
fn probes(input: &Input<'_>, container: &mut Container) {
    // The kubelet can probe the HTTP API: it needs no client certificate (per the released source).
    let get = |path: &str| {
        let mut get = container::http_get(path, "metrics");
        if input.has_proxy() {
            // The kubelet looks up port names in the probed container only.
            get.port = IntOrString::Int(names::API_PORT.into());
        } else if input.spec.tls.enabled {
            get.scheme = Some("HTTPS".into());
        }
        get
    };
    let split = input.capabilities.health_split;
    let path = |split_path: &'static str| if split { split_path } else { "/health" };
    container.startup_probe = Some(Timing::every_second(300).http(get(path("/health/startup"))));
    let liveness = container
        .liveness_probe
        .insert(Timing::LIVENESS.http(get(path("/health/live"))));
    if input.has_proxy() {
        // The proxy's readiness probe checks the broker's client port. The broker's probe passes
        // through the proxy, so a proxy that hangs must be restarted first.
        liveness.failure_threshold = Some(18);
        return;
    }
    // The released broker stays "healthy" without a client port (observed on 0.0.22), so readiness
    // probes that port. A readiness endpoint is probed every second, because a rollout waits for
    // each broker to be ready, and a probe that comes just too early costs a whole period.
    container.readiness_probe = Some(if split {
        Timing::every_second(15).http(get("/health/ready"))
    } else {
        let port = IntOrString::String("client".into());
        Probe {
            tcp_socket: Some(TCPSocketAction { host: None, port }),
            ..Timing::READINESS.probe()
        }
    });
}

fn environment(input: &Input<'_>) -> Vec<EnvVar> {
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
    let mut variables = vec![
        container::env_from_field("RIVVEN_NODE_ID", "metadata.name"),
        input.token_variable(),
    ];
    // Sorted by name. Another order would be another revision.
    let mut plain = BTreeMap::new();
    let mut set = |name: &'static str, value: &dyn ToString| {
        plain.insert(name, container::env(name, &value.to_string()));
    };
    let clustering = input.capabilities.clustering;
    set(
        "RIVVEN_MODE",
        &if clustering { "cluster" } else { "standalone" },
    );
    set("RIVVEN_BIND", &bind(client_port));
    set("RIVVEN_CLUSTER_BIND", &bind(names::CLUSTER_PORT));
    set("RIVVEN_API_BIND", &bind(api_port));
    set("RIVVEN_DATA_DIR", &DATA_DIR);
    set("RIVVEN_DEFAULT_PARTITIONS", &config.default_partitions);
    set(
        "RIVVEN_REPLICATION_FACTOR",
        &config.default_replication_factor,
    );
    set("RIVVEN_MIN_ISR", &config.min_insync_replicas);
    set("RIVVEN_MAX_SEGMENT_SIZE", &config.segment_bytes());
    set("RIVVEN_MAX_REQUEST_SIZE", &config.max_request_bytes);
    set("RIVVEN_IDLE_TIMEOUT_SECS", &config.idle_timeout_seconds);
    set(
        "RIVVEN_MAX_CONNECTIONS_PER_IP",
        &config.max_connections_per_ip,
    );
    set("RUST_LOG", &config.log_level);
    set("NO_COLOR", &"1");
    if clustering {
        set("RIVVEN_CLUSTER_NAME", &input.name);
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
            &format!("$(RIVVEN_NODE_ID).{service}:{}", names::CLUSTER_PORT),
        );
        // Use the Service, because a list of brokers would restart them all on each scale-out.
        set(
            "RIVVEN_SEEDS",
            &format!("{service}:{}", names::CLUSTER_PORT),
        );
    }
    if input.broker_serves_tls() {
        set("RIVVEN_TLS_ENABLED", &"true");
        set("RIVVEN_TLS_CERT", &format!("{TLS_DIR}/tls.crt"));
        set("RIVVEN_TLS_KEY", &format!("{TLS_DIR}/tls.key"));
        set(
            "RIVVEN_TLS_CA",
            &format!("{CONFIG_DIR}/{}", names::AUTHORITIES_KEY),
        );
        set(
            "RIVVEN_TLS_VERIFY_CLIENT",
            &spec.tls.client_ca_secret_name.is_some(),
        );
    }
    // Brokers require a login by default, and a released broker cannot create users, so it would
    // refuse every client without this.
    if !spec.auth.enabled || input.proxy_checks_logins() {
        set("RIVVEN_NO_REQUIRE_AUTH", &"true");
    }
    variables.extend(plain.into_values());
    variables.extend_from_slice(&spec.env);
    variables
}
