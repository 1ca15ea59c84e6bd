//! Whether expired records are deleted, and what delays that.

use crate::retention::{Enforcement, Preconditions};
use crate::status::Cause;

/// What the status says about the operator's retention.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub enforcement: Option<Enforcement>,
    /// The partitions of all topics, as far as they are known.
    pub partitions: u64,
    /// What the permission of retention depends on. This decision supplies whether the cluster serves.
    pub preconditions: Option<Preconditions>,
    /// The expired records that are kept until a person confirms a restore.
    pub kept_records: u64,
    /// Why retention waits for a backup, or no longer can.
    pub hold: Option<Cause>,
}
