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
    /// Kubernetes refuses a write of the disruption budget. The brokers run regardless.
    BudgetRefused => "Allow the budget, or set `podDisruptionBudget.enabled` to false. The operator tries again when the spec changes.",
    /// With `onNodeLoss`, a reboot of the node can outlast the delay before its volume is given up.
    RebuildDelayShort => "Set `storage.rebuild.delaySeconds` to 900 or more.",
    /// The disk has less free space than its reserve, so the proxy refuses records. None is lost.
    DiskFull => "Raise `storage.size`. Or shorten the retention, which deletes the oldest records. Writes resume without a restart.",
    /// The broker has met an I/O error, so the proxy refuses records until a new pod has checked the volume.
    WriteFailed => "Expand or fix the disk. The operator replaces the pod once, when the disk has space. See docs/on-call.md#a-disk-is-full.",
    /// A broker uses a volume claim that somebody else has created, so the operator does not expand it.
    VolumeNotAdopted => "Adopt it with the annotation `rivven.io/adopt-volumes: \"true\"` on the cluster. `storage.reclaimPolicy` then applies to it.",
}

condition_types! {
    #![non_exhaustive]
    /// The broker may open enough files. Absent if it may.
    FilesAvailable,
    /// The proxy has room for more aborted transactions. Absent if it has.
    TransactionsAvailable,
    /// Kubernetes admits the cluster's disruption budget. Absent if it does.
    BudgetAdmitted,
    /// A node has time to reboot before its volume is rebuilt. Absent if it has, or without `onNodeLoss`.
    RebootTolerated,
    /// The proxy forwards records to the broker. Absent if it does.
    RecordsAccepted,
    /// The claims that the brokers use are marked as this cluster's. Absent if they are.
    VolumesAdopted,
}

impl ConditionType {
    /// The condition's healthy status.
    pub const fn calm(self) -> Option<ConditionStatus> {
        match self {
            Self::FilesAvailable
            | Self::TransactionsAvailable
            | Self::BudgetAdmitted
            | Self::RebootTolerated
            | Self::RecordsAccepted
            | Self::VolumesAdopted => Some(ConditionStatus::True),
        }
    }
}

/// A write that needs no phase of its own. It runs before the steps of the decision, and its failure does
/// not hold them back.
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
    /// Records on the cluster to which topics a connect writes packed changes.
    RecordPacks,
    /// Gives an existing claim the cluster's inherited labels and annotations.
    LabelClaim { claim: String, uid: String },
    /// Stops the other containers of a pod whose attempt has failed, so that its Job can retry.
    StopAttempt { pod: String, uid: String },
    /// Deletes a Job whose work is done and stored.
    DeleteJob { job: String, uid: String },
    /// Records on a Job that its work is done, and suspends it, which removes its pod.
    SuspendJob { job: String, uid: String },
}

impl Step {
    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RecordAborted { .. } => "RecordAborted",
            Self::RecordLosses { .. } => "RecordLosses",
            Self::RecordPacks => "RecordPacks",
            Self::LabelClaim { .. } => "LabelClaim",
            Self::StopAttempt { .. } => "StopAttempt",
            Self::DeleteJob { .. } => "DeleteJob",
            Self::SuspendJob { .. } => "SuspendJob",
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

    /// Returns `status.message`. `kubectl get` shows no condition, so it names each warning that the
    /// decision leaves out. It also quotes the `refusal` of one of these steps.
    pub fn message<S>(&self, decision: &Decision<S>, refusal: Option<&str>) -> String {
        let released = decision.conditions.iter().filter(|it| it.is_warning());
        let released =
            released.map(|it| (it.kind.as_str(), it.status, it.reason.as_str(), &it.message));
        let added = self.conditions.iter();
        let added = added.map(|it| (it.kind.as_str(), it.status, it.reason.as_str(), &it.message));
        let mut names = Vec::new();
        for (kind, status, reason, message) in released.chain(added) {
            let finding = message.split(". ").next().unwrap_or_default();
            let is_shown = reason == self.reason(decision)
                || decision.message.contains(kind)
                || decision.message.contains(finding);
            if !is_shown {
                // The type of a condition that is False would read as good news.
                names.push(if status == ConditionStatus::True {
                    kind
                } else {
                    reason
                });
            }
        }
        // The remedy stays at the end, where it is easy to find and to copy.
        let is_command = |it: &str| it.contains("kubectl ") && !it.contains('`');
        let last = decision
            .message
            .rsplit_once("; ")
            .filter(|(_, it)| decision.reason.needs_person() || is_command(it));
        let mut parts = vec![last.map_or(decision.message.as_str(), |it| it.0).to_owned()];
        parts.extend(refusal.map(str::to_owned));
        if !names.is_empty() {
            parts.push(format!("warnings: {}", names.join(", ")));
        }
        parts.extend(last.map(|it| it.1.to_owned()));
        parts.join("; ")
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
