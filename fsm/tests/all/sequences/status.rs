//! The properties of the status that hold for all kinds.

use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{ConditionType, Finding, Reason, Status};

use super::catalog::Property::{AnyOrder, LossesStayVisible, NothingHidden};
use super::run::Checks;

/// The reverse order swaps every pair of findings.
pub fn check_order<S>(decision: &Decision<S>, checks: &mut Checks) {
    if decision.findings().len() > 1 {
        checks.require(
            AnyOrder,
            decision.has_same_status_after(<[Finding]>::reverse),
        );
    }
}

/// `unconfirmed` is what the world knows to be lost, whatever the operator has found.
pub fn check_losses(unconfirmed: &[Reason], status: &Status, checks: &mut Checks) {
    for reason in unconfirmed {
        let mut listed = status.unconfirmed().iter();
        checks.require(LossesStayVisible, listed.any(|it| it.reason() == *reason));
    }
}

pub fn check_findings(findings: &[Finding], status: &Status, checks: &mut Checks) {
    for finding in findings {
        if let Some(own) = finding
            .condition()
            .filter(rivven_fsm::status::Condition::needs_attention)
        {
            let written = status.condition(own.kind);
            checks.require(
                NothingHidden,
                written.is_some_and(|it| it.needs_attention() && it.message.contains(&own.message)),
            );
        }
        if finding.confirmation().is_some() {
            checks.require(
                LossesStayVisible,
                status.unconfirmed().contains(finding)
                    && status.message().contains(finding.summary())
                    && has_condition_with_command(finding, status),
            );
        }
    }
}

/// Alerts read the condition, and people copy the command from its message.
fn has_condition_with_command(finding: &Finding, status: &Status) -> bool {
    let with_reason = || {
        status
            .conditions()
            .iter()
            .filter(|it| it.reason == finding.reason())
    };
    let has_own_condition =
        with_reason().any(|it| it.needs_attention() && it.kind != ConditionType::Ready);
    let assignment = finding
        .confirmation()
        .map(|it| format!("{}={}", it.annotation, rivven_contract::shell::word(&it.id)));
    let names_id = assignment.is_none_or(|text| with_reason().any(|it| it.message.contains(&text)));
    has_own_condition && names_id
}
