//! A plan and an admission hold only the nearest released reason of a guard. The status gets the guard's own.

use crate::cluster::facts::{Observation, Operations};
use crate::cluster::plan::rollout::{self, NextRestart};
use crate::cluster::plan::{formation, scaling};
use crate::reason::{Cause, Reason};
use crate::reconcile::refusals;
use crate::status::Finding;

/// Returns the refusal of the guard from which a plan or an admission has taken `reported`, if there is one.
pub fn of_guard(reported: Finding, observed: &Observation, operations: &Operations) -> Finding {
    if !Reason::GENERAL.iter().any(|it| reported.reason() == *it) {
        return reported;
    }
    let mut all = operations.refusals.clone();
    all.extend(refusals(formation::GUARD_TABLE, observed));
    all.extend(refusals(scaling::GUARD_TABLE, observed));
    if let Some(next) = NextRestart::of(observed) {
        all.extend(rollout::GUARD_TABLE.iter().filter_map(|it| it.check(&next)));
    }
    let cause = Cause::from(reported.clone());
    match all.into_iter().find(|it| Cause::from(it.clone()) == cause) {
        Some(refusal) => refusal.concerning(reported.on().map(str::to_owned)),
        None => reported,
    }
}

/// Returns why the requested spec is not in force.
pub fn of_spec(observed: &Observation, operations: &Operations) -> Option<Finding> {
    let causes = observed.admission.refusals().iter();
    let refusals: Vec<Finding> = causes
        .map(|it| of_guard(it.clone().into(), observed, operations))
        .collect();
    Finding::joined(&refusals)
}
