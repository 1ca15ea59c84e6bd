//! Applies the invariants to the decision that the operator runs, with its operations and its canary.

use std::borrow::Cow;

use rivven_fsm::Phase;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Observation, PodResize, Step};
use rivven_fsm::facts::{Admission, Answer};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::ConditionType;

use super::members::lowers;
use super::permissions::permissions_hold;
use super::{hold, ready_holds, records_stay, steps};
use crate::common::decide::Foreground;

pub fn whole_decision_holds(
    observed: &Observation,
    decision: &Decision<Step>,
) -> Result<(), String> {
    let seen = observed;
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
    hold!(
        status.plan().len() <= 4 * seen.brokers.len() + 4,
        "the forecast repeats a step"
    );
    permissions_hold(observed, decision)?;
    let disruptive = decision
        .foreground()
        .filter(|it| it.is_disruptive() || lowers(seen, it));
    hold!(disruptive.count() <= 1, "several disruptive steps at once");
    if seen.deletion.is_none() {
        let is_accepted = seen.admission.outcome == Admission::Accepted;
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
        let has_spec = !matches!(seen.admission.outcome, Admission::Refused(_));
        hold!(
            has_spec || decision.foreground().next().is_none(),
            "a step without a spec"
        );
    }
    if status.phase() == Phase::Ready && status.is_finished() && !seen.spec.paused {
        ready_holds(seen)?;
        hold!(status.blocked_by().is_empty(), "Ready waits");
        hold!(
            !decision.foreground().any(Step::is_disruptive),
            "Ready stops a broker"
        );
    }
    for step in decision.foreground() {
        records_stay(seen, step)?;
        step_holds(observed, step)?;
    }
    let mut steps = decision.steps().iter();
    hold!(
        !steps.any(|it| matches!(it, Step::CreateCanary { .. }))
            || seen.broker(0).is_some_and(|it| !it.is_unavailable()),
        "a canary on a broker that is down"
    );
    Ok(())
}

/// An operation allows steps that a change of the spec does not.
fn step_holds(observed: &Observation, step: &Step) -> Result<(), String> {
    let mut seen = Cow::Borrowed(observed);
    if !observed.rollout.urgent_restarts.is_empty() {
        seen.to_mut().spec.windows.clear();
    }
    let seen = &*seen;
    let rebuild = &observed.recovery.rebuild;
    let is_node_dead = rebuild.failed_node.as_ref().is_some_and(|it| it.is_dead);
    let has_no_records = seen.claims().all(|it| !it.bound);
    let has_io_error = observed
        .storage
        .disk
        .as_ref()
        .is_some_and(|it| it.io_error.is_some());
    let is_given_up = seen.spec.replicas == 1
        && observed.rollout.urgent_restarts.contains(&0)
        && seen
            .broker(0)
            .is_some_and(|it| matches!(it.answer, Answer::Missing { .. }));
    match step {
        Step::RecordCanary(state) => hold!(
            observed.recovery.canary.recorded != *state,
            "recorded as it is"
        ),
        Step::RecordRebuild(stage) => hold!(
            *stage != rebuild.stage || rebuild.requested,
            "recorded as it is"
        ),
        Step::StartEmpty => hold!(
            rebuild.stage.lacks_volume() && !observed.meta.confirmed_losses.is_empty(),
            "an empty start that nobody has confirmed"
        ),
        Step::CreateVolume if observed.recovery.restore.is_none() => hold!(
            rebuild.mode.is_some()
                && rebuild.stage == Stage::Off
                && seen.objects.stateful_set.is_none()
                && seen.claim(0).is_none(),
            "an empty volume is created after the first start"
        ),
        Step::ResizePod { ordinal, .. } => hold!(
            observed.rollout.resizes.get(ordinal) == Some(&PodResize::Needed),
            "resized twice"
        ),
        Step::RetainVolume { .. } => {
            hold!(is_node_dead, "a volume is given up on a node that may run");
        }
        Step::Scale { replicas: 0, .. } if observed.spec.stopped => {}
        Step::DeleteStatefulSet { .. } | Step::DeletePod { .. } | Step::DeleteVolume { .. }
            if seen.deletion.is_none()
                && (has_no_records || is_node_dead && rebuild.stage != Stage::Off) => {}
        Step::OrphanStatefulSet { .. }
            if rebuild.creates_placeholders != rebuild.mode.is_some() => {}
        Step::RestartPod { uid, .. }
            if observed.security.tls.expired_pods.contains(uid) || is_given_up =>
        {
            let mut down = seen.clone();
            for pod in down.brokers.iter_mut().flat_map(|it| &mut it.pod) {
                pod.ready &= pod.uid != *uid;
            }
            steps::step_holds(&down, step, observed.meta.now)?;
        }
        Step::RestartPod { .. } if has_io_error => {
            hold!(seen.spec.replicas == 1, "one of several is replaced");
        }
        Step::RestartPod { .. } if observed.recovery.canary.refusal().is_some() => {
            let mut urgent = seen.clone();
            urgent.spec.windows.clear();
            steps::step_holds(&urgent, step, observed.meta.now)?;
        }
        Step::ExpandVolume { .. } if observed.storage.disk.is_some() => {
            let mut guarded = seen.clone();
            guarded.spec.capabilities.online_growth_when_full = true;
            steps::step_holds(&guarded, step, observed.meta.now)?;
        }
        _ => steps::step_holds(seen, step, observed.meta.now)?,
    }
    Ok(())
}
