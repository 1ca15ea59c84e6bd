//! What the operator may do to a cluster, one write at a time.

use std::sync::Arc;

use chrono::{DateTime, Utc};

use super::facts::{Move, Object, Restored, canary, rebuild};
use crate::reason::Reason;

/// A partition and the broker that is to lead it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub topic: Arc<str>,
    pub partition: u32,
    pub to: u32,
}

/// One write. It names the uid of what it changes, so that the API server refuses it if that was
/// replaced since the observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Before anything is created that must be deleted in order.
    AddFinalizer,
    /// Creates the object, or updates it to the desired one.
    Apply(Object),
    DeleteObject {
        object: Object,
        uid: String,
    },
    /// Creates the volume claim of the first broker, marked as one that is yet to be written.
    CreateVolume,
    /// Takes that mark off: a broker may start on the volume.
    ReleaseVolume {
        claim: String,
        uid: String,
        restored: Restored,
    },
    /// Marks the claim as this cluster's.
    AdoptVolume {
        claim: String,
        uid: String,
    },
    /// Tells one broker who the first members are: all desired brokers.
    Bootstrap {
        founder: u32,
    },
    /// Records on the cluster that it was formed.
    MarkFormed,
    ElectLeaders {
        leaders: Vec<Leadership>,
    },
    /// Records on the StatefulSet that the rollout of its template was halted, and why. The last
    /// proven spec is in force from then on.
    HaltRollout {
        /// The broker that did not come back, and the revision on which it did not.
        broker: u32,
        revision: String,
        reason: Reason,
        message: String,
    },
    /// Requests a size for a claim: a larger one, or a smaller one if the storage has not
    /// provisioned the last request.
    ExpandVolume {
        claim: String,
        uid: String,
        bytes: u64,
    },
    /// Asks the API server whether it would accept a size, and changes nothing. No broker stops for
    /// an expansion that is refused.
    TryExpansion {
        claim: String,
        uid: String,
        bytes: u64,
    },
    /// Records on a claim the size to which a full volume makes all volumes grow. `None` removes
    /// the record.
    ///
    /// The expansion may stop the broker whose kubelet reports how full it is, so the size must be
    /// stored.
    RecordGrowth {
        claim: String,
        uid: String,
        bytes: Option<u64>,
    },
    /// Deletes the StatefulSet and leaves its pods. It is then created anew around them.
    OrphanStatefulSet {
        uid: String,
    },
    /// Sets the replicas of the StatefulSet. Fewer than before stop a broker.
    Scale {
        uid: String,
        replicas: u32,
    },
    /// Adds a member without a vote, which then catches up.
    AddLearner {
        ordinal: u32,
    },
    /// Sets all voters. A member that is left out leaves the cluster.
    ChangeVoters {
        voters: Vec<u32>,
    },
    /// Transfers the lead of the controller.
    TransferController {
        to: u32,
    },
    /// Records on the cluster which replicas are moved, before they are. An empty list removes the
    /// record.
    RecordMoves {
        moves: Vec<Move>,
    },
    /// Sets the replicas of a partition.
    Reassign {
        topic: String,
        partition: u32,
        replicas: Vec<u32>,
    },
    /// Records on a claim since when its broker has held no replica. `None` removes the record.
    RecordEmpty {
        claim: String,
        uid: String,
        since: Option<DateTime<Utc>>,
    },
    /// Evicts the pod. The StatefulSet creates it anew at the desired revision.
    RestartPod {
        ordinal: u32,
        uid: String,
    },
    /// Deletes the pod of a broker that no StatefulSet keeps any more.
    DeletePod {
        ordinal: u32,
        uid: String,
    },
    /// Deletes the StatefulSet and, before it, its pods.
    DeleteStatefulSet {
        uid: String,
    },
    /// Removes the label by which a deployment tool would delete a claim that is to stay.
    KeepVolume {
        claim: String,
        uid: String,
    },
    DeleteVolume {
        claim: String,
        uid: String,
    },
    /// Nothing is left for the operator to do, so the object may go.
    RemoveFinalizer,
    /// Creates the canary topic and writes a record to it, if the broker still runs in this container.
    CreateCanary {
        container: String,
    },
    /// Records on the cluster what the canary shows.
    RecordCanary(canary::State),
    /// Sets the CPU and memory of a running pod to those of the template.
    ResizePod {
        ordinal: u32,
        uid: String,
    },
    /// Records the stage of a rebuild on the cluster. A request is removed once there is a volume.
    RecordRebuild(rebuild::Stage),
}

