//! `RivvenCluster`: the spec.
#![allow(clippy::struct_excessive_bools, reason = "independent settings")]

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, LocalObjectReference, ResourceRequirements, Toleration,
    TopologySpreadConstraint,
};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::{Rebuild, RestoreFrom};
use super::common::{MetricsSpec, default_is_empty_object, defaults, is_false, is_zero};
use super::metadata::InheritedMetadata;
use super::pod_template::PodTemplate;
use super::pods::DisruptionBudget;
use super::quota::NamespaceQuota;
use super::security::{AuthSpec, TlsSpec};
use super::status::RivvenClusterStatus;

pub use super::common::PullPolicy;
pub use super::pods::SecurityContextSpec;

/// A cluster of Rivven brokers.
#[serde_with::skip_serializing_none]
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "rivven.io",
    version = "v1alpha1",
    kind = "RivvenCluster",
    doc = "A cluster of Rivven brokers.",
    namespaced,
    status = "RivvenClusterStatus",
    shortname = "rvc",
    category = "rivven",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Storage", type_ = "string", json_path = ".status.storage"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = "1"),
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name must have no dot: Service names cannot contain one"),
    validation = Rule::new("self.metadata.name.size() <= 45").message("metadata.name must have at most 45 characters: the names of pods and services are derived from it")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.config) || !has(self.config.defaultReplicationFactor) || self.config.defaultReplicationFactor <= self.replicas").message("config.defaultReplicationFactor must not be greater than replicas"),
    validation = Rule::new("!has(self.auth) || !has(self.auth.enabled) || !self.auth.enabled || !has(self.auth.mechanism) || self.auth.mechanism != 'mtls' || (has(self.tls) && has(self.tls.enabled) && self.tls.enabled && has(self.tls.clientCaSecretName))").message("auth.mechanism mtls needs tls.enabled and tls.clientCaSecretName")
)]
pub struct RivvenClusterSpec {
    /// Number of brokers. Must be 1 with released brokers (up to 0.0.22).
    #[serde(default = "replicas")]
    #[schemars(range(min = 1, max = 99))]
    pub replicas: u32,
    /// Version of Rivven, used as the image tag. Pin it, because with `latest` a restart may start another version. For
    /// a single broker with the published image, `latest` means the newest tested version.
    #[serde(default = "version")]
    #[schemars(
        length(min = 1, max = 128),
        regex(pattern = "^[A-Za-z0-9_][A-Za-z0-9._-]*$")
    )]
    pub version: String,
    /// The broker image. A tag or a digest in this field overrides `version`. With the default image and a released
    /// version, the operator pulls `ghcr.io/hupe1980/rivvend` instead, unless the cluster has pulled the default image
    /// before.
    #[serde(default = "image")]
    #[schemars(
        length(min = 1, max = 255),
        regex(pattern = "^[a-zA-Z0-9][a-zA-Z0-9._:@/-]*$")
    )]
    pub image: String,
    /// When the image is pulled. Default: the Kubernetes default.
    pub image_pull_policy: Option<PullPolicy>,
    /// Secrets for the registry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Volumes of the brokers.
    #[serde(default)]
    pub storage: StorageSpec,
    /// A backup to restore to the volume before the first broker starts. Applies only while the
    /// cluster has neither brokers nor volumes, and never overwrites records. Only for Rivven
    /// 0.0.22.
    pub restore_from: Option<RestoreFrom>,
    /// CPU and memory of each broker.
    pub resources: Option<ResourceRequirements>,
    /// The containers that run beside a released broker (0.0.22).
    pub sidecars: Option<Sidecars>,
    /// Configuration of the brokers.
    #[serde(default)]
    pub config: BrokerConfig,
    /// TLS for clients and between brokers. For a released broker (0.0.22), a proxy in its pod
    /// terminates TLS.
    #[serde(default)]
    pub tls: TlsSpec,
    /// Authentication of clients.
    #[serde(default)]
    pub auth: AuthSpec,
    /// Prometheus metrics.
    #[serde(default)]
    pub metrics: MetricsSpec,
    /// Labels and annotations of every object that the operator creates for the cluster, including volume claims and
    /// the Secrets of users in this namespace. Pods get them too, so a change restarts the brokers.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
    /// Additions to the pods, such as sidecars and volumes: see docs/run/platforms.md. Needs
    /// `allowed.podTemplate` in the operator's chart.
    pub pod_template: Option<PodTemplate>,
    /// The disruption budget of the brokers.
    pub pod_disruption_budget: Option<DisruptionBudget>,
    /// Affinity of the brokers' pods. Without `podAntiAffinity`, brokers prefer different hosts and
    /// zones.
    pub affinity: Option<Affinity>,
    /// How brokers are spread over zones and hosts. A constraint without `labelSelector` selects the brokers of this
    /// cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    /// Taints that brokers tolerate. An entry for `node.kubernetes.io/unreachable` with
    /// `tolerationSeconds` sets how long a pod stays on an unreachable node; Kubernetes' default is 300.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// Labels of the nodes that brokers run on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,
    /// Priority class of the brokers' pods.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub priority_class_name: Option<String>,
    /// Annotations of the brokers' pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub pod_annotations: BTreeMap<String, String>,
    /// Labels of the brokers' pods, in addition to the operator's own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub pod_labels: BTreeMap<String, String>,
    /// Service account of the brokers. Its token is not mounted.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub service_account_name: Option<String>,
    /// Additional environment variables. Names that the operator sets are rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<EnvVar>,
    /// Seconds that a broker gets to shut down. A released broker needs up to 45.
    #[serde(default = "grace")]
    #[schemars(range(min = 30, max = 3600))]
    pub termination_grace_period_seconds: i64,
    /// User and group of the brokers.
    #[serde(default)]
    pub security_context: SecurityContextSpec,
    /// Stop reconciling; only the status is updated.
    #[serde(default, skip_serializing_if = "is_false")]
    pub paused: bool,
    /// Stop all brokers now, and keep their volumes. Topics, connectors and backups wait until this field is false
    /// again.
    #[serde(default, skip_serializing_if = "is_false")]
    pub stopped: bool,
    /// Seconds that a restarted broker must have been ready before the next one is restarted.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schemars(range(min = 0, max = 3600))]
    pub min_ready_seconds: u32,
    /// When brokers may be restarted. If the list is empty, they may be restarted at any time. Recovery of a failed
    /// broker never waits for a window.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub maintenance_windows: Vec<MaintenanceWindow>,
    /// Other namespaces whose topics and connectors may refer to this cluster. `*` allows
    /// all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 256),
        inner(
            length(min = 1, max = 63),
            regex(pattern = r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$")
        )
    )]
    pub allowed_namespaces: Vec<String>,
    /// The quota that the users, connectors and topics of another namespace share, by the name of that namespace. The entry
    /// `*` gives each namespace without an entry a quota of its own. Needs logins.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 256))]
    pub namespace_quotas: BTreeMap<String, NamespaceQuota>,
    /// Who may reach the brokers.
    #[serde(default)]
    pub network_policy: NetworkPolicySpec,
    /// IP family policy of the Services. With `PreferDualStack`, brokers also listen on IPv6, which the nodes' kernel
    /// must support. IPv6-only pods need `PreferDualStack`. Unset acts as `SingleStack`, but to return from dual stack
    /// to one family, set `SingleStack` explicitly.
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// Access for clients outside the Kubernetes cluster. Each broker gets a Service `rivven-{name}-{ordinal}-ext`, for
    /// the client port only. Configure clients with the addresses in `status.brokers[].external`. The Services lead to
    /// the brokers only if the spec has logins, client certificates, `loadBalancerSourceRanges` or
    /// `withoutLogin`.
    pub external_access: Option<ExternalAccessSpec>,
    /// Ingress for the HTTP API and the dashboard. The Ingress controller's namespace must be in
    /// `networkPolicy.ingressFrom`. Everything but the dashboard's empty page and the proxy's state needs the token in
    /// Secret `rivven-{name}-auth`. Producers and consumers need `externalAccess` instead.
    pub ingress: Option<IngressSpec>,
    /// Move partition replicas between brokers until the brokers' replica counts differ by at most one. Otherwise new
    /// brokers get only partitions that are created later.
    #[serde(default, skip_serializing_if = "is_false")]
    pub rebalance: bool,
}

