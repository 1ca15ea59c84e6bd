//! The part of a decision that [`Decision`] cannot hold. [`crate::reconcile::Decision`] holds all of it.
#![cfg_attr(any(clippy, doc), deprecated = "use reconcile::Decision")]

use super::decision::{ConditionStatus, Decision};
use crate::reason as released;
pub use crate::reconcile::CommonStep as Step;
use crate::status::subset::{subset, subset_of_reasons};
use crate::status::{self, Finding};

subset_of_reasons! {
    /// A fixed subset of [`status::Reason`].
    #[non_exhaustive]
    FileLimitLow TopicsNotOpened ManyAbortedRecords BudgetRefused RebuildDelayShort
}

subset! {
    /// A fixed subset of [`status::ConditionType`].
    #[non_exhaustive]
    ConditionType of status::ConditionType:
    FilesAvailable TransactionsAvailable BudgetAdmitted RebootTolerated
}

impl ConditionType {
    /// The condition's healthy status.
    pub const fn calm(self) -> Option<ConditionStatus> {
        self.row().healthy()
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
    pub(super) fn new(steps: Vec<Step>, findings: &[Finding]) -> Self {
        let condition = |finding: &Finding| {
            let condition = finding.condition()?;
            Some(Condition {
                kind: ConditionType::of_row(condition.kind)?,
                status: condition.status,
                reason: Reason::of_row(condition.reason)?,
                message: condition.message,
            })
        };
        let conditions = findings.iter().filter_map(condition).collect();
        Self { conditions, steps }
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
                || decision.message.contains(reason)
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
    status::Reason::ALL.iter().map(|it| AnyReason {
        code: it.as_str(),
        meaning: it.meaning(),
        remedy: it.remedy(),
        needs_person: it.needs_person(),
    })
}

/// Returns every type of condition that the operator writes.
pub fn all_condition_types() -> impl Iterator<Item = AnyConditionType> {
    status::ConditionType::ALL
        .iter()
        .map(|it| AnyConditionType {
            name: it.as_str(),
            meaning: it.meaning(),
            calm: it.healthy(),
        })
}