impl Step {
    /// The object goes with it, unless others hold it.
    pub const fn releases(&self) -> bool {
        matches!(self, Self::RemoveFinalizer)
    }

    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::AddFinalizer => "AddFinalizer",
            Self::Apply(_) => "Apply",
            Self::DeleteObject { .. } => "DeleteObject",
            Self::CreateVolume => "CreateVolume",
            Self::ReleaseVolume { .. } => "ReleaseVolume",
            Self::AdoptVolume { .. } => "AdoptVolume",
            Self::Bootstrap { .. } => "Bootstrap",
            Self::MarkFormed => "MarkFormed",
            Self::ElectLeaders { .. } => "ElectLeaders",
            Self::TransferController { .. } => "TransferController",
            Self::HaltRollout { .. } => "HaltRollout",
            Self::ExpandVolume { .. } => "ExpandVolume",
            Self::TryExpansion { .. } => "TryExpansion",
            Self::RecordGrowth { .. } => "NoteGrowth",
            Self::OrphanStatefulSet { .. } => "OrphanStatefulSet",
            Self::Scale { .. } => "Scale",
            Self::AddLearner { .. } => "AddLearner",
            Self::ChangeVoters { .. } => "ChangeVoters",
            Self::RecordMoves { .. } => "NoteMoves",
            Self::Reassign { .. } => "Reassign",
            Self::RecordEmpty { .. } => "NoteEmpty",
            Self::RestartPod { .. } => "RestartPod",
            Self::DeletePod { .. } => "DeletePod",
            Self::DeleteStatefulSet { .. } => "DeleteStatefulSet",
            Self::KeepVolume { .. } => "KeepVolume",
            Self::DeleteVolume { .. } => "DeleteVolume",
            Self::RemoveFinalizer => "RemoveFinalizer",
            Self::CreateCanary { .. } => "CreateCanary",
            Self::RecordCanary(_) => "RecordCanary",
            Self::ResizePod { .. } => "ResizePod",
            Self::RecordRebuild(_) => "RecordRebuild",
        }
    }

    /// Whether it is about external access. No broker needs it, so its failure blocks nothing.
    pub const fn is_external_access(&self) -> bool {
        match self {
            Self::Apply(object) | Self::DeleteObject { object, .. } => object.is_external_access(),
            _ => false,
        }
    }

    /// Whether a broker has done it by the time that it answers. No watch reports that, so the next
    /// reconcile follows at once.
    pub const fn takes_effect_at_once(&self) -> bool {
        matches!(
            self,
            Self::Bootstrap { .. } | Self::ElectLeaders { .. } | Self::TransferController { .. }
        )
    }

    /// Whether this broker may stop because of it. Every step is named, so that whoever adds one
    /// decides this too.
    pub const fn stops(&self, broker: u32) -> bool {
        match self {
            Self::RestartPod { ordinal, .. } | Self::DeletePod { ordinal, .. } => {
                *ordinal == broker
            }
            Self::Scale { replicas, .. } => broker >= *replicas,
            // The pods should outlive a StatefulSet that is replaced. Where records depend on it,
            // that is not enough.
            Self::DeleteStatefulSet { .. } | Self::OrphanStatefulSet { .. } => true,
            Self::AddFinalizer
            | Self::Apply(_)
            | Self::DeleteObject { .. }
            | Self::CreateVolume
            | Self::ReleaseVolume { .. }
            | Self::AdoptVolume { .. }
            | Self::Bootstrap { .. }
            | Self::MarkFormed
            | Self::CreateCanary { .. }
            | Self::RecordCanary(_)
            | Self::RecordRebuild(_)
            | Self::ResizePod { .. }
            | Self::ElectLeaders { .. }
            | Self::HaltRollout { .. }
            | Self::ExpandVolume { .. }
            | Self::TryExpansion { .. }
            | Self::RecordGrowth { .. }
            | Self::AddLearner { .. }
            | Self::ChangeVoters { .. }
            | Self::TransferController { .. }
            | Self::RecordMoves { .. }
            | Self::Reassign { .. }
            | Self::RecordEmpty { .. }
            | Self::KeepVolume { .. }
            | Self::DeleteVolume { .. }
            | Self::RemoveFinalizer => false,
        }
    }

    /// Whether it makes a broker unavailable in any case. [`Step::Scale`] does so if it lowers the
    /// number, and always if that becomes 0. Volumes are deleted only when no broker runs.
    pub const fn is_disruptive(&self) -> bool {
        matches!(
            self,
            Self::RestartPod { .. }
                | Self::DeleteStatefulSet { .. }
                | Self::Scale { replicas: 0, .. }
        )
    }
}
