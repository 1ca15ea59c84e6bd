//! The place for all new reasons, conditions and steps.
//!
//! [`crate::Reason`], [`crate::ConditionType`] and each kind's `Step` were released as exhaustive enums,
//! and [`Decision`] as an exhaustive struct. To add to them would break the programs that use them. So
//! a kind's `Input` also returns [`Additions`], which the operator reports and runs with the decision.

use crate::decision::{self, ConditionStatus, Decision, condition_types};
use crate::reason::{self as released, reasons};

reasons! {
    #![non_exhaustive]
    /// The broker may need more than half of the files that it may open.
    FileLimitLow => "Raise the limit, or `config.logSegmentBytes`. See docs/run/storage.md#open-files.",
    /// The broker runs without some topics, because it may not open all their files. Their records are
    /// kept.
    TopicsNotOpened needs person => "Raise the limit of open files, and restart the broker. See docs/run/storage.md#open-files.",
    /// The proxy remembers more than half of the aborted ranges of records that it can.
    ManyAbortedRecords => "Let old records of the topic in the message expire, or delete them, and abort fewer transactions. Above the limit, clients that abort much must wait before they begin again.",
}

condition_types! {
    #![non_exhaustive]
    /// The broker may open enough files. Absent if it may.
    FilesAvailable,
    /// The proxy has room for more aborted transactions. Absent if it has.
    TransactionsAvailable,
}

impl ConditionType {
    /// The condition's healthy status.
    pub const fn calm(self) -> Option<ConditionStatus> {
        match self {
            Self::FilesAvailable | Self::TransactionsAvailable => Some(ConditionStatus::True),
        }
    }
}

/// A write that only records a fact. It runs before the steps of the decision, and its failure does not
/// hold them back.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Records on a claim whether its volume may have aborted records.
    RecordAborted {
        claim: String,
        uid: String,
        has_aborted: bool,
    },
    /// Records these losses on the cluster, until a person acknowledges them.
    RecordLosses { losses: Vec<String> },
}

impl Step {
    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RecordAborted { .. } => "RecordAborted",
            Self::RecordLosses { .. } => "RecordLosses",
        }
    }
}

/// A condition that needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    pub kind: ConditionType,
    pub status: ConditionStatus,
    pub reason: Reason,
    pub message: String,
}

/// What a [`Decision`] cannot hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Additions {
    pub conditions: Vec<Condition>,
    pub steps: Vec<Step>,
}

impl Additions {
    pub(crate) fn warn(&mut self, kind: ConditionType, reason: Reason, finding: &str) {
        self.conditions.push(Condition {
            kind,
            status: (kind.calm() == Some(ConditionStatus::False)).into(),
            reason,
            message: format!("{finding}. {}", reason.remedy()),
        });
    }

    /// Returns the code for `status.reason`. An object that needs a person is not `AsWanted`.
    pub fn reason<S>(&self, decision: &Decision<S>) -> &'static str {
        let mut reasons = self.conditions.iter().map(|it| it.reason);
        let urgent =
            reasons.find(|it| it.needs_person() && decision.reason == released::Reason::AsWanted);
        urgent.map_or(decision.reason.as_str(), Reason::as_str)
    }
}

/// A reason of either enum.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AnyReason {
    pub code: &'static str,
    pub meaning: &'static str,
    pub remedy: &'static str,
    pub needs_person: bool,
}

/// A type of condition of either enum.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AnyConditionType {
    pub name: &'static str,
    pub meaning: &'static str,
    pub calm: Option<ConditionStatus>,
}

/// Returns every reason that the operator reports.
pub fn all_reasons() -> impl Iterator<Item = AnyReason> {
    macro_rules! of {
        ($all:expr) => {
            $all.iter().map(|it| AnyReason {
                code: it.as_str(),
                meaning: it.meaning(),
                remedy: it.remedy(),
                needs_person: it.needs_person(),
            })
        };
    }
    of!(released::Reason::ALL).chain(of!(Reason::ALL))
}

/// Returns every type of condition that the operator writes.
pub fn all_condition_types() -> impl Iterator<Item = AnyConditionType> {
    macro_rules! of {
        ($all:expr) => {
            $all.iter().map(|it| AnyConditionType {
                name: it.as_str(),
                meaning: it.meaning(),
                calm: it.calm(),
            })
        };
    }
    of!(decision::ConditionType::ALL).chain(of!(ConditionType::ALL))
}
