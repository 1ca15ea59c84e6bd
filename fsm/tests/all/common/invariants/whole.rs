//! Applies the invariants to the decision that the operator runs, with its operations and its canary.

use std::borrow::Cow;

use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Admission, Answer, Input, PodResize, Step};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::ConditionType;

use super::members::lowers;
use super::permissions::permissions_hold;
use super::{hold, ready_holds, records_stay, steps};

pub fn whole_decision_holds(input: &Input<'_>, decision: &Decision<Step>) -> Result<(), String> {
    let seen = input.observed;
    let status = decision.status();
    for (index, condition) in status.conditions().iter().enumerate() {
        let is_first = status.conditions()[..index]
            .iter()
            .all(|it| it.kind != condition.kind);
        hold!(
            is_first && !condition.message.is_empty(),
            "{condition:?} is repeated or empty"
        );
    }
    hold!(!status.message().is_empty(), "no message");
    permissions_hold(input, decision)?;
    let disruptive = decision
        .own_steps()
        .filter(|it| it.is_disruptive() || lowers(seen, it));
    hold!(disruptive.count() <= 1, "several disruptive steps at once");
    if seen.deletion.is_none() {
        let is_accepted = seen.admission == Admission::Accepted;
        let reported = status
            .condition(ConditionType::SpecAccepted)
            .map(|it| it.status);
        hold!(
            reported == Some(is_accepted.into()),
            "SpecAccepted is {reported:?}"
        );
        hold!(
            is_accepted || !status.is_finished(),
            "finished with a refused spec"
        );
        let has_spec = !matches!(seen.admission, Admission::Refused(_));
        hold!(
            has_spec || decision.own_steps().next().is_none(),
            "a step without a spec"
        );
    }
    if status.phase() == Phase::Ready && status.is_finished() && !seen.paused {
        ready_holds(seen)?;
        hold!(status.blocked_by().is_empty(), "Ready waits");
        hold!(
            !decision.own_steps().any(Step::is_disruptive),
            "Ready stops a broker"
        );
    }
    for step in decision.own_steps() {
        records_stay(seen, step)?;
        step_holds(input, step)?;
    }
    Ok(())
}

/// An operation allows steps that a change of the spec does not.
fn step_holds(input: &Input<'_>, step: &Step) -> Result<(), String> {
    let operations = input.operations;
    let mut seen = Cow::Borrowed(input.observed);
    if !operations.urgent_restarts.is_empty() {
        seen.to_mut().windows.clear();
    }
    let seen = &*seen;
    let rebuild = &operations.rebuild;
    let is_node_dead = rebuild.failed_node.as_ref().is_some_and(|it| it.is_dead);
    let has_no_records = seen.claims().all(|it| !it.bound);
    let has_io_error = operations
        .disk
        .as_ref()
        .is_some_and(|it| it.io_error.is_some());
    let is_given_up = seen.replicas == 1
        && operations.urgent_restarts.contains(&0)
        && seen
            .broker(0)
            .is_some_and(|it| matches!(it.answer, Answer::Missing { .. }));
    match step {
        Step::CreateCanary { .. } => {
            hold!(
                seen.broker(0).is_some_and(|it| !it.is_unavailable()),
                "a canary on a broker that is down"
            );
        }
        Step::RecordCanary(state) => hold!(
            input.canary.is_some_and(|it| it.recorded != *state),
            "recorded as it is"
        ),
        Step::RecordRebuild(stage) => hold!(
            *stage != rebuild.stage || rebuild.requested,
            "recorded as it is"
        ),
        Step::ResizePod { ordinal, .. } => hold!(
            operations.resizes.get(ordinal) == Some(&PodResize::Needed),
            "resized twice"
        ),
        Step::RetainVolume { .. } => {
            hold!(is_node_dead, "a volume is given up on a node that may run");
        }
        Step::Scale { replicas: 0, .. } if operations.stopped => {}
        Step::DeleteStatefulSet { .. } | Step::DeletePod { .. } | Step::DeleteVolume { .. }
            if seen.deletion.is_none()
                && (has_no_records || is_node_dead && rebuild.stage != Stage::Off) => {}
        Step::OrphanStatefulSet { .. }
            if rebuild.creates_placeholders != (rebuild.stage != Stage::Off) => {}
        Step::RestartPod { uid, .. }
            if operations.tls.expired_pods.contains(uid) || is_given_up =>
        {
            let mut down = seen.clone();
            for pod in down.brokers.iter_mut().flat_map(|it| &mut it.pod) {
                pod.ready &= pod.uid != *uid;
            }
            steps::step_holds(&down, step, input.now)?;
        }
        Step::RestartPod { .. } if has_io_error => {
            hold!(seen.replicas == 1, "one of several is replaced");
        }
        Step::RestartPod { .. } if input.canary.and_then(Canary::refusal).is_some() => {
            let mut urgent = seen.clone();
            urgent.windows.clear();
            steps::step_holds(&urgent, step, input.now)?;
        }
        Step::ExpandVolume { .. } if operations.disk.is_some() => {
            let mut guarded = seen.clone();
            guarded.capabilities.online_growth_when_full = true;
            steps::step_holds(&guarded, step, input.now)?;
        }
        _ => steps::step_holds(seen, step, input.now)?,
    }
    Ok(())
}
