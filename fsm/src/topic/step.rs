//! What the operator may do to a topic, one write at a time.

use std::collections::BTreeMap;

use super::observation::NextOwner;
use crate::reconcile::{ReconcileStep, StepPolicy};
use crate::status::Reason;

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum Step {
    /// Marks the topic as this object's and adds the finalizer. It runs after the topic was seen to be
    /// absent and before it is created, so that a deletion of the object cannot miss the topic.
    Claim { cluster_uid: String },
    /// Creates the topic. If the broker reports that the topic exists, another client created it, and the
    /// ownership mark is removed.
    Create {
        partitions: u32,
        /// The replicas of each partition by ordinal, the leader first. Empty where brokers do not
        /// replicate.
        assignments: Vec<Vec<u32>>,
        /// This object has not had the topic before, so any records in it belong to an earlier topic.
        is_first_creation: bool,
    },
    /// Deletes the records of an earlier topic. The broker keeps a deleted topic's records for the next
    /// topic with that name, and shows them again after a restart.
    Empty {
        /// Partitions, each with the offset before which records are deleted.
        offsets: Vec<(u32, u64)>,
    },
    /// Keeps the records of an earlier topic that nobody has deleted, as those of an adopted topic.
    AdoptRecords,
    /// Records the last limits of the topic on the cluster, which no longer allows the namespace.
    KeepLimits,
    /// Adds partitions up to this number.
    Grow { partitions: u32 },
    /// Changes these keys of the topic's configuration.
    Configure { entries: BTreeMap<String, String> },
    /// Deletes the records and then the topic, because a released broker keeps the files of a deleted topic.
    DeleteTopic,
    /// Marks the topic as another object's, before this object is deleted.
    HandOver { to: NextOwner },
    /// Also reports in an Event what became of the topic.
    RemoveFinalizer { reason: Reason },
}

impl Step {
    /// Whether the step lets Kubernetes delete the object, unless it has other finalizers.
    pub const fn releases(&self) -> bool {
        matches!(self, Self::RemoveFinalizer { .. })
    }

    /// Whether the next phase change reports the step, so that it needs no Event. There may be thousands
    /// of topics, and each Event is a write.
    pub(crate) const fn is_told_by_the_phase(&self) -> bool {
        matches!(
            self,
            Self::Claim { .. } | Self::Create { .. } | Self::Grow { .. } | Self::Configure { .. }
        )
    }

    /// Whether the step is a request to a broker. The other steps write to Kubernetes.
    pub const fn asks_broker(&self) -> bool {
        matches!(
            self,
            Self::Create { .. }
                | Self::Empty { .. }
                | Self::Grow { .. }
                | Self::Configure { .. }
                | Self::DeleteTopic
        )
    }
}

impl ReconcileStep for Step {
    fn policy(&self) -> StepPolicy {
        StepPolicy {
            failure: if self.asks_broker() {
                Reason::BrokerRefused
            } else {
                Reason::StepFailed
            },
            needs_live_read: match self {
                Self::Claim { .. }
                | Self::Create { .. }
                | Self::Grow { .. }
                | Self::KeepLimits
                | Self::HandOver { .. }
                | Self::RemoveFinalizer { .. } => false,
                Self::Empty { .. }
                | Self::AdoptRecords
                | Self::Configure { .. }
                | Self::DeleteTopic => true,
            },
            detects_stale_object: matches!(
                self,
                Self::Claim { .. } | Self::HandOver { .. } | Self::RemoveFinalizer { .. }
            ),
            // It is decided only until the status reports the removal of the namespace.
            precedes_status: *self == Self::KeepLimits,
            removes_finalizer: self.releases(),
            reports_success: !self.is_told_by_the_phase(),
            ..StepPolicy::named(self)
        }
    }
}
