//! `RivvenConnect`.

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, LocalObjectReference, ResourceRequirements, Toleration,
    TopologySpreadConstraint,
};
use kube::{CustomResource, KubeSchema};
use rivven_fsm::Phase;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::common::{
    ClusterRef, Confirmation, PullPolicy, default_is_empty_object, defaults, is_false,
};
use super::connectors::{SinkConnector, SourceConnector};
use super::metadata::InheritedMetadata;
use super::pod_template::PodTemplate;
use super::pods::SecurityContextSpec;
use super::security::TlsSpec;
use super::status_fields::status;

/// Connectors between a RivvenCluster and other systems, and the workers that run them.
#[serde_with::skip_serializing_none]
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "rivven.io",
    version = "v1alpha1",
    kind = "RivvenConnect",
    doc = "Connectors between a RivvenCluster and other systems, and the workers that run them.",
    namespaced,
    status = "RivvenConnectStatus",
    shortname = "rvcon",
    category = "rivven",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Workers", type_ = "string", json_path = ".status.ready"),
    printcolumn(name = "Connectors", type_ = "string", json_path = ".status.running"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Rate", type_ = "integer", json_path = ".status.recordsPerSecond"),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lag"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = "1"),
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name must have no dot: Service names cannot contain one"),
    validation = Rule::new("self.metadata.name.size() <= 42").message("metadata.name must have at most 42 characters: the names of pods and services are derived from it")
)]
#[serde(rename_all = "camelCase")]
pub struct RivvenConnectSpec {
    /// The cluster to connect to. A change waits until the sinks have delivered the records of the previous cluster.
    pub cluster_ref: ClusterRef,
    /// Number of workers, up to the number of connectors. 0 stops all workers, even if the spec is refused.
    #[serde(default = "replicas")]
    #[schemars(range(min = 0, max = 99))]
    pub replicas: u32,
    /// Version of Rivven Connect: the tag of the image.
    #[serde(default = "version")]
    #[schemars(
        length(min = 1, max = 128),
        regex(pattern = "^[A-Za-z0-9_][A-Za-z0-9._-]*$")
    )]
    pub version: String,
    /// The worker image. A tag or a digest in this field overrides `version`. The value `bundled` runs `rivven-worker`
    /// from the operator's own image. For a new RivvenConnect, the default means `bundled`, unless a connector exists
    /// only in the released worker: see docs/reference/worker.md#the-default-image. An image named `rivven-worker`, in
    /// any registry, is configured like the bundled worker.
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
    /// Connectors that write into topics.
    #[serde(default)]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub sources: Vec<SourceConnector>,
    /// Connectors that read from topics.
    #[serde(default)]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub sinks: Vec<SinkConnector>,
    /// Settings of the workers.
    #[serde(default)]
    pub settings: ConnectSettings,
    /// TLS to the brokers. `rivven-worker` follows the cluster's TLS settings, so it needs this section only if the
    /// brokers require client certificates. With `enabled`, the worker never uses plaintext. The client certificate is
    /// in `certSecretName`, or is issued by `issuerRef`; `clientCaSecretName` is refused. The released worker (0.0.22)
    /// cannot use TLS: use `rivven-worker`.
    #[serde(default)]
    pub tls: TlsSpec,
    /// CPU and memory of each worker.
    pub resources: Option<ResourceRequirements>,
    /// Labels and annotations of every object that the operator creates for the RivvenConnect. Pods
    /// have them too, so a change restarts the workers.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
    /// Additions to the pods, such as sidecars and volumes: see docs/run/platforms.md. Needs
    /// `allowed.podTemplate` in the operator's chart.
    pub pod_template: Option<PodTemplate>,
    /// Where workers run.
    pub affinity: Option<Affinity>,
    /// How workers are spread over zones and hosts. A constraint without `labelSelector` selects the workers of this
    /// RivvenConnect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    /// Taints that workers tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// Labels of the nodes that workers run on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,
    /// Priority class of the workers' pods.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub priority_class_name: Option<String>,
    /// Annotations of the workers' pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub pod_annotations: BTreeMap<String, String>,
    /// Additional labels of the workers' pods. An injected sidecar keeps the Job of a finite source from completing. To
    /// disable Istio's sidecar, set `sidecar.istio.io/inject: "false"`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub pod_labels: BTreeMap<String, String>,
    /// Service account of the workers. The Kubernetes token is not mounted. Cloud identity tokens are mounted if a
    /// webhook injects them.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub service_account_name: Option<String>,
    /// Environment variables in addition to the operator's own, such as `HTTPS_PROXY`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<EnvVar>,
    /// User and group of the workers.
    #[serde(default)]
    pub security_context: SecurityContextSpec,
    /// Stop reconciling; only the status is updated.
    #[serde(default, skip_serializing_if = "is_false")]
    pub paused: bool,
    /// Restricts who may reach the workers. The operator keeps its access, and the namespaces in `monitoringFrom` may
    /// reach the metrics. If unset, every pod can read the workers' health report, which contains table names and host
    /// names.
    pub network_policy: Option<WorkerNetworkPolicy>,
}

