//! `RivvenRestore`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use rivven_fsm::Phase;
use serde::{Deserialize, Serialize};

use super::backup::{Destination, LocalClusterRef, TopicChoice};
use super::common::{Confirmation, is_false};
use super::metadata::InheritedMetadata;
use super::pod_template::PodTemplate;
use super::pods::{Scheduling, SecurityContextSpec};
use super::status_fields::status;

/// A one-time restore of saved records into a running RivvenCluster.
#[serde_with::skip_serializing_none]
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "rivven.io",
    version = "v1alpha1",
    kind = "RivvenRestore",
    doc = "A one-time restore of saved records into a running RivvenCluster.",
    namespaced,
    status = "RivvenRestoreStatus",
    shortname = "rvr",
    category = "rivven",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Dry Run", type_ = "boolean", json_path = ".spec.dryRun"),
    printcolumn(name = "Records", type_ = "integer", json_path = ".status.written"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Progress", type_ = "string", json_path = ".status.progress"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = "1"),
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name must have no dot: the names of pods are derived from it"),
    validation = Rule::new("self.metadata.name.size() <= 42").message("metadata.name must have at most 42 characters: the names of pods are derived from it")
)]
#[serde(rename_all = "camelCase")]
pub struct RivvenRestoreSpec {
    /// The cluster that gets the records, in the same namespace.
    pub cluster_ref: LocalClusterRef,
    /// Where the records are: the `destination` of their RivvenBackup.
    pub source: Destination,
    /// The name of a restore point, or a time, which selects the newest restore point at that time. Default: the newest
    /// saved records, unless the archive has an unconfirmed loss.
    #[schemars(length(min = 1, max = 64), regex(pattern = "^[0-9][0-9A-Za-z:.+-]*$"))]
    pub point: Option<String>,
    /// Restore the records up to this time, such as `2026-12-18T09:41:07Z`. Cannot be combined with `point`.
    #[schemars(length(min = 1, max = 64))]
    pub until: Option<String>,
    /// Which topics are restored, by their saved names. Default: all.
    #[serde(default)]
    pub topics: TopicChoice,
    /// Maps saved topic names to new names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 100))]
    pub rename: BTreeMap<String, String>,
    /// Only report what would be written. Set it to false afterwards to restore.
    #[serde(default, skip_serializing_if = "is_false")]
    pub dry_run: bool,
    /// Service account of the pods, for cloud workload identity. The Kubernetes token is not mounted. Cloud identity
    /// tokens are mounted if a webhook injects them.
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// CPU and memory of the pods. Default: requests of 100m and 64Mi, and a limit of 128Mi.
    pub resources: Option<ResourceRequirements>,
    /// User and group of the pods.
    #[serde(default)]
    pub security_context: SecurityContextSpec,
    /// Labels and annotations of the Job and its pods.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
    /// Additions to the pods, such as sidecars and volumes: see docs/run/platforms.md. Needs
    /// `allowed.podTemplate` in the operator's chart.
    pub pod_template: Option<PodTemplate>,
    /// Where the pods run.
    #[serde(flatten)]
    pub scheduling: Scheduling,
}

status! {
    /// The observed state of a restore.
    pub struct RivvenRestoreStatus {
        /// The lifecycle phase of the restore.
        pub phase: Option<Phase>,
        /// Progress of the running restore, such as `42%`.
        pub progress: Option<String>,
        /// When the restore or dry run finished.
        pub finished: Option<Time>,
        /// Records that were written. In a dry run, records that would be written.
        pub written: Option<u64>,
        /// Records that an earlier attempt had already written.
        pub there: Option<u64>,
        /// Records that were written without their headers, because the broker's protocol cannot carry headers.
        pub headers_lost: Option<u64>,
        /// Losses and risks that wait for `kubectl rivven confirm`.
        pub confirmations: Vec<Confirmation>,
        /// A copy of the annotations that the operator needs, in case the object is replaced.
        pub remembered: BTreeMap<String, String>,
    }
}
