//! The properties of steps that hold for all kinds.

use rivven_fsm::reconcile::{Decision, ReconcileStep};

use super::catalog::Property::{HarmNeedsLiveRead, LegalTransitions};
use super::run::Checks;

/// `None`: it depends on the state, so the step's world checks it.
fn can_harm(step: &str) -> Option<bool> {
    match step {
        "RestartPod" | "Scale" | "ExpandVolume" | "ChangeVoters" | "Reassign" | "Empty"
        | "StopAttempt" | "SuspendJob" | "StagePassword" | "RevokePasswords" | "DeleteVolume"
        | "DeleteStatefulSet" | "DeletePod" | "DeleteTopic" | "DeleteJob" => Some(true),
        "AddFinalizer" | "Claim" | "Create" | "Grow" | "RecordCanary" | "RecordLosses"
        | "RecordPacks" => Some(false),
        _ => None,
    }
}

pub fn check<S: ReconcileStep>(decision: &Decision<S>, checks: &mut Checks) {
    for step in decision.steps() {
        let policy = step.policy();
        if let Some(can_harm) = can_harm(policy.name) {
            checks.require(
                HarmNeedsLiveRead,
                decision.needs_live_read(step) == can_harm,
            );
        }
        checks.require(
            LegalTransitions,
            policy.removes_finalizer == (policy.name == "RemoveFinalizer"),
        );
    }
}
