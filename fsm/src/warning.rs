//! Warning conditions, which change neither the phase nor the steps. An example is a risky setting that
//! earlier releases accepted.

use crate::decision::{ConditionType, Decision};
use crate::guard::list;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Warning {
    pub condition: ConditionType,
    reason: Reason,
}

impl Warning {
    pub const NOT_ALLOWED: Self = Self {
        condition: ConditionType::SpecAllowed,
        reason: Reason::NotAllowedByInstallation,
    };
    pub const CREDENTIALS_IN_SPEC: Self = Self {
        condition: ConditionType::CredentialsProtected,
        reason: Reason::CredentialsInSpec,
    };
    pub const ARCHIVE_ON_BROKER_VOLUME: Self = Self {
        condition: ConditionType::ArchiveSeparate,
        reason: Reason::ArchiveOnBrokerVolume,
    };

    pub const SINK_LOSES_RECORDS: Self = Self {
        condition: ConditionType::SinksReliable,
        reason: Reason::SinkLosesRecords,
    };
    pub(crate) const SINK_BEHIND: Self = Self {
        condition: ConditionType::SinksKeepUp,
        reason: Reason::SinkBehindRetention,
    };
    pub(crate) const UNDELIVERED: Self = Self {
        condition: ConditionType::RecordsDelivered,
        reason: Reason::UndeliveredRecordsDeleted,
    };
    pub(crate) const GROUP_SHARED: Self = Self {
        condition: ConditionType::ConsumerGroupsDistinct,
        reason: Reason::ConsumerGroupShared,
    };
    pub(crate) const TABLES_STALE: Self = Self {
        condition: ConditionType::TablesInSync,
        reason: Reason::TablesStale,
    };
    pub(crate) const WAITING_FOR_BACKUP: Self = Self {
        condition: ConditionType::ExpiredRecordsSaved,
        reason: Reason::WaitingForBackup,
    };
    pub(crate) const UNSAVED_DELETED: Self = Self {
        condition: ConditionType::ExpiredRecordsSaved,
        reason: Reason::UnsavedRecordsDeleted,
    };

    pub const SLOT_KEPT: Self = Self {
        condition: ConditionType::SlotsInUse,
        reason: Reason::ReplicationSlotKept,
    };
    pub const CONNECTION_LIMIT: Self = Self {
        condition: ConditionType::ConnectionsAvailable,
        reason: Reason::ConnectionLimitReached,
    };
    pub const NOT_PRUNED: Self = Self {
        condition: ConditionType::ArchivePruned,
        reason: Reason::PruningFailed,
    };
    pub const REBUILD_IMPOSSIBLE: Self = Self {
        condition: ConditionType::RebuildPossible,
        reason: Reason::RebuildImpossible,
    };
    pub const REBUILD_INCOMPLETE: Self = Self {
        condition: ConditionType::RebuildComplete,
        reason: Reason::RebuildIncomplete,
    };
    pub const RESTORE_INCOMPLETE: Self = Self {
        condition: ConditionType::RestoreComplete,
        reason: Reason::RestoreIncomplete,
    };
    pub(crate) const RECORDS_NOT_SAVED: Self = Self {
        condition: ConditionType::ArchiveComplete,
        reason: Reason::RecordsNotSaved,
    };
    pub const RECORDS_LOST: Self = Self {
        condition: ConditionType::RecordsLost,
        reason: Reason::RecordsLost,
    };
    pub const NOTHING_RESTORED: Self = Self {
        condition: ConditionType::RecordsRestored,
        reason: Reason::NothingRestored,
    };
    pub(crate) const WAL_NOT_TRIMMED: Self = Self {
        condition: ConditionType::WalTrimmed,
        reason: Reason::WalNotTrimmed,
    };
    pub const SIZE_WITHOUT_UNIT: Self = Self {
        condition: ConditionType::SizePlausible,
        reason: Reason::SizeWithoutUnit,
    };
    pub(crate) const ACCESS_NOT_APPLIED: Self = Self {
        condition: ConditionType::AccessApplied,
        reason: Reason::AccessNotApplied,
    };
    pub(crate) const VOLUME_UNCHECKED: Self = Self {
        condition: ConditionType::VolumeChecked,
        reason: Reason::VolumeUnchecked,
    };
    pub(crate) const VOLUME_DAMAGED: Self = Self {
        condition: ConditionType::VolumeIntact,
        reason: Reason::VolumeDamaged,
    };
    pub(crate) const CLIENTS_UNPROTECTED: Self = Self {
        condition: ConditionType::ClientsProtected,
        reason: Reason::ClientsUnprotected,
    };
    pub(crate) const UPLOADS_SUPERSEDED: Self = Self {
        condition: ConditionType::ArchiveHasOneWriter,
        reason: Reason::UploadsSuperseded,
    };
    pub(crate) const LOGINS_ENDED: Self = Self {
        condition: ConditionType::LoginsKept,
        reason: Reason::LoginsEnded,
    };
    pub(crate) const TRANSACTIONS: Self = Self {
        condition: ConditionType::TransactionsAtomic,
        reason: Reason::TransactionsInUse,
    };
    pub(crate) const CONNECTOR: Self = Self {
        condition: ConditionType::ConnectorsHealthy,
        reason: Reason::ConnectorWarning,
    };
    /// One warning for each type of condition.
    pub const ALL: &[Self] = &[
        Self::ACCESS_NOT_APPLIED,
        Self::WAL_NOT_TRIMMED,
        Self::SIZE_WITHOUT_UNIT,
        Self::NOTHING_RESTORED,
        Self::SLOT_KEPT,
        Self::RECORDS_LOST,
        Self::REBUILD_IMPOSSIBLE,
        Self::REBUILD_INCOMPLETE,
        Self::RESTORE_INCOMPLETE,
        Self::RECORDS_NOT_SAVED,
        Self::NOT_PRUNED,
        Self::CONNECTION_LIMIT,
        Self::SINK_LOSES_RECORDS,
        Self::SINK_BEHIND,
        Self::UNDELIVERED,
        Self::GROUP_SHARED,
        Self::TABLES_STALE,
        Self::CONNECTOR,
        Self::WAITING_FOR_BACKUP,
        Self::NOT_ALLOWED,
        Self::CREDENTIALS_IN_SPEC,
        Self::ARCHIVE_ON_BROKER_VOLUME,
        Self::VOLUME_UNCHECKED,
        Self::VOLUME_DAMAGED,
        Self::CLIENTS_UNPROTECTED,
        Self::UPLOADS_SUPERSEDED,
        Self::LOGINS_ENDED,
        Self::TRANSACTIONS,
    ];

