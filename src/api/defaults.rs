//! The defaults that depend on when a cluster was created.
//!
//! The CRD cannot have them, because its defaults appear in every stored object at once. They would delete the
//! records of a cluster that has run for months, and lock out its clients.

use kube::ResourceExt;
use rivven_fsm::retention::{KeptTopics, LARGEST_SEGMENT, Scope};

use super::cluster::{BrokerConfig, DeleteExpired, RivvenCluster, RivvenClusterSpec};
use super::security::{AuthMechanism, AuthSpec};
use crate::annotations::{self, Annotation, Annotations, Json};

pub(crate) const KEPT_TOPICS: Annotation<Json<KeptTopics>> = annotations::KEPT_TOPICS.holding();

impl RivvenCluster {
    /// Returns true if a release after 0.1.6 has created the cluster.
    pub fn has_new_defaults(&self) -> bool {
        self.annotations().load(annotations::NEW_DEFAULTS)
    }

    /// Returns the requested `auth` with the defaults of `mechanism` and `rbac.enabled`.
    pub fn auth(&self) -> AuthSpec {
        self.spec.auth.with_defaults(self.has_new_defaults())
    }

    /// Returns the topics whose expired records are deleted under `spec`, which is the requested or the accepted one.
    pub fn retention_scope(&self, spec: &RivvenClusterSpec) -> Option<Scope> {
        match spec.storage.delete_expired {
            Some(DeleteExpired::AllTopics) => Some(Scope::All),
            Some(DeleteExpired::ManagedTopics) => Some(Scope::Managed),
            Some(DeleteExpired::Never) => None,
            // A default must not start to delete records that were there before it applied.
            None => {
                (self.has_new_defaults() && !self.has_earlier_records()).then_some(Scope::Managed)
            }
        }
    }

    /// Returns the limits of the topics that were kept when their `RivvenTopic` was deleted.
    pub fn kept_topics(&self) -> KeptTopics {
        self.annotations().load(KEPT_TOPICS).unwrap_or_default()
    }

    pub(crate) fn has_earlier_records(&self) -> bool {
        self.annotations().load(annotations::EARLIER_RECORDS)
    }
}

impl AuthSpec {
    /// Returns these settings with a mechanism for logins, and with `rbac.enabled` true or unset. An explicit false is
    /// left out, as in the accepted specs that earlier releases have recorded.
    #[must_use]
    pub fn with_defaults(&self, has_rules_by_default: bool) -> Self {
        let mut auth = self.clone();
        let has_rules = self
            .rbac
            .enabled
            .unwrap_or(has_rules_by_default && self.enabled);
        auth.mechanism = self
            .mechanism
            .or(self.enabled.then_some(AuthMechanism::Scram));
        auth.rbac.enabled = has_rules.then_some(true);
        auth
    }
}

impl BrokerConfig {
    /// Returns the segment size of an accepted spec, which always has one.
    pub(crate) fn segment_bytes(&self) -> u64 {
        let bytes = self.log_segment_bytes.and_then(|it| it.try_into().ok());
        bytes.unwrap_or(LARGEST_SEGMENT)
    }
}