/// The containers that run beside a released broker (0.0.22).
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Sidecars {
    /// Require the proxy, and refuse a version that it cannot protect. The proxy also runs without this setting.
    #[serde(default, skip_serializing_if = "is_false")]
    pub proxy_enabled: bool,
    /// Run no proxy. Rivven's published clients can then lose acknowledged records, or hang. Refused if TLS, logins or
    /// another setting need the proxy.
    #[serde(default, skip_serializing_if = "is_false")]
    pub proxy_disabled: bool,
    /// The proxy refuses transactions.
    #[serde(default, skip_serializing_if = "is_false")]
    pub proxy_refuses_transactions: bool,
    /// The proxy enforces a topic's `config.maxMessageBytes`, if the topic sets a value other than the default. Only a
    /// cluster without the annotation `rivven.io/new-defaults` needs this setting.
    #[serde(default, skip_serializing_if = "is_false")]
    pub proxy_enforces_max_message_bytes: bool,
    /// The proxy, which works around the broker's faults, terminates TLS and checks logins. By default it requests 50m
    /// CPU and 32Mi of memory, with a memory limit of 256Mi. If no setting requires the proxy and the broker's quality
    /// of service class is Guaranteed, the proxy's requests and limits are both 250m and 256Mi.
    pub tls_proxy: Option<Sidecar>,
    /// The container that keeps the write-ahead log empty. By default it requests 10m CPU and 32Mi of memory, with a
    /// memory limit of 32Mi. The init container that checks the volume gets the same resources, with one exception: if
    /// broker and proxy both have CPU limits, its CPU defaults to the proxy's.
    pub wal_trimmer: Option<Sidecar>,
}

