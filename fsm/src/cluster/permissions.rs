//! What a cluster lets the other kinds do, as its conditions publish it.

use crate::status::{ConditionStatus, ConditionType};

/// The facts that topics, connects, backups, restores and retention act on. They follow from what was observed,
/// so neither a failed step nor a warning changes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent context")]
pub struct Permissions {
    /// The brokers take requests.
    pub is_serving: bool,
    /// Changing topics and deleting expired records endangers no other record.
    pub is_safe_to_change: bool,
    /// The brokers have started without their records, and nobody has confirmed that.
    pub are_records_gone: bool,
    /// The brokers are stopped on request.
    pub is_stopped: bool,
}

impl Permissions {
    /// Reads the conditions of a status. `None`: the status lacks `Serving`, as when the cluster could not be
    /// observed.
    pub fn from_conditions(
        status: impl Fn(ConditionType) -> Option<ConditionStatus>,
    ) -> Option<Self> {
        let is_false = |kind| status(kind) == Some(ConditionStatus::False);
        Some(Self {
            is_serving: status(ConditionType::Serving)? == ConditionStatus::True,
            is_safe_to_change: !is_false(ConditionType::SafeToChange),
            are_records_gone: is_false(ConditionType::RecordsPresent)
                || is_false(ConditionType::MembershipKept),
            is_stopped: status(ConditionType::Stopped) == Some(ConditionStatus::True),
        })
    }

    /// Whether topics, connects and retention may use the cluster.
    pub const fn allows_changes(self) -> bool {
        self.is_serving && self.is_safe_to_change && !self.are_records_gone
    }
}