/// The `image` that stands for the worker in the operator's own image.
pub(crate) const BUNDLED: &str = "bundled";

/// Returns the operator's image, if [`RivvenConnectSpec::set_bundled_image`] has put it into `image`.
pub(crate) fn bundled_image(image: &str) -> Option<&str> {
    image.strip_prefix(BUNDLED)?.strip_prefix('=')
}

impl RivvenConnectSpec {
    pub(crate) fn enabled_sources(&self) -> impl Iterator<Item = &SourceConnector> {
        self.sources.iter().filter(|it| it.enabled)
    }

    pub(crate) fn enabled_sinks(&self) -> impl Iterator<Item = &SinkConnector> {
        self.sinks.iter().filter(|it| it.enabled)
    }

    /// Resolves [`BUNDLED`] to `bundled=IMAGE`. The schema refuses `=`, so no user can name an image
    /// in this way.
    pub(crate) fn set_bundled_image(&mut self, image: &str) {
        self.image = format!("{BUNDLED}={image}");
    }
}

/// Who may reach the workers. Not every network plugin enforces network policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkerNetworkPolicy {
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
    /// Namespaces, by name, that may reach webhook sources, such as your Ingress controller's namespace. Default: no
    /// restriction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(
            length(min = 1, max = 63),
            regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
        )
    )]
    pub webhook_from: Vec<String>,
}

/// Settings of the workers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectSettings {
    /// Topics that connectors need.
    #[serde(default)]
    pub topic: ConnectTopicSettings,
    /// Retries of a connector.
    #[serde(default)]
    pub retry: RetrySettings,
    /// The workers' health endpoint.
    #[serde(default)]
    pub health: HealthSettings,
    /// Prometheus metrics of the workers.
    #[serde(default)]
    pub metrics: WorkerMetrics,
}

/// Topics that connectors need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectTopicSettings {
    /// Create missing topics.
    #[serde(default = "super::common::yes")]
    pub auto_create: bool,
    /// Partitions of a topic that is created.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 1000))]
    pub default_partitions: u32,
    /// Replicas of each partition of a topic that is created.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 99))]
    pub default_replication_factor: u32,
}

/// Retries of a connector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.initialBackoffMs) || !has(self.maxBackoffMs) || self.initialBackoffMs <= self.maxBackoffMs").message("retry.initialBackoffMs must not be greater than retry.maxBackoffMs")
)]
pub struct RetrySettings {
    /// Maximum number of retries of a failed call.
    #[serde(default = "max_retries")]
    #[schemars(range(min = 0, max = 1000))]
    pub max_retries: u32,
    /// Milliseconds before the first retry.
    #[serde(default = "initial_backoff_ms")]
    #[schemars(range(min = 1, max = 3_600_000))]
    pub initial_backoff_ms: u32,
    /// Maximum milliseconds between retries.
    #[serde(default = "max_backoff_ms")]
    #[schemars(range(min = 1, max = 3_600_000))]
    pub max_backoff_ms: u32,
}

/// The workers' health endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthSettings {
    /// Serve the health endpoint.
    #[serde(default = "super::common::yes")]
    pub enabled: bool,
    /// Port of the health endpoint.
    #[serde(default = "health_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
}

/// Prometheus metrics of the workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkerMetrics {
    /// Serve the metrics.
    #[serde(default = "super::common::yes")]
    pub enabled: bool,
    /// Port of the metrics.
    #[serde(default = "metrics_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// Create a `ServiceMonitor`, if its CRD is installed.
    #[serde(default, skip_serializing_if = "is_false")]
    pub service_monitor: bool,
    /// Labels of the `ServiceMonitor`, by which Prometheus selects it. For kube-prometheus-stack, set the label
    /// `release` to the name of the stack's Helm release.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub service_monitor_labels: BTreeMap<String, String>,
    /// Scrape interval of the `ServiceMonitor`. Default: Prometheus' global interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 16), regex(pattern = "^[1-9][0-9]*(ms|s|m|h)$"))]
    pub scrape_interval: Option<String>,
}

