//! Halts a rollout when a broker does not come back on the new revision: that revision may be the
//! cause.

use std::time::Duration;

use crate::change::verdict::{Replica, Verdict, judge};
use crate::change::{Strategy, Unverified};
use crate::cluster::observation::Observation;
use crate::cluster::observation::diagnosis::{Health, diagnose};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::facts::StatefulSet;
use crate::status::{Finding, Reason};

/// Halts a failed rollout, if there is a known-good revision to return to.
pub(crate) fn plan(observed: &Observation) -> Option<Plan> {
    let set = revertible_set(observed)?;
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
    let (reason, message) = match diagnose(&broker, observed.meta.now) {
        Health::Faulty(reason, message) => (reason, message),
        Health::Starting(_, message) => (Reason::BrokerNotBack, message),
        Health::Available => return None,
    };
    let step = Step::HaltRollout {
        broker: replica,
        revision: set.update_revision.clone()?,
        reason,
        message: message.clone(),
    };
    Some(Plan::act(step, reason, message))
}

/// Returns the time that the only broker has left to start on a new revision.
pub(crate) fn time_to_deadline(observed: &Observation) -> Option<Duration> {
    revertible_set(observed)?;
    let Verdict::Pending { deadline } = verdict(observed)? else {
        return None;
    };
    (deadline? - observed.meta.now).to_std().ok()
}

/// Says whether and when the only broker is rolled back, from the first fault of its new pod on.
pub(crate) fn outlook(observed: &Observation, unverified: &Unverified) -> Option<Finding> {
    let broker = observed
        .broker(0)
        .filter(|_| strategy(observed) == Strategy::Recreate)?;
    let revision = observed.desired_revision()?;
    let pod = broker
        .pod
        .as_ref()
        .filter(|it| it.revision == revision && !it.ready && !it.terminating)?;
    if pod.restarts == 0 && !matches!(diagnose(broker, observed.meta.now), Health::Faulty(..)) {
        return None;
    }
    match verdict(observed)? {
        Verdict::Pending { deadline } => Some(unverified.outlook(deadline, true)),
        _ => (!unverified.can_roll_back()).then(|| unverified.outlook(None, true)),
    }
}

/// `None`: no rollout is under way that could be halted.
fn verdict(observed: &Observation) -> Option<Verdict> {
    if observed.halt().is_some() || observed.spec.paused {
        return None;
    }
    let revision = observed.desired_revision()?;
    let replicas = Replica::of_brokers(observed.spec.replicas, revision, &observed.brokers);
    Some(judge(strategy(observed), &replicas, observed.meta.now))
}

/// The StatefulSet, if it has a known-good revision to return to.
fn revertible_set(observed: &Observation) -> Option<&StatefulSet> {
    let set = observed.objects.stateful_set.as_ref()?;
    set.last_good.then_some(set)
}

fn strategy(observed: &Observation) -> Strategy {
    match &observed.objects.stateful_set {
        Some(set) if set.replicas == 1 && observed.spec.replicas == 1 => Strategy::Recreate,
        _ => Strategy::Rolling,
    }
}
