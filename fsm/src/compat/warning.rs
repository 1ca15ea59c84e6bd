//! Adds warnings to a [`Decision`]. The operator reports a [`Finding`] instead.
#![cfg_attr(any(clippy, doc), deprecated = "use status::Finding")]

use super::decision::{ConditionType, Decision};
use crate::phase::Phase;
use crate::reason::Reason;
use crate::status::Finding;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Warning {
    pub condition: ConditionType,
    reason: Reason,
}

impl Warning {
    pub const NOT_ALLOWED: Self =
        Self::new(ConditionType::SpecAllowed, Reason::NotAllowedByInstallation);
    pub const CREDENTIALS_IN_SPEC: Self = Self::new(
        ConditionType::CredentialsProtected,
        Reason::CredentialsInSpec,
    );
    pub const ARCHIVE_ON_BROKER_VOLUME: Self = Self::new(
        ConditionType::ArchiveSeparate,
        Reason::ArchiveOnBrokerVolume,
    );
    pub const SINK_LOSES_RECORDS: Self =
        Self::new(ConditionType::SinksReliable, Reason::SinkLosesRecords);
    pub const SLOT_KEPT: Self = Self::new(ConditionType::SlotsInUse, Reason::ReplicationSlotKept);
    pub const CONNECTION_LIMIT: Self = Self::new(
        ConditionType::ConnectionsAvailable,
        Reason::ConnectionLimitReached,
    );
    pub const NOT_PRUNED: Self = Self::new(ConditionType::ArchivePruned, Reason::PruningFailed);
    pub const REBUILD_IMPOSSIBLE: Self =
        Self::new(ConditionType::RebuildPossible, Reason::RebuildImpossible);
    pub const REBUILD_INCOMPLETE: Self =
        Self::new(ConditionType::RebuildComplete, Reason::RebuildIncomplete);
    pub const RESTORE_INCOMPLETE: Self =
        Self::new(ConditionType::RestoreComplete, Reason::RestoreIncomplete);
    pub const RECORDS_LOST: Self = Self::new(ConditionType::RecordsLost, Reason::RecordsLost);
    pub const NOTHING_RESTORED: Self =
        Self::new(ConditionType::RecordsRestored, Reason::NothingRestored);
    pub const SIZE_WITHOUT_UNIT: Self =
        Self::new(ConditionType::SizePlausible, Reason::SizeWithoutUnit);
    /// One warning for each type of condition.
    pub const ALL: &[Self] = &[
        Self::new(ConditionType::AccessApplied, Reason::AccessNotApplied),
        Self::new(ConditionType::WalTrimmed, Reason::WalNotTrimmed),
        Self::SIZE_WITHOUT_UNIT,
        Self::NOTHING_RESTORED,
        Self::SLOT_KEPT,
        Self::RECORDS_LOST,
        Self::REBUILD_IMPOSSIBLE,
        Self::REBUILD_INCOMPLETE,
        Self::RESTORE_INCOMPLETE,
        Self::new(ConditionType::ArchiveComplete, Reason::RecordsNotSaved),
        Self::NOT_PRUNED,
        Self::CONNECTION_LIMIT,
        Self::SINK_LOSES_RECORDS,
        Self::new(ConditionType::SinksKeepUp, Reason::SinkBehindRetention),
        Self::new(
            ConditionType::RecordsDelivered,
            Reason::UndeliveredRecordsDeleted,
        ),
        Self::new(
            ConditionType::ConsumerGroupsDistinct,
            Reason::ConsumerGroupShared,
        ),
        Self::new(ConditionType::TablesInSync, Reason::TablesStale),
        Self::new(ConditionType::ConnectorsHealthy, Reason::ConnectorWarning),
        Self::new(ConditionType::ExpiredRecordsSaved, Reason::WaitingForBackup),
        Self::NOT_ALLOWED,
        Self::CREDENTIALS_IN_SPEC,
        Self::ARCHIVE_ON_BROKER_VOLUME,
        Self::new(ConditionType::VolumeChecked, Reason::VolumeUnchecked),
        Self::new(ConditionType::VolumeIntact, Reason::VolumeDamaged),
        Self::new(ConditionType::ClientsProtected, Reason::ClientsUnprotected),
        Self::new(
            ConditionType::ArchiveHasOneWriter,
            Reason::UploadsSuperseded,
        ),
        Self::new(ConditionType::LoginsKept, Reason::LoginsEnded),
        Self::new(ConditionType::TransactionsAtomic, Reason::TransactionsInUse),
    ];

    const fn new(condition: ConditionType, reason: Reason) -> Self {
        Self { condition, reason }
    }

    /// Adds the condition if there are findings.
    pub fn report<S>(self, decision: Decision<S>, findings: &[String]) -> Decision<S> {
        let Some(found) = Finding::warning(self.reason, findings).and_then(|it| it.condition())
        else {
            return decision;
        };
        let status = self.condition.calm() == Some(false.into());
        decision.with_condition(self.condition, status, self.reason, found.message)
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
pub(super) fn mention<S>(decision: &mut Decision<S>, finding: &str) {
    if decision.phase == Phase::Ready {
        let joint = if decision.message.contains(", but ") {
            "; also,"
        } else {
            ", but"
        };
        decision.message = format!("{}{joint} {finding}", decision.message);
    }
}
