//! Resizes running pods, one at a time. That causes no downtime, so it needs no maintenance window.

use super::answer::Plan;
use crate::cluster::observation::{Observation, PodResize};
use crate::cluster::step::Step;
use crate::status::Reason;

pub(crate) fn plan(observed: &Observation) -> Plan {
    let mut resizes = observed.rollout.resizes.iter();
    let next = resizes.find_map(|(it, resize)| Some((*it, observed.pod(*it)?, resize)));
    let Some((ordinal, pod, resize)) = next else {
        return Plan::Done;
    };
    let message = format!("broker {ordinal} gets its new CPU and memory without a restart");
    match resize {
        PodResize::Needed => Plan::act(
            Step::ResizePod {
                ordinal,
                uid: pod.uid.clone(),
            },
            Reason::ResizingPod,
            message,
        ),
        PodResize::InProgress => Plan::wait(Reason::ResizingPod, message, None),
        PodResize::Deferred { why } => Plan::wait(
            Reason::ResizeDeferred,
            format!(
                "the node of broker {ordinal} has no room yet for its new CPU and memory: {why}"
            ),
            None,
        ),
    }
}