/// A container that runs beside the broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct Sidecar {
    /// Its CPU and memory, instead of the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
}

/// Which IP addresses a Service has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "Kubernetes' names")]
pub enum IpFamilyPolicy {
    SingleStack,
    PreferDualStack,
}

/// Volumes of the brokers.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// Size of each broker's volume, as a quantity. It can grow, never shrink.
    #[serde(default = "size")]
    #[schemars(
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?(k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")
    )]
    pub size: String,
    /// Storage class. Empty: the default class.
    #[serde(default)]
    #[schemars(
        length(max = 253),
        regex(pattern = r"^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*)?$")
    )]
    pub storage_class_name: String,
    /// What happens to the volumes when the cluster is deleted. Only volumes that are marked as
    /// this cluster's are ever deleted.
    #[serde(default)]
    pub reclaim_policy: ReclaimPolicy,
    /// What happens to a broker's volume on scale-in, after its replicas have moved away. A
    /// retained volume is reused only if you adopt it.
    #[serde(default = "scale_in")]
    pub scale_in_policy: ReclaimPolicy,
    /// The topics whose expired records the operator deletes.
    pub delete_expired: Option<DeleteExpired>,
    /// Expand the volumes automatically when one is nearly full. Needs a storage class that allows expansion. To
    /// measure disk usage, it also needs either the broker's proxy, or `volumeFigures` in the operator's chart. `size`
    /// is not modified.
    pub auto_expand: Option<AutoExpand>,
    /// When the volume claim is gone, rebuild the volume from a backup instead of starting an empty broker. Only for
    /// Rivven 0.0.22.
    pub rebuild: Option<Rebuild>,
}

/// Automatic volume expansion: by a quarter each time, and by at least 10Gi.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoExpand {
    /// Usage of any volume, in percent, at which the volumes are expanded.
    #[serde(default = "at_percent")]
    #[schemars(range(min = 50, max = 95))]
    pub at_percent: u32,
    /// Maximum size of each volume, as a quantity. At least `size`.
    #[schemars(
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?(k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")
    )]
    pub max: String,
}