    /// Adds the condition if there are findings.
    pub fn report<S>(self, decision: Decision<S>, findings: &[String]) -> Decision<S> {
        match self.cause(findings) {
            Some(cause) => self.set(decision, cause),
            None => decision,
        }
    }

    /// Returns the reason and the message of the condition, if there are findings.
    pub(crate) fn cause(self, findings: &[String]) -> Option<Cause> {
        let message = format!("{}. {}", list(findings)?, self.reason.remedy());
        Some(Cause::new(self.reason, message))
    }

    /// If there is a cause, sets the condition and appends `summary` to the message of a Ready object.
    pub(crate) fn report_cause<S>(
        self,
        mut decision: Decision<S>,
        summary: &str,
        cause: Option<&Cause>,
    ) -> Decision<S> {
        let Some(cause) = cause else {
            return decision;
        };
        mention(&mut decision, summary);
        self.set(decision, cause.clone())
    }

    fn set<S>(self, decision: Decision<S>, cause: Cause) -> Decision<S> {
        let status = self.condition.calm() == Some(false.into());
        decision.with_condition(self.condition, status, cause.reason, cause.message)
    }

    /// Like [`Self::report`], and appends the finding to the status message of a Ready object, because
    /// most users read only that message.
    pub fn report_prominently<S>(
        self,
        mut decision: Decision<S>,
        finding: Option<&str>,
    ) -> Decision<S> {
        if let Some(finding) = finding {
            mention(&mut decision, finding);
        }
        self.report(decision, finding.map(str::to_owned).as_slice())
    }

    /// Like [`Self::report`]. If there are findings, a Ready object also gets the `summary` in its
    /// message, and no longer has the reason `AsWanted`.
    pub fn report_as_reason<S>(
        self,
        mut decision: Decision<S>,
        summary: &str,
        findings: &[String],
    ) -> Decision<S> {
        if !findings.is_empty() {
            mention(&mut decision, summary);
            if decision.reason == Reason::AsWanted {
                decision.reason = self.reason;
            }
        }
        self.report(decision, findings)
    }
}

/// Adds a finding to the message of a Ready object.
pub(crate) fn mention<S>(decision: &mut Decision<S>, finding: &str) {
    if decision.phase == Phase::Ready {
        let joint = if decision.message.contains(", but ") {
            "; also,"
        } else {
            ", but"
        };
        decision.message = format!("{}{joint} {finding}", decision.message);
    }
}
