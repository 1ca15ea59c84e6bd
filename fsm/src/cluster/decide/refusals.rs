//! A plan and an admission hold only the nearest released reason of a guard. The status gets the guard's own.

use crate::cluster::plan::{Facts, formation, rollout, scaling};
use crate::reason::{Cause, Reason};
use crate::reconcile::refusals;
use crate::status::Finding;

/// Returns the refusal of the guard from which a plan or an admission has taken `reported`, if there is one.
pub fn of_guard(reported: Finding, facts: &Facts<'_>) -> Finding {
    if !Reason::GENERAL.iter().any(|it| reported.reason() == *it) {
        return reported;
    }
    let mut all = facts.operations.refusals.clone();
    all.extend(refusals(formation::GUARD_TABLE, facts.observed));
    all.extend(refusals(scaling::GUARD_TABLE, facts.observed));
    all.extend(rollout::refusals(facts));
    let cause = Cause::from(reported.clone());
    match all.into_iter().find(|it| Cause::from(it.clone()) == cause) {
        Some(refusal) => refusal.concerning(reported.on().map(str::to_owned)),
        None => reported,
    }
}

/// Returns why the requested spec is not in force.
pub fn of_spec(facts: &Facts<'_>) -> Option<Finding> {
    let causes = facts.observed.admission.refusals().iter();
    let refusals: Vec<Finding> = causes
        .map(|it| of_guard(it.clone().into(), facts))
        .collect();
    Finding::joined(&refusals)
}
