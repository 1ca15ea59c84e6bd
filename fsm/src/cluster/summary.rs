//! Decides from a cluster's status and annotations whether its topics, connects, backups and restores run.
//!
//! The cluster publishes that as [`Permissions`]. Phase and reason count only in a status of an earlier release,
//! so that nothing changes between an upgrade and the next reconcile of the cluster.

use super::facts::rebuild::Stage;
use super::permissions::Permissions;
use crate::phase::Phase;
use crate::reason::Reason;

/// The status and annotations of a cluster. The default is a cluster that has neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Summary {
    /// `None`: the status does not have them.
    pub permissions: Option<Permissions>,
    pub phase: Option<Phase>,
    pub reason: Option<Reason>,
    /// Every broker is ready.
    pub all_ready: bool,
    /// The broker has started without its canary topic, and no user has confirmed the data loss.
    pub lost_canary: bool,
    pub rebuild: Stage,
    /// A rebuild may have lost records, and no user has acknowledged that.
    pub lost_in_rebuild: bool,
    /// The proxy refuses records, so freeing space cannot make the broker lose any.
    pub proxy_refuses_records: bool,
    /// Every member takes clients, even if its pod is not ready.
    pub members_serve: bool,
}

/// While the members serve, these are about a sidecar or about a broker that has yet to join. Any other
/// reason may stand for an outage, during which retention must not delete.
const ABOUT_ONE_POD: &[Reason] = &[
    Reason::ScalingOut,
    Reason::BrokersStarting,
    Reason::BrokerRestarting,
    Reason::BrokerNotReady,
    Reason::BrokerNotBack,
    Reason::BrokerNotStopped,
    Reason::PodRefused,
    Reason::PodCannotStart,
    Reason::PodFailed,
    Reason::ImagePullFailed,
    Reason::ContainerConfigError,
    Reason::CrashLoop,
    Reason::BrokerExited,
    Reason::OutOfMemory,
    Reason::Unschedulable,
    Reason::VolumeNotBound,
    Reason::StaleVolume,
    Reason::RolloutHalted,
];

impl Summary {
    /// Whether topics and connects may use the cluster.
    pub fn serves(&self) -> bool {
        self.permissions
            .map_or_else(|| self.served_before_upgrade(), Permissions::allows_changes)
    }

    /// The cluster was Ready, or its members took clients while it only waited for a pod, a restart, a resize, a
    /// volume expansion or free space.
    fn served_before_upgrade(&self) -> bool {
        // The restart of a broker that is down can be blocked too.
        let waits_for =
            |reasons: &[Reason]| (self.all_ready || self.members_serve) && self.has_reason(reasons);
        match self.phase {
            Some(Phase::Ready) => true,
            Some(Phase::Upgrading | Phase::Scaling | Phase::Degraded)
                if self.members_serve && self.has_reason(ABOUT_ONE_POD) =>
            {
                true
            }
            Some(Phase::Upgrading) => waits_for(&[
                Reason::OutsideMaintenanceWindow,
                Reason::EvictionHeld,
                Reason::Applying,
                Reason::RevisionUnknown,
                Reason::ResizingPod,
                Reason::ResizeDeferred,
            ]),
            Some(Phase::Scaling) => waits_for(&[
                Reason::VolumesGrowing,
                Reason::ReplacingStatefulSet,
                Reason::WaitingForDeletion,
                Reason::OutsideMaintenanceWindow,
                Reason::Applying,
                Reason::RevisionUnknown,
            ]),
            Some(Phase::Degraded) => {
                waits_for(&[
                    Reason::VolumeCannotExpand,
                    Reason::QuotaExceeded,
                    Reason::VolumeResizeFailed,
                ]) || (self.proxy_refuses_records && waits_for(&[Reason::WritesRefused]))
            }
            _ => false,
        }
    }

    /// Whether backups run although the cluster does not serve. The records of a broker that refuses
    /// writes can still be saved.
    pub fn needs_backups(&self) -> bool {
        match self.permissions {
            Some(it) => it.is_serving && !it.allows_changes(),
            None => self.are_records_gone() || self.has_reason(&[Reason::WritesRefused]),
        }
    }

    /// Whether restores run although the cluster does not serve.
    pub fn needs_restores(&self) -> bool {
        match self.permissions {
            Some(it) => it.is_serving && it.is_safe_to_change && it.are_records_gone,
            None => self.has_reason(&[Reason::RecordsGone]),
        }
    }

    /// True from the loss of the volume until a user has acknowledged the rebuild.
    pub const fn has_open_loss(&self) -> bool {
        self.rebuild.lacks_volume() || self.lost_in_rebuild
    }

    /// Whether old restore points may be deleted. Until a user has confirmed a data loss, they may hold
    /// the only copy of the records.
    pub fn allows_pruning(&self) -> bool {
        !(self.lost_canary || self.has_open_loss() || self.are_records_gone())
    }

    /// No backup runs while the cluster is stopped or rebuilt.
    pub fn suspends_backups(&self) -> bool {
        self.is_stopped() || self.rebuild.suspends_backups()
    }

    /// Whether the brokers are stopped on request.
    pub fn is_stopped(&self) -> bool {
        match self.permissions {
            Some(it) => it.is_stopped,
            None => self.has_reason(&[Reason::Stopped]),
        }
    }

    fn are_records_gone(&self) -> bool {
        match self.permissions {
            Some(it) => it.are_records_gone,
            None => self.has_reason(&[Reason::RecordsGone, Reason::MembershipLost]),
        }
    }

    fn has_reason(&self, reasons: &[Reason]) -> bool {
        self.reason.is_some_and(|reason| reasons.contains(&reason))
    }
}
