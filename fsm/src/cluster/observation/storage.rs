//! What is known of the volumes besides their [`Claim`]s.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use rivven_contract::disk::{Contents, Limited};
use rivven_contract::foreign::NO_SPACE;

use crate::facts::{Claim, Figures};

/// The disks, and the changes of their claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Storage {
    /// The brokers whose volume claim shows no activity of a volume resizer.
    pub without_resizer: BTreeSet<u32>,
    /// `None`: the broker's pod has no proxy that guards its disk. Without a pod, the template counts.
    pub disk: Option<GuardedDisk>,
    pub provisioning: Provisioning,
    /// The unfinished expansions, by the ordinal of their broker.
    pub expansions: BTreeMap<u32, ResizeReport>,
    /// How often the usage of the volumes is read.
    pub poll_interval: Option<Duration>,
    /// The names of the claims that lack the inherited metadata.
    pub unlabelled_claims: Vec<String>,
    pub check: VolumeCheck,
}

/// The check of a single broker's volume, which runs before each start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeCheck {
    /// What it has repaired.
    pub repaired: Option<String>,
    /// What it could not repair, until a person confirms it.
    pub damaged: Option<String>,
    /// The id that confirms this damage.
    pub damage_id: Option<String>,
    /// Why the volume was not checked.
    pub unchecked: Option<String>,
    /// The uid of the broker's pod, while its volume check has not succeeded.
    pub awaiting_pod: Option<String>,
}

/// The disk of a single broker whose proxy keeps a reserve of free space, and forwards no record after an
/// I/O error. No record can follow a torn one there, so the disk may gain space while the broker runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardedDisk {
    /// The proxy refuses records until the reserve is free again.
    pub is_full: bool,
    /// The broker's first I/O error. The proxy refuses records for the rest of its pod's life.
    pub io_error: Option<String>,
    /// The usage that the proxy measured together with `is_full`.
    pub figures: Option<Figures>,
    /// The operator made its last request for a size without stopping the broker.
    pub is_asked_online: bool,
    pub stall: Option<Stall>,
    /// The volume is a part of a larger file system, so a larger claim adds no space.
    pub is_shared: bool,
    /// Empty if the proxy is too old to report it.
    pub contents: Contents,
    /// The topics whose compaction is withheld or near a limit.
    pub compaction_limits: Vec<Limited>,
}

/// An expansion whose claim reports an error, or a file system that has yet to grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stall {
    /// The resizer renews this time at each retry of an error.
    pub since: DateTime<Utc>,
    /// Only the file system is left, which cannot grow while no pod mounts it.
    pub needs_mount: bool,
}

/// What Kubernetes reports about an unfinished expansion, besides [`Claim::resize`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResizeReport {
    /// The resizer's newest Warning about this expansion, while the volume has not grown. A full pool or a
    /// timeout sets no condition.
    pub warning: Option<String>,
    /// Since when the volume has grown, and its file system has not.
    pub pending_since: Option<DateTime<Utc>>,
    /// Why the node has not grown the file system. Before Kubernetes 1.32, only a Warning of the pod says so.
    pub node_error: Option<String>,
    /// Why the Events that could have such an error cannot be read.
    pub unreadable_events: Option<String>,
    /// When the operator last made the kubelet sync the broker's pod.
    pub pod_refreshed_at: Option<DateTime<Utc>>,
}

impl ResizeReport {
    /// Whether the driver has answered that it grows no file system that is in use. That is the only error
    /// despite which the kubelet mounts the volume for a new pod.
    pub(crate) fn needs_new_mount(&self) -> bool {
        self.node_error
            .as_ref()
            .is_some_and(|it| it.contains("code = FailedPrecondition"))
    }
}

impl GuardedDisk {
    /// Describes why the proxy refuses records, if it does.
    pub(crate) fn refusal(&self) -> Option<String> {
        match &self.io_error {
            Some(error) if error.contains(NO_SPACE) && !self.is_full => Some(format!(
                "broker 0 refused a write: {error}; the volume has free bytes, so it may have run out of inodes"
            )),
            Some(error) => Some(format!("broker 0 refused a write: {error}")),
            None => self
                .is_full
                .then(|| "the disk of broker 0 is full".to_owned()),
        }
    }
}

/// How the claim template of the StatefulSet and its claims compare with `spec.storage`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provisioning {
    /// The template has another storage class than the spec in force.
    pub has_other_class: bool,
    /// The class or the size was edited after the StatefulSet was last written.
    pub is_edited: bool,
    /// The operator has created the claim of broker 0 for the class and the size in force.
    pub has_requested_claim: bool,
    /// The `resourceVersion` of each claim of this cluster that has no volume and is not about to get one,
    /// by name.
    pub unprovisioned: BTreeMap<String, String>,
    /// Why each claim has no volume, by name, once that takes longer than provisioning usually does.
    pub overdue: BTreeMap<String, String>,
}

impl Provisioning {
    pub(crate) fn is_unprovisioned(&self, claim: &Claim) -> bool {
        claim.ours && !claim.bound && self.unprovisioned.contains_key(&claim.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inodes_are_suspected_only_if_the_volume_has_free_bytes() {
        for is_full in [false, true] {
            let disk = GuardedDisk {
                is_full,
                io_error: Some("No space left on device".to_owned()),
                ..GuardedDisk::default()
            };
            assert_eq!(
                disk.refusal().is_some_and(|it| it.contains("inodes")),
                !is_full
            );
        }
    }
}
