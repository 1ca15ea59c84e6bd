//! `RivvenCluster`: the status. Everything in it was observed.

use std::collections::BTreeMap;

use kube::KubeSchema;
use rivven_fsm::Phase;
use serde::{Deserialize, Serialize};

use super::common::{BlockedBy, Confirmation};
use super::status_fields::status;

status! {
    /// The observed state of a cluster.
    pub struct RivvenClusterStatus {
        /// The lifecycle phase of the cluster.
        pub phase: Option<Phase>,
        /// The host and port at which clients inside Kubernetes reach the brokers.
        pub address: Option<String>,
        /// The generation of the spec, while that spec is refused. If a status reports a refusal without this
        /// field, no part of the spec applies until the next edit.
        pub refused_generation: Option<i64>,
        /// Brokers whose pods exist.
        pub replicas: Option<u32>,
        /// Brokers that are ready and report that they are healthy.
        pub ready_replicas: Option<u32>,
        /// Number of brokers that are members of the cluster, if all members accept clients. Otherwise 0. Sidecars, and
        /// brokers that have yet to join, do not affect this number.
        pub serving_members: Option<u32>,
        /// Ready and desired brokers, such as `2/3`.
        pub ready: Option<String>,
        /// Label selector of the brokers' pods, for autoscalers.
        pub selector: Option<String>,
        /// Version that the brokers report. Lists several versions while the brokers differ.
        pub version: Option<String>,
        /// Capacity of a broker's volume. If the volumes differ, the smallest capacity.
        pub storage: Option<String>,
        /// Each broker.
        #[x_kube(merge_strategy = ListMerge::Map(vec!["ordinal".into()]))]
        pub brokers: Vec<BrokerStatus>,
        /// Losses and risks that wait for `kubectl rivven confirm`.
        pub confirmations: Option<Vec<Confirmation>>,
        /// The next steps, in order.
        pub plan: Vec<PlannedStep>,
        /// A copy of the annotations that the operator needs, in case the object is replaced.
        pub remembered: BTreeMap<String, String>,
    }
}

impl RivvenClusterStatus {
    /// Returns how many brokers the other kinds may use.
    pub(crate) fn usable_brokers(&self) -> u32 {
        let members = self.serving_members.filter(|it| *it > 0);
        members.or(self.ready_replicas).unwrap_or(0)
    }
}

/// A planned step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedStep {
    /// Name of the step.
    pub step: String,
    /// The broker, claim or object concerned.
    pub on: String,
}

/// The observed state of a broker.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// Ordinal in the StatefulSet.
    pub ordinal: u32,
    /// Name of the pod.
    pub name: String,
    /// Node id that the broker reports.
    pub node_id: Option<String>,
    /// Version that the broker reports.
    pub version: Option<String>,
    /// Revision of the pod.
    pub revision: Option<String>,
    /// Whether the pod is ready and the broker reports that it is healthy.
    pub ready: bool,
    /// Whether this broker is the controller's leader.
    #[serde(default)]
    pub leader: bool,
    /// How often the container was restarted.
    #[serde(default)]
    pub restarts: u32,
    /// Machine-readable reason why the broker is failing or waiting.
    pub reason: Option<String>,
    /// Human-readable explanation of the reason.
    pub message: Option<String>,
    /// What blocks the next step for this broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_by: Vec<BlockedBy>,
    /// External address of the broker, as `host:port` of its load balancer or node. Configure
    /// clients with it: brokers advertise only internal addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<String>,
    /// The broker's volume.
    pub volume: Option<VolumeStatus>,
}

/// The observed state of a volume.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeStatus {
    /// Name of the claim.
    pub claim: String,
    /// Whether the claim is bound.
    pub bound: bool,
    /// Capacity of the volume.
    pub capacity: Option<String>,
    /// Disk usage in steps of 5%, such as `85%`. Needs the broker's proxy, or `volumeFigures` in the operator's chart.
    pub used: Option<String>,
}
