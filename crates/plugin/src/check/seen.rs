//! What the checks know about a cluster.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::cluster::Capabilities;
use rivven_fsm::status::ConditionType;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec};
use rivven_operator::broker::{capabilities, capabilities_of};
use rivven_operator::k8s::status::CommonStatus;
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
        let (mut requested, accepted) = (self.cluster.spec.clone(), self.spec());
        // The operator resolves these defaults, and records what it has chosen.
        if let Ok(defaults) = serde_json::from_str::<RivvenClusterSpec>("{}") {
            if requested.image == defaults.image {
                requested.image.clone_from(&accepted.image);
            }
            if requested.version == defaults.version {
                requested.version.clone_from(&accepted.version);
            }
        }
        let config = &mut requested.config;
        config.log_segment_bytes = config
            .log_segment_bytes
            .or(accepted.config.log_segment_bytes);
        let has_rules_by_default = self.cluster.has_new_defaults() && accepted.auth.has_rules();
        requested.auth = requested.auth.with_defaults(has_rules_by_default);
        self.accepted.is_some() && requested != *accepted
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
    pub fn condition(&self, kind: ConditionType) -> Option<(bool, &str)> {
        let found = self.cluster.condition(kind)?;
        Some((found.status == "True", &found.message))
    }
}
