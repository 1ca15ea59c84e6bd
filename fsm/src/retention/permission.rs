//! Whether the records of a cluster may be deleted now.

use super::kept::Scope;
use crate::status::{ConditionStatus, ConditionType, Finding, Reason};

/// What was observed of a cluster. The default permits nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Preconditions {
    /// The last spec that the operator accepted was found, and no cache is stale and may hide a pause.
    pub is_current: bool,
    /// `storage.deleteExpired` in the last spec that the operator accepted.
    pub scope: Option<Scope>,
    /// The broker is available. Otherwise its disk may be full, and its version is not known.
    pub serves: bool,
    /// The brokers delete expired records themselves.
    pub brokers_enforce: bool,
    /// The cluster is being deleted.
    pub is_deleted: bool,
    /// `spec.paused` is set.
    pub is_paused: bool,
    /// The volume was lost, and the user has not acknowledged the rebuild.
    pub has_open_loss: bool,
    /// The cluster was restored, and the user has not confirmed the restore.
    pub awaits_confirmation: bool,
}

/// What retention may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The operator does not enforce retention on this cluster.
    Off,
    /// Too little is known to do anything.
    Unknown,
    /// No record is deleted for now. Records still age, so sinks that fall behind are reported.
    Keep(Scope),
    /// Expired records are only counted, because the user may have restored them on purpose.
    Count(Scope),
    /// Expired records are deleted.
    Delete(Scope),
}

impl Preconditions {
    /// Decides what retention may do.
    pub const fn permission(&self) -> Permission {
        if !self.is_current {
            return Permission::Unknown;
        }
        match self.scope {
            None => Permission::Off,
            Some(_) if !self.serves || self.is_deleted => Permission::Unknown,
            Some(_) if self.brokers_enforce => Permission::Off,
            Some(scope) if self.is_paused || self.has_open_loss => Permission::Keep(scope),
            Some(scope) if self.awaits_confirmation => Permission::Count(scope),
            Some(scope) => Permission::Delete(scope),
        }
    }

    /// Returns the condition `RetentionEnforced`, if retention is turned on and may not delete.
    pub(crate) fn obstacle(self) -> Option<Finding> {
        use ConditionStatus::{False, Unknown};
        self.scope?;
        let (status, when) = match self.permission() {
            Permission::Off | Permission::Delete(_) => return None,
            Permission::Unknown if !self.is_current => {
                (Unknown, "while the operator cannot read the cluster")
            }
            Permission::Unknown => (
                Unknown,
                "until the broker takes requests and is safe to change",
            ),
            Permission::Keep(_) if self.is_paused => (False, "while reconciliation is paused"),
            Permission::Keep(_) => (False, "until you acknowledge the loss"),
            Permission::Count(_) => (False, "until you confirm the restore"),
        };
        let seen = format!("no expired record is deleted {when}");
        let kind = ConditionType::RetentionEnforced;
        Some(Finding::state(kind, status, Reason::RetentionWaits, seen).unlisted())
    }
}

impl Permission {
    /// Returns the topics that retention applies to, if the broker may be queried about them.
    pub const fn scope(self) -> Option<Scope> {
        match self {
            Self::Off | Self::Unknown => None,
            Self::Keep(scope) | Self::Count(scope) | Self::Delete(scope) => Some(scope),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_permission_names_its_cause() {
        for (is_current, cause) in [(false, "cannot read"), (true, "takes requests")] {
            let preconditions = Preconditions {
                is_current,
                scope: Some(Scope::All),
                ..Preconditions::default()
            };
            let obstacle = preconditions.obstacle();
            assert!(obstacle.is_some_and(|it| it.text().contains(cause)));
        }
    }
}
