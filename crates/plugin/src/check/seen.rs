//! What the checks know about a cluster.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::cluster::Capabilities;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec};
use rivven_operator::broker::{capabilities, capabilities_of};
use serde_json::Value;

use super::workers::Workers;
use crate::brokers;

pub(super) struct Seen {
    pub cluster: RivvenCluster,
    /// The last spec that the operator accepted. It may have refused a newer one.
    pub accepted: Option<RivvenClusterSpec>,
    pub pods: Vec<Pod>,
    /// Whether the brokers' `NetworkPolicy` exists.
    pub fenced: bool,
    pub backups: Vec<Value>,
    pub workers: Workers,
    /// The brokers' zones. `None` if the user may not read them.
    pub zones: Option<BTreeSet<String>>,
    /// The volumes that are deleted with their claims. `None` if that is unknown.
    pub not_retained: Option<Vec<String>>,
}

impl Seen {
    pub fn spec(&self) -> &RivvenClusterSpec {
        self.accepted.as_ref().unwrap_or(&self.cluster.spec)
    }

    /// Whether the cluster asks for another spec than the one in force.
    pub fn has_newer_spec(&self) -> bool {
        let mut requested = self.cluster.spec.clone();
        // The operator replaces the default image, which is not published.
        let defaults = serde_json::from_str::<RivvenClusterSpec>("{}");
        if defaults.is_ok_and(|defaults| defaults.image == requested.image) {
            requested.image.clone_from(&self.spec().image);
        }
        requested != *self.spec()
    }

    pub fn capabilities(&self) -> Capabilities {
        let spec = self.spec();
        let build = self.cluster.annotations().get(capabilities::ANNOTATION);
        capabilities_of(spec.release(), spec.replicas, build.map(String::as_str))
            .unwrap_or_else(|_| capabilities(spec.release()))
    }

    pub fn nodes(&self) -> Vec<&String> {
        self.pods.iter().filter_map(brokers::node).collect()
    }

    /// Whether a condition is true, and its message.
    pub fn condition(&self, kind: &str) -> Option<(bool, &str)> {
        let conditions = &self.cluster.status.as_ref()?.conditions;
        let found = conditions
            .iter()
            .find(|condition| condition.type_ == kind)?;
        Some((found.status == "True", &found.message))
    }
}