/// The topics whose expired records the operator deletes, for brokers that do not enforce retention (0.0.22).
/// `ManagedTopics` covers topics with a RivvenTopic, using its `config.retentionMs` and `config.retentionBytes`.
/// `AllTopics` also covers all other topics, using the cluster's `config.logRetentionHours` and
/// `config.logRetentionBytes`. Settings that a client made for those other topics, such as `cleanup.policy: compact`,
/// are lost when the broker restarts. Both values also delete the old checkpoints of CDC sources. With `Never`, the
/// volume fills. Unset acts as `ManagedTopics`, and also waits for scheduled backups. But unset acts as `Never` if the
/// volume was restored or adopted, or if the cluster lacks the annotation `rivven.io/new-defaults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeleteExpired {
    /// Those that a RivvenTopic manages.
    ManagedTopics,
    /// The others too.
    AllTopics,
    /// None.
    Never,
}

/// What happens to a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReclaimPolicy {
    /// It stays.
    #[default]
    Retain,
    /// It is deleted.
    Delete,
}

/// Configuration of the brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.minInsyncReplicas) || !has(self.defaultReplicationFactor) || self.minInsyncReplicas <= self.defaultReplicationFactor").message("config.minInsyncReplicas must not be greater than config.defaultReplicationFactor: no write could ever succeed")
)]
pub struct BrokerConfig {
    /// Number of partitions of a new topic, unless its RivvenTopic or the client that creates it asks for another.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 1000))]
    pub default_partitions: u32,
    /// Replication factor of a new topic, unless its RivvenTopic or the client that creates it asks for another.
    #[serde(default = "default_replication_factor")]
    #[schemars(range(min = 1, max = 99))]
    pub default_replication_factor: u32,
    /// Replicas that must be in sync for a write to be acknowledged, unless a RivvenTopic sets its own
    /// `config.minInsyncReplicas`.
    #[serde(default = "min_insync_replicas")]
    #[schemars(range(min = 1, max = 99))]
    pub min_insync_replicas: u32,
    /// How long records are kept, in hours, unless a RivvenTopic sets its own `config.retentionMs`. With the released
    /// broker (0.0.22), `storage.deleteExpired` says in which topics records are deleted.
    #[serde(default = "log_retention_hours")]
    #[schemars(range(min = 1, max = 876_000))]
    pub log_retention_hours: u32,
    /// How many bytes of a partition are kept, in topics without a RivvenTopic; -1 is no limit. A RivvenTopic does not
    /// inherit this: set its `config.retentionBytes`. The released broker (0.0.22) does not enforce retention itself:
    /// see `storage.deleteExpired`.
    #[serde(default = "log_retention_bytes")]
    #[schemars(range(min = -1, max = 9_007_199_254_740_991_i64))]
    pub log_retention_bytes: i64,
    /// Size of a segment file in bytes. Space is freed only when a whole segment has expired, so use at most 1/16 of
    /// the volume size. Unset keeps the size in force. A new cluster gets one that suits `storage.size`: 128 MiB for
    /// 10Gi, and at most 1 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 9_007_199_254_740_991_i64))]
    pub log_segment_bytes: Option<i64>,
    /// Largest request in bytes. The protocol's own limit is 10 MiB.
    #[serde(default = "max_request_bytes")]
    #[schemars(range(min = 1024, max = 10_485_760))]
    pub max_request_bytes: u32,
    /// Seconds after which an idle client connection is closed.
    #[serde(default = "idle_timeout_seconds")]
    #[schemars(range(min = 1, max = 86_400))]
    pub idle_timeout_seconds: u32,
    /// Maximum number of connections per client address.
    #[serde(default = "max_connections_per_ip")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_connections_per_ip: u32,
    /// Log filter of the brokers, as in `RUST_LOG`.
    #[serde(default = "log_level")]
    #[schemars(length(min = 1, max = 256))]
    pub log_level: String,
}

/// A window in which brokers may be restarted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// When the window opens, as a cron expression of five fields.
    #[schemars(length(min = 9, max = 128))]
    pub schedule: String,
    /// Time zone of the schedule, by its IANA name.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// How long the window stays open, in minutes.
    #[schemars(range(min = 5, max = 10_080))]
    pub duration_minutes: u32,
    /// Restart a single broker in this window to free disk space, if the broker has run for 20 hours. Only a released
    /// broker (0.0.22) without its sidecar `wal-trimmer` needs these restarts.
    #[serde(default, skip_serializing_if = "is_false")]
    pub free_disk: bool,
}

