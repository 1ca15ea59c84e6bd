//! The only broker runs, but does not answer the operator. The edit that would end that needs a restart.
//!
//! The broker may still serve its clients, so it restarts only for `kubectl rivven restart --now`.

use super::restart::Restart;
use crate::cluster::plan::context::PlanContext;
use crate::status::Reason;

pub(super) fn may_restart(restart: &Restart<'_>) -> bool {
    let context = restart.context;
    // No version can be taken back once it has started, and nothing would show whether it works.
    let keeps_version = !context.observed.rollout.changes_version;
    // The request is good for one restart, which must bring the edit that is being checked.
    let mut refusals = context.observed.admission.refusals().iter();
    let is_checking =
        refusals.any(|it| matches!(it.reason, Reason::CheckingPod | Reason::CheckingImage));
    context.faults.is_silent && restart.is_urgent() && keeps_version && !is_checking
}

/// Says how to restart such a broker.
pub(crate) fn advice(context: &PlanContext<'_>) -> Option<String> {
    let purpose = if context.observed.rollout.changes_version {
        "it takes no other version until it answers, so to apply other edits, set the version back and run"
    } else {
        "to restart it with any pending edits, run"
    };
    let cluster = context.observed.meta.arguments();
    let advice = format!("{purpose}: kubectl rivven restart {cluster} --now");
    context.faults.is_silent.then_some(advice)
}