defaults! {
    one: u32 = 1_u32;
    replicas: u32 = 1_u32;
    version: String = "latest";
    image: String = "ghcr.io/hupe1980/rivven-connect";
    max_retries: u32 = 10_u32;
    initial_backoff_ms: u32 = 100_u32;
    max_backoff_ms: u32 = 30_000_u32;
    health_port: u16 = 8080_u16;
    metrics_port: u16 = 9091_u16;
}

default_is_empty_object!(
    ConnectTopicSettings,
    RetrySettings,
    HealthSettings,
    WorkerMetrics
);

status! {
    /// The observed state of a RivvenConnect.
    pub struct RivvenConnectStatus {
        /// The lifecycle phase of the RivvenConnect.
        pub phase: Option<Phase>,
        /// Workers whose pods exist.
        pub replicas: Option<u32>,
        /// Ready and desired workers, such as `2/3`.
        pub ready: Option<String>,
        /// Running and enabled connectors, such as `4/5`. Completed connectors are not counted.
        pub running: Option<String>,
        /// Records per second that the sinks deliver or, if there are no sinks, that the sources publish.
        pub records_per_second: Option<u64>,
        /// Records that the sinks have yet to read, as far as that is known.
        pub lag: Option<u64>,
        /// Label selector of the workers' pods, for autoscalers.
        pub selector: Option<String>,
        /// Each connector.
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into(), "type".into()]))]
        pub connectors: Vec<ConnectorStatus>,
        /// Losses and risks that wait for `kubectl rivven confirm`.
        pub confirmations: Option<Vec<Confirmation>>,
        /// A copy of the annotations that the operator needs, in case the object is replaced.
        pub remembered: BTreeMap<String, String>,
    }
}

/// The observed state of a connector.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectorStatus {
    /// Name of the connector.
    pub name: String,
    /// Source or sink.
    #[serde(rename = "type")]
    pub type_: ConnectorType,
    /// The connector's state: `Running`, `Completed`, `Failing`, `Waiting`, `Stopped`, `Refused` or `Unknown`.
    pub state: Option<String>,
    /// Machine-readable reason why the connector's settings are refused, or `ChangesMissing` if a CDC source has
    /// stopped.
    pub reason: Option<String>,
    /// Why the connector is refused or not running. For a running connector: its warnings, and the result of the
    /// scheduled comparison of its tables with their topics.
    pub message: Option<String>,
    /// Pod that runs the connector.
    pub worker: Option<String>,
    /// Errors since the connector's worker started.
    pub errors: Option<u64>,
    /// The last error.
    pub last_error: Option<String>,
    /// How often the connector or its worker was restarted.
    pub restarts: Option<u32>,
    /// Records that a sink has yet to read.
    pub lag: Option<u64>,
    /// Records per second between the last two checks, rounded up. Only `rivven-worker` reports it.
    pub records_per_second: Option<u64>,
    /// Records that a sink has sent to its `deadLetterTopic` since its worker started, if any.
    pub dead_letters: Option<u64>,
    /// The PostgreSQL replication slot of a source.
    pub replication_slot: Option<String>,
    /// Bytes of WAL that the slot retains beyond the source's replay window: see
    /// docs/pipelines/postgres.md#the-replay-window. Rounded down to a power of two, and 0 below 16 MiB. The worker's
    /// metrics have the exact value.
    pub retained_wal_bytes: Option<u64>,
    /// The address of a webhook source inside Kubernetes, as `host:port`.
    pub address: Option<String>,
    /// Progress of the table copy (snapshot) that a CDC source is running.
    pub copy: Option<CopyProgress>,
    /// Up to 20 tables that differ from their topic, and that are copied again only if you request it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale_tables: Vec<StaleTable>,
}

/// The progress of a CDC source's copy.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopyProgress {
    /// The table.
    pub table: String,
    /// Rows of the table that have been copied.
    pub rows: u64,
    /// The database's estimate of the table's row count.
    pub estimated_rows: Option<u64>,
    /// Tables that are not copied yet, including this one.
    pub tables_left: u64,
    /// Why the copy is waiting.
    pub waiting_for: Option<String>,
}

/// A table that differs from its topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct StaleTable {
    /// The table.
    pub table: String,
    /// What changed the table's rows without writing those changes to the database's log.
    pub cause: String,
}

/// Source or sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the name says it")]
pub enum ConnectorType {
    Source,
    Sink,
}
