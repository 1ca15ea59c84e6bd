//! Halts a rollout when a broker does not come back on the new revision: that revision may be the
//! cause.

use std::time::Duration;

use crate::cluster::facts::diagnosis::{Health, diagnose};
use crate::cluster::facts::pod::START_DEADLINE;
use crate::cluster::facts::{Broker, MissingPod, Observation, Pod};
use crate::cluster::plan::answer::Plan;
use crate::cluster::rollback::{has_failed, has_missed_start};
use crate::cluster::step::Step;
use crate::reason::{Cause, Reason};

/// Halts the rollout if a broker failed on the new revision while others still run an old one, or if the
/// only broker missed its deadline. Halts only if there is a known-good revision to return to.
pub fn plan(observed: &Observation) -> Option<Plan> {
    let set = observed.stateful_set.as_ref()?;
    let revision = set.update_revision.as_ref()?;
    if !set.proven || observed.halt().is_some() || observed.paused {
        return None;
    }
    let is_on_revision = |pod: &Pod| pod.revision == *revision;
    let mut pods = observed
        .desired_brokers()
        .filter_map(|broker| broker.pod.as_ref());
    let is_only_broker = observed.replicas == 1 && set.replicas == 1;
    if !is_only_broker && pods.all(is_on_revision) {
        return None;
    }
    let failed = |broker: &&Broker| match &broker.pod {
        Some(pod) if is_only_broker => {
            is_on_revision(pod) && has_missed_start(pod, observed.seen_at)
        }
        Some(pod) => is_on_revision(pod) && has_failed(pod, observed.seen_at),
        // A pod that the API server refused to create would have had the new revision.
        None => matches!(broker.missing, MissingPod::Refused { .. }),
    };
    let broker = observed.desired_brokers().find(failed)?;
    let Cause { reason, message } = why(broker, observed)?;
    let step = Step::HaltRollout {
        broker: broker.ordinal,
        revision: revision.clone(),
        reason,
        message: message.clone(),
    };
    Some(Plan::act(step, reason, message))
}

/// Returns the time that the only broker has left to start on a new revision. No watch reports the
/// deadline.
pub fn time_to_deadline(observed: &Observation) -> Option<Duration> {
    let can_go_back = observed.replicas == 1 && observed.stateful_set.as_ref()?.proven;
    let pod = observed.broker(0)?.pod.as_ref();
    let pod = pod.filter(|pod| can_go_back && !pod.ready)?;
    let left = START_DEADLINE - (observed.seen_at - pod.created);
    left.to_std().ok().filter(|left| !left.is_zero())
}

fn why(broker: &Broker, observed: &Observation) -> Option<Cause> {
    match diagnose(broker, observed.seen_at) {
        Health::Faulty(reason, message) => Some(Cause { reason, message }),
        Health::Starting(_, message) => Some(Cause::new(Reason::BrokerNotBack, message)),
        Health::Available => None,
    }
}
