//! Resizes running pods, one at a time. That causes no downtime, so it needs no maintenance window.

use super::answer::Plan;
use super::facts::Facts;
use crate::cluster::facts::PodResize;
use crate::cluster::step::Step;
use crate::reason::Reason;

pub fn plan(facts: &Facts<'_>) -> Plan {
    let (observed, operations) = (facts.observed, facts.operations);
    let mut pods = operations.resizes.iter().filter_map(|(ordinal, resize)| {
        Some((*ordinal, observed.broker(*ordinal)?.pod.as_ref()?, resize))
    });
    let Some((ordinal, pod, resize)) = pods.next() else {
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
