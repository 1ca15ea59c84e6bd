//! The restore of a backup to the volume of a new cluster.

use crate::facts::pod::Pod;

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
