//! Which broker restarts next.

use std::cmp::Reverse;

use super::restart::Restart;
use crate::cluster::plan::context::PlanContext;
use crate::facts::{Answer, Broker, Pod};

impl<'a> Restart<'a> {
    /// The first of the restarts that are due.
    pub fn next(context: &'a PlanContext<'a>) -> Option<Self> {
        Self::next_among(context, |_| true)
    }

    /// The first of the restarts that are due and count.
    pub(super) fn next_among(
        context: &'a PlanContext<'a>,
        counts: fn(&Self) -> bool,
    ) -> Option<Self> {
        let brokers = context.observed.desired_brokers();
        brokers
            .filter_map(|broker| Self::of(context, broker))
            .filter(|it| it.is_due() && counts(it))
            .min_by_key(turn)
    }
}

/// The sort key of the restart order. Requested restarts come first during a halt, when no others run.
fn turn(
    Restart {
        context,
        broker,
        pod,
    }: &Restart<'_>,
) -> (bool, u8, Reverse<u32>) {
    let is_halted = context.observed.halt().is_some();
    (
        is_halted && !pod.restart_asked,
        rank(broker),
        Reverse(broker.ordinal),
    )
}

/// Unavailable brokers come first: a restart costs nothing, and may repair them.
///
/// Brokers that have not responded come next, so that the rollout waits for them before it restarts an
/// available one. The leader comes last, so that there is only one election.
fn rank(broker: &Broker) -> u8 {
    match &broker.answer {
        _ if !broker.pod.as_ref().is_some_and(Pod::is_up) => 0,
        Answer::Reported { healthy: false, .. } => 1,
        Answer::NotAsked | Answer::Missing { .. } | Answer::TokenRefused { .. } => 2,
        Answer::Reported { leader: false, .. } => 3,
        Answer::Reported { leader: true, .. } => 4,
    }
}
