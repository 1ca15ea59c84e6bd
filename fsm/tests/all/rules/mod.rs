//! Rules about facts that do not depend on the order of events, each checked for all combinations of its facts.

mod access;
mod advice;
mod archives;
mod claims;
mod clusters;
mod edits;
mod limits;
mod planners;
mod reports;
mod restarts;
mod scaling;
mod workers;

use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::{Findings, Input, Membership, Observation, Operations, Step};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Reason;

use crate::common::decide::subject;
use crate::common::{State, cluster, knows, now, standalone};

/// All inputs of a cluster's decision.
struct Case {
    seen: Observation,
    operations: Operations,
    canary: Canary,
    found: Findings,
}

impl Case {
    fn of(states: &[State]) -> Self {
        Self {
            seen: cluster(states),
            operations: Operations::default(),
            canary: Canary::default(),
            found: Findings::default(),
        }
    }

    fn released(state: State) -> Self {
        let mut case = Self::of(&[state]);
        (case.seen.capabilities, case.seen.formed) = (standalone(), false);
        knows(&mut case.seen, 0, Membership::Alone);
        case
    }

    fn decide(&self) -> Decision<Step> {
        Input::new(&self.seen, &self.operations, Some(&self.canary), now())
            .with_findings(&subject(now()), &self.found)
            .decision()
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