/// Who may reach the brokers. Not every network plugin enforces network policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicySpec {
    /// Restrict who may connect. The client port is open to `clientsFrom`. The cluster port is open to the brokers
    /// only. The HTTP API is open to the brokers, the operator, `monitoringFrom` and `ingressFrom`. If false, only your
    /// own policies restrict access.
    #[serde(default = "super::common::yes")]
    pub enabled: bool,
    /// Namespaces that may reach the client port, in addition to the cluster's own and `allowedNamespaces`; `*` allows
    /// all. If this field is unset, a cluster whose `externalAccess` is open admits all clients. If this field is set,
    /// external clients need a `NetworkPolicy` of your own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 256),
        inner(
            length(min = 1, max = 63),
            regex(pattern = r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$")
        )
    )]
    pub clients_from: Option<Vec<String>>,
    /// Namespaces, by name, from which Prometheus scrapes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(
            length(min = 1, max = 63),
            regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
        )
    )]
    pub monitoring_from: Vec<String>,
    /// Namespaces from which an Ingress controller may reach the HTTP API; `ingress` needs this. A
    /// controller on the host network matches no namespace: admit its nodes with your own
    /// `NetworkPolicy`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(
            length(min = 1, max = 63),
            regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
        )
    )]
    pub ingress_from: Vec<String>,
    /// Admit the tunnel of an Istio ambient mesh, on port 15008. Restrict the tunneled traffic with
    /// an Istio `AuthorizationPolicy`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub istio_ambient: bool,
}

/// Clients from outside the Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalAccessSpec {
    /// Type of each broker's Service. With `NodePort`, clients use the address of the broker's node, which changes when
    /// the broker moves.
    #[serde(rename = "type")]
    pub type_: ExternalAccessType,
    /// Confirms that access without authentication is intended: anyone who can reach the addresses can read and delete
    /// every record.
    #[serde(default, skip_serializing_if = "is_false")]
    pub without_login: bool,
    /// The only client addresses that the load balancers admit, as CIDR ranges such as
    /// `203.0.113.0/24`. Needs `type: LoadBalancer`. Default: all addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 49)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Annotations of the Services, for load balancer controllers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}

/// Kind of Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "Kubernetes' names")]
pub enum ExternalAccessType {
    LoadBalancer,
    NodePort,
}

/// Ingress for the HTTP API and the dashboard.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!self.host.matches('^[0-9]+([.][0-9]+){3}$')").message("ingress.host must be a name and not an address")
)]
pub struct IngressSpec {
    /// Host name. A leading `*.` is a wildcard.
    #[schemars(
        length(min = 1, max = 253),
        regex(
            pattern = r"^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"
        )
    )]
    pub host: String,
    /// Ingress class. Default: the default class of the Kubernetes cluster when the Ingress is
    /// created.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub class_name: Option<String>,
    /// Secret with the certificate for the Ingress controller. The operator does not check it.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub tls_secret_name: Option<String>,
    /// Annotations of the Ingress.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}

defaults! {
    replicas: u32 = 1_u32;
    version: String = "latest";
    image: String = "ghcr.io/hupe1980/rivven";
    grace: i64 = 60;
    size: String = "10Gi";
    at_percent: u32 = 80_u32;
    scale_in: ReclaimPolicy = ReclaimPolicy::Delete;
    default_partitions: u32 = 3_u32;
    default_replication_factor: u32 = 1_u32;
    min_insync_replicas: u32 = 1_u32;
    log_retention_hours: u32 = 168_u32;
    log_retention_bytes: i64 = -1_i64;
    max_request_bytes: u32 = 10_485_760_u32;
    idle_timeout_seconds: u32 = 120_u32;
    max_connections_per_ip: u32 = 100_u32;
    log_level: String = "info";
    time_zone: String = "UTC";
}

default_is_empty_object!(StorageSpec, BrokerConfig, NetworkPolicySpec);
