//! Halts a rollout when a broker does not come back on the new revision: that revision may be the
//! cause.

use std::time::Duration;

use crate::change::verdict::{Replica, Verdict, judge};
use crate::change::{Strategy, Unproven};
use crate::cluster::facts::diagnosis::{Health, diagnose};
use crate::cluster::facts::{Broker, Observation};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::reason::{Cause, Reason};
use crate::status::Finding;

/// Halts a failed rollout, if there is a known-good revision to return to.
pub fn plan(observed: &Observation) -> Option<Plan> {
    let set = observed.stateful_set.as_ref().filter(|it| it.proven)?;
    let Verdict::Failed { replica } = verdict(observed)? else {
        return None;
    };
    let mut broker = observed.broker(replica)?.clone();
    // The rollback deletes the pod, and its log with it.
    if strategy(observed) == Strategy::Recreate
        && let Some(exit) = broker.pod.as_mut().and_then(|it| it.last_exit.as_mut())
    {
        exit.command.clear();
    }
    let Cause { reason, message } = why(&broker, observed)?;
    let step = Step::HaltRollout {
        broker: replica,
        revision: set.update_revision.clone()?,
        reason,
        message: message.clone(),
    };
    Some(Plan::act(step, reason, message))
}

/// Returns the time that the only broker has left to start on a new revision.
pub fn time_to_deadline(observed: &Observation) -> Option<Duration> {
    observed.stateful_set.as_ref().filter(|it| it.proven)?;
    let Verdict::Pending { deadline } = verdict(observed)? else {
        return None;
    };
    (deadline? - observed.seen_at).to_std().ok()
}

/// Says whether and when the only broker is rolled back, from the first fault of its new pod on.
pub fn outlook(observed: &Observation, unproven: &Unproven) -> Option<Finding> {
    let broker = observed
        .broker(0)
        .filter(|_| strategy(observed) == Strategy::Recreate)?;
    let revision = observed.desired_revision()?;
    let pod = broker
        .pod
        .as_ref()
        .filter(|it| it.revision == revision && !it.ready && !it.terminating)?;
    if pod.restarts == 0 && !matches!(diagnose(broker, observed.seen_at), Health::Faulty(..)) {
        return None;
    }
    match verdict(observed)? {
        Verdict::Pending { deadline } => Some(unproven.outlook(deadline, true)),
        _ => (!unproven.can_roll_back()).then(|| unproven.outlook(None, true)),
    }
}

/// `None`: no rollout is under way that could be halted.
fn verdict(observed: &Observation) -> Option<Verdict> {
    if observed.halt().is_some() || observed.paused {
        return None;
    }
    let revision = observed.desired_revision()?;
    let replicas = Replica::of_brokers(observed.replicas, revision, &observed.brokers);
    Some(judge(strategy(observed), &replicas, observed.seen_at))
}

fn strategy(observed: &Observation) -> Strategy {
    match &observed.stateful_set {
        Some(set) if set.replicas == 1 && observed.replicas == 1 => Strategy::Recreate,
        _ => Strategy::Rolling,
    }
}

fn why(broker: &Broker, observed: &Observation) -> Option<Cause> {
    match diagnose(broker, observed.seen_at) {
        Health::Faulty(reason, message) => Some(Cause { reason, message }),
        Health::Starting(_, message) => Some(Cause::new(Reason::BrokerNotBack, message)),
        Health::Available => None,
    }
}
