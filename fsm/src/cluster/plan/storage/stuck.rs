//! Finds the expansions that cannot go on, and those for which the brokers must stop.

use super::claims::{failure, is_too_small, refusal, usable};
use crate::cluster::plan::context::PlanContext;
use crate::status::Cause;

/// Reports a claim that will not reach its size by waiting, and why.
pub(crate) fn stuck(context: &PlanContext<'_>) -> Option<Cause> {
    let (observed, policy) = (context.observed, &context.expansion);
    let mut too_small = usable(observed).filter(|claim| is_too_small(claim, observed, policy));
    let held = context.faults.held_mounts.values().next();
    let held_stop = held.filter(|_| !policy.is_online());
    too_small.find_map(|claim| {
        held_stop
            .cloned()
            .or_else(|| refusal(claim, policy))
            .or_else(|| failure(claim, observed, policy))
    })
}

/// Whether the brokers are stopped so that their volumes can grow, or will be.
pub(crate) fn needs_stop(context: &PlanContext<'_>) -> bool {
    let (observed, policy) = (context.observed, &context.expansion);
    !policy.is_online()
        && stuck(context).is_none()
        && usable(observed).any(|claim| is_too_small(claim, observed, policy))
}
