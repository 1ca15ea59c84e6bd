//! The rebuild of a single broker's lost volume from its backup.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::node::FailedNode;
use crate::facts::Claim;
use crate::reconcile::Meta;
use crate::status::{Reason, loss_id};

/// The name of a volume that does not exist. A StatefulSet recreates a deleted claim at once. With this
/// name in the template, the new claim is a placeholder that never binds, so no empty broker starts.
pub const NO_VOLUME: &str = "rivven-awaiting-rebuild";

pub fn is_placeholder(claim: &Claim) -> bool {
    claim.ours && !claim.bound && claim.volume.as_deref() == Some(NO_VOLUME)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    OnRequest,
    /// The rebuild starts when the claim has been missing for this long.
    Automatic(Duration),
}

/// The progress of a rebuild, which is recorded on the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "stage")]
pub enum Stage {
    /// No broker is known to have used a volume.
    #[default]
    Off,
    /// The cluster has had a volume, so no empty one replaces it until a person confirms the loss.
    Protected,
    /// The claim is gone, its volume is blank, or the only node that reaches its volume is dead.
    Lost { since: DateTime<Utc> },
    /// `bytes` is the size of the lost volume, which may have grown beyond the spec.
    Rebuilding { since: DateTime<Utc>, bytes: u64 },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent context")]
pub struct Rebuild {
    /// `None` for clustered brokers, whose volumes have other copies.
    pub mode: Option<Mode>,
    pub stage: Stage,
    /// A user has set the annotation `rivven.io/rebuild`.
    pub requested: bool,
    /// The claim template of the live StatefulSet names [`NO_VOLUME`].
    pub creates_placeholders: bool,
    /// Why the backup cannot be used.
    pub backup_problem: Option<String>,
    /// The problem is only that the backup does not exist or has not succeeded, as right after both were applied.
    pub awaits_backup: bool,
    /// What a rebuild from the backup would not bring back.
    pub shortfalls: Vec<String>,
    /// A pod may still add records to the archive.
    pub backup_running: bool,
    /// The delay after which the volume of a dead node is rebuilt. `None` without `onNodeLoss`.
    pub on_node_loss: Option<Duration>,
    /// `None` while the node works, and also if it cannot be read.
    pub failed_node: Option<FailedNode>,
    /// Why the node or the volume cannot be read.
    pub unreadable_node: Option<String>,
    /// The name of the RivvenBackup, for messages. It is empty if the cluster has none, or a person must choose one.
    pub backup: String,
    /// The size of the volume, as it is recorded with the stage.
    pub recorded_bytes: Option<u64>,
    /// The size that the volume has now, if that is another.
    pub unrecorded_bytes: Option<u64>,
    /// The pod starts no broker, because its volume is blank.
    pub is_blank: bool,
    /// No pod has used the volume before the present one.
    pub is_first_pod: bool,
    /// The volume got its records from a backup or a recovery.
    pub is_restored: bool,
    /// Why the live StatefulSet cannot be replaced by one that creates placeholders.
    pub refused_replacement: Option<String>,
}

impl Rebuild {
    /// Whether the operator creates the claim, so that the StatefulSet needs to create only placeholders.
    pub const fn is_for_single_broker(&self) -> bool {
        self.mode.is_some()
    }

    /// The last known size of the volume.
    pub fn volume_bytes(&self) -> Option<u64> {
        self.unrecorded_bytes.or(self.recorded_bytes)
    }
}

impl Stage {
    const fn lost_since(self) -> Option<DateTime<Utc>> {
        match self {
            Self::Lost { since } | Self::Rebuilding { since, .. } => Some(since),
            Self::Off | Self::Protected => None,
        }
    }

    pub(crate) fn loss_id(self, cluster: &Meta) -> Option<String> {
        let (reason, since) = (Reason::VolumeLost.as_str(), self.lost_since()?);
        Some(loss_id(&cluster.uid, reason, "", since))
    }

    /// Whether a person has allowed an empty broker. Release 0.2.0 has offered the time of the loss as its id.
    pub(crate) fn is_confirmed(self, cluster: &Meta) -> bool {
        let time = self.lost_since().map(|it| it.format("%Y%m%dT%H%M%SZ"));
        let ids = [self.loss_id(cluster), time.map(|it| it.to_string())];
        ids.iter().flatten().any(|it| cluster.is_confirmed(it))
    }

    /// Whether backups are suspended, so that the archive stays as it is.
    pub const fn suspends_backups(self) -> bool {
        matches!(self, Self::Rebuilding { .. })
    }

    /// Whether the backup archive is the only copy of the records, so that it must not be pruned.
    pub const fn lacks_volume(self) -> bool {
        matches!(self, Self::Lost { .. } | Self::Rebuilding { .. })
    }
}
