//! Decides from a cluster's status and annotations whether its topics, connects, backups and restores run.

use super::observation::rebuild::Stage;
use super::permissions::Permissions;

/// The status and annotations of a cluster. The default is a cluster that has neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// `None`: the status does not have them. The other kinds then wait, and nothing is pruned.
    pub permissions: Option<Permissions>,
    /// The broker has started without its canary topic, and no user has confirmed the data loss.
    pub lost_canary: bool,
    pub rebuild: Stage,
    /// A rebuild may have lost records, and no user has acknowledged that.
    pub lost_in_rebuild: bool,
}

impl Summary {
    /// Whether topics and connects may use the cluster.
    pub fn serves(&self) -> bool {
        self.permissions.is_some_and(Permissions::allows_changes)
    }

    /// Whether backups run although the cluster does not serve. The records of a broker that refuses
    /// writes can still be saved.
    pub fn needs_backups(&self) -> bool {
        self.permissions
            .is_some_and(|it| it.is_serving && !it.allows_changes())
    }

    /// Whether restores run although the cluster does not serve.
    pub fn needs_restores(&self) -> bool {
        self.permissions
            .is_some_and(|it| it.is_serving && it.is_safe_to_change && it.are_records_gone)
    }

    /// True from the loss of the volume until a user has acknowledged the rebuild.
    pub const fn has_open_loss(&self) -> bool {
        self.rebuild.lacks_volume() || self.lost_in_rebuild
    }

    /// Whether old restore points may be deleted. Until a user has confirmed a data loss, they may hold
    /// the only copy of the records.
    pub fn allows_pruning(&self) -> bool {
        let has_records = self.permissions.is_some_and(|it| !it.are_records_gone);
        has_records && !self.lost_canary && !self.has_open_loss()
    }

    /// No backup runs while the cluster is stopped or rebuilt.
    pub fn suspends_backups(&self) -> bool {
        self.is_stopped() || self.rebuild.suspends_backups()
    }

    /// Whether the brokers are stopped on request.
    pub fn is_stopped(&self) -> bool {
        self.permissions.is_some_and(|it| it.is_stopped)
    }
}
