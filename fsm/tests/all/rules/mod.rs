//! Rules about facts that do not depend on the order of events, each checked for all combinations of its facts.

mod access;
mod adoptions;
mod advice;
mod archives;
mod claims;
mod clusters;
mod edits;
mod limits;
mod planners;
mod reports;
mod requests;
mod restarts;
mod scaling;
mod workers;

use rivven_fsm::cluster::{Observation, Step};
use rivven_fsm::facts::Membership;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Reason;

use crate::common::{State, cluster, knows, standalone};

/// All inputs of a cluster's decision.
struct Case {
    seen: Observation,
}

impl Case {
    fn of(states: &[State]) -> Self {
        Self {
            seen: cluster(states),
        }
    }

    fn released(state: State) -> Self {
        let mut case = Self::of(&[state]);
        (case.seen.spec.capabilities, case.seen.membership.formed) = (standalone(), false);
        knows(&mut case.seen, 0, Membership::Alone);
        case
    }

    fn decide(&self) -> Decision<Step> {
        rivven_fsm::cluster::decide(&self.seen)
    }
}

/// Whether the message or a condition has this text.
fn says<S>(decision: &Decision<S>, text: &str) -> bool {
    let status = decision.status();
    status.message().contains(text)
        || status
            .conditions()
            .iter()
            .any(|it| it.message.contains(text))
}

fn reports<S>(decision: &Decision<S>, reason: Reason) -> bool {
    decision
        .status()
        .conditions()
        .iter()
        .any(|it| it.reason == reason)
}

/// Checks a rule for every combination of `N` facts, and names the one that breaks it.
#[track_caller]
fn for_all<const N: usize>(rule: impl Fn([bool; N])) {
    for facts in crate::common::combinations() {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| rule(facts)));
        assert!(outcome.is_ok(), "with the facts {facts:?}");
    }
}
