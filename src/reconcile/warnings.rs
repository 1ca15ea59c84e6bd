//! Chooses the Warning Events for a new status, so that each refusal and each coming outage gets exactly one.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition as WrittenCondition;
use rivven_fsm::Phase;
use rivven_fsm::status::{ConditionType, Finding, Reason, Status};

/// The previous status, as far as it shows what has been reported.
pub(super) struct Reported {
    pub message: String,
    pub conditions: Vec<WrittenCondition>,
}

pub(super) struct Warning {
    pub action: &'static str,
    pub reason: Reason,
    pub message: String,
}

pub(super) struct Warnings {
    /// The Event of the transition is a Warning.
    pub of_transition: bool,
    pub others: Vec<Warning>,
}

impl Reported {
    /// Returns the Warnings for what is new in `status`. `has_transition`: a change of phase gets an Event too.
    pub(super) fn warnings(&self, status: &Status, has_transition: bool) -> Warnings {
        let new_conditions = status.conditions_with_event().filter(|it| {
            self.written(it.kind)
                .is_none_or(|old| old.message != it.message)
        });
        let mut warnings = Warnings {
            of_transition: has_trouble(status),
            others: new_conditions
                .map(|it| Warning {
                    action: it.kind.as_str(),
                    reason: it.reason,
                    message: it.message.clone(),
                })
                .collect(),
        };
        for finding in status.announced().iter().filter(|it| self.lacks(it)) {
            let condition = finding.condition();
            if has_transition && condition.is_some() {
                if is_waiting(finding) {
                    continue;
                }
                // The Event of the transition quotes the message, so a second Event would repeat it.
                if status.message().contains(&finding.text()) {
                    warnings.of_transition = true;
                    continue;
                }
            }
            warnings.others.push(Warning {
                action: condition.map_or(status.phase().as_str(), |it| it.kind.as_str()),
                reason: finding.reason(),
                message: finding.text(),
            });
        }
        warnings
    }

    fn lacks(&self, finding: &Finding) -> bool {
        let Some(condition) = finding.condition() else {
            return !self.message.contains(finding.summary());
        };
        self.written(condition.kind).is_none_or(|written| {
            // The figures of a coming outage change as it comes nearer.
            let is_same = finding.ends_in_outage() && written.reason == finding.reason().as_str();
            !is_same && !written.message.contains(finding.summary())
        })
    }

    fn written(&self, kind: ConditionType) -> Option<&WrittenCondition> {
        self.conditions.iter().find(|it| it.type_ == kind.as_str())
    }
}

/// Whether the object is Degraded or Stalled for another cause than a refusal, which has its own Warning.
pub(crate) fn has_trouble(status: &Status) -> bool {
    let is_refusal = |message: &str| {
        let mut refusals = status
            .announced()
            .iter()
            .filter(|it| it.is_refusal() && !is_waiting(it));
        refusals.any(|it| message.starts_with(it.summary().trim_end_matches('.')))
    };
    let degraded = status
        .condition(ConditionType::Degraded)
        .filter(|_| status.phase() == Phase::Degraded);
    let mut troubles = degraded
        .into_iter()
        .chain(status.condition(ConditionType::Stalled));
    troubles.any(|it| !is_refusal(&it.message))
}

/// Whether the spec only waits for another object, such as a Secret of the same `kubectl apply`.
fn is_waiting(refusal: &Finding) -> bool {
    let is_of_whole_spec = refusal
        .condition()
        .is_some_and(|it| it.kind == ConditionType::SpecAccepted);
    // A node may be added, but usually the edit is wrong.
    is_of_whole_spec
        && !refusal.reason().needs_user_action()
        && refusal.reason() != Reason::NoNodeFits
}
