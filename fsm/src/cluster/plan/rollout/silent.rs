//! The only broker runs, but does not answer the operator. The edit that would end that needs a restart.
//!
//! The broker may still serve its clients, so it restarts only for `kubectl rivven restart --now`.

use super::restart::Restart;
use crate::cluster::facts::{Answer, Observation};
use crate::cluster::plan::facts::Facts;
use crate::reason::Reason;

pub fn is_silent(observed: &Observation) -> bool {
    let set = observed.stateful_set.as_ref();
    let is_single = observed.replicas == 1 && set.is_some_and(|it| it.replicas == 1);
    let broker = observed.broker(0).filter(|it| !it.is_unavailable());
    is_single && broker.is_some_and(|it| matches!(it.answer, Answer::Missing { .. }))
}

pub(super) fn may_restart(restart: &Restart<'_>) -> bool {
    let facts = restart.facts;
    // No version can be taken back once it has started, and nothing would show whether it works.
    let keeps_version = !facts.operations.changes_version;
    // The request is good for one restart, which must bring the edit that is being checked.
    let mut refusals = facts.observed.admission.refusals().iter();
    let is_checking =
        refusals.any(|it| matches!(it.reason, Reason::CheckingPod | Reason::CheckingImage));
    facts.faults.is_silent && restart.is_urgent() && keeps_version && !is_checking
}

/// Says how to restart such a broker.
pub fn advice(facts: &Facts<'_>) -> Option<String> {
    let purpose = if facts.operations.changes_version {
        "it takes no other version until it answers, so to apply other edits, set the version back and run"
    } else {
        "to restart it with any pending edits, run"
    };
    let cluster = facts.arguments();
    let advice = format!("{purpose}: kubectl rivven restart {cluster} --now");
    facts.faults.is_silent.then_some(advice)
}
