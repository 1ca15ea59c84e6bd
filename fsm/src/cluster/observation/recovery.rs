//! Whether records are lost, which copies have them, and how far they are restored.

use chrono::{DateTime, Utc};

use super::canary::Canary;
use super::rebuild::Rebuild;
use crate::facts::{Jobs, MissingPod, Pod};
use crate::recovery::Request;

/// Losses, restores and rebuilds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Set until the initial backup of a new cluster is restored to its volume.
    pub restore: Option<Restore>,
    pub rebuild: Rebuild,
    /// Set while the Job that restores the volume has no pod.
    pub missing_restore_pod: Option<MissingPod>,
    pub incomplete_restore: Option<String>,
    pub empty_restore: Option<String>,
    /// The losses that no person has acknowledged, the newest first.
    pub losses: Vec<String>,
    /// The Job that restores the volume.
    pub jobs: Jobs,
    /// What `kubectl rivven recover` has begun and not finished.
    pub request: Option<Request>,
    /// The broker still runs on its old claim, so `kubectl rivven resume` can give that recovery up.
    pub can_abandon: bool,
    pub canary: Canary,
    pub copies: Copies,
}

/// What the backups of a cluster have of its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// The newest restore point from before the data loss, as (backup name, restore point).
    pub restore_point: Option<(String, String)>,
    /// A backup with a journal, and the time up to which it has the records from before the data loss.
    pub saved_until: Option<(String, DateTime<Utc>)>,
    /// A backup whose archive belongs to another cluster of this namespace and name. It is set only if this cluster
    /// began without a backup and without an existing claim, and has never saved to that archive.
    pub predecessors_backup: Option<String>,
    /// The evidence does not show that the volume which last had the records is the most complete copy.
    pub is_best_copy_unknown: bool,
    /// It is set only while the cluster reports no loss of its own.
    pub taken_archive: Option<TakenArchive>,
}

/// An archive that another cluster has taken over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TakenArchive {
    /// The name of the RivvenBackup.
    pub backup: String,
    /// The namespace and name of the new owner.
    pub owner: String,
    pub owner_uid: String,
}

/// The state of the restore to the first broker's volume. No broker starts until it is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restore {
    /// There is no volume yet.
    Wanted,
    /// The volume was created for a different source than `spec.restoreFrom` names now.
    Outdated,
    /// The volume was created for a restore, and `spec.restoreFrom` has since been removed.
    Abandoned,
    /// A Job writes the volume.
    Writing {
        /// Set when the restore is complete.
        done: Option<Restored>,
        /// The pod of the last attempt that ended, if it failed.
        failed: Option<Box<Pod>>,
        /// The pod of the attempt that is under way.
        running: Option<Box<Pod>>,
    },
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The restore point.
    pub point: String,
    pub records: u64,
}
