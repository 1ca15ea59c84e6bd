//! Decides what the other kinds may do with a cluster. It reads only the observation: no phase that the planners
//! ask for, no reason and no step.

use std::time::Duration;

use crate::cluster::deleted_claims::records_at_risk;
use crate::cluster::observation::members::{serving_members, voters};
use crate::cluster::observation::{GuardedDisk, Object, Observation};
use crate::cluster::plan::PlanContext;
use crate::cluster::plan::rollout::Restart;
use crate::facts::{Admission, Broker, Presence};
use crate::status::{ConditionType, Finding, Reason};
use crate::window;

/// The reason and the message of a condition.
type Why = (Reason, &'static str);

const STOPPED: Why = (Reason::Stopped, "spec.stopped is set");

/// Returns the conditions `Serving`, `SafeToChange` and `Stopped`.
pub(crate) fn findings(context: &PlanContext<'_>) -> Vec<Finding> {
    let state =
        |kind, holds: bool, (reason, message): Why| Finding::state(kind, holds, reason, message);
    if let Some(why) = why_not_serving(context) {
        let mut findings = vec![state(ConditionType::Serving, false, why)];
        findings.extend(
            is_stopped(context.observed).then(|| state(ConditionType::Stopped, true, STOPPED)),
        );
        return findings;
    }
    let serving = (Reason::AsWanted, "the brokers take requests");
    let mut findings = vec![state(ConditionType::Serving, true, serving)];
    findings.extend(
        why_not_safe(context.observed).map(|why| state(ConditionType::SafeToChange, false, why)),
    );
    findings
}

/// Neither a paused cluster nor a broker whose claim was deleted is stopped.
fn is_stopped(observed: &Observation) -> bool {
    let runs = observed.objects.is_scaled_up();
    observed.spec.stopped && !(observed.spec.paused && runs) && records_at_risk(observed).is_none()
}

fn why_not_serving(context: &PlanContext<'_>) -> Option<Why> {
    let observed = context.observed;
    let is_starting =
        !observed.has_served() && !(0..observed.spec.replicas).all(|it| observed.is_available(it));
    Some(if observed.deletion.is_some() {
        (Reason::Deleting, "the cluster is being deleted")
    } else if is_stopped(observed) {
        STOPPED
    } else if observed.recovery.rebuild.stage.lacks_volume() {
        (Reason::VolumeLost, "the volume of the broker is lost")
    } else if has_foreign_brokers(observed) {
        (
            Reason::NameCollision,
            "the brokers of this name do not belong to this cluster",
        )
    } else if is_starting || matches!(observed.admission.outcome, Admission::Refused(_)) {
        (Reason::BrokersStarting, "the brokers have not started yet")
    } else if !observed.security.tls.expired_pods.is_empty() {
        (
            Reason::CertificateInvalid,
            "the served certificate has expired",
        )
    } else if serving_members(observed) == 0 || is_canary_silent(observed) {
        (Reason::BrokerNotReady, "a broker does not take requests")
    } else if is_between_restarts(context) {
        (Reason::BrokerRestarting, "the brokers restart one by one")
    } else {
        return None;
    })
}

fn why_not_safe(observed: &Observation) -> Option<Why> {
    let disk = observed.storage.disk.as_ref();
    // After a deletion the broker would accept records again, and lose them at its next start.
    let may_lose_writes = observed.recovery.canary.refusal().is_some()
        && disk.and_then(GuardedDisk::refusal).is_none();
    let is_leaving = |ordinal: &u32| *ordinal >= observed.spec.replicas;
    let scales_in = voters(observed).is_some_and(|all| all.iter().any(is_leaving));
    Some(if records_at_risk(observed).is_some() {
        (
            Reason::VolumeClaimDeleted,
            "the volume claim of a running broker was deleted",
        )
    } else if may_lose_writes {
        (
            Reason::WritesRefused,
            "the broker has refused a write, and no proxy keeps new records from it",
        )
    } else if scales_in || !observed.membership.moves.is_empty() {
        (
            Reason::ReplicasMoving,
            "replicas are moving to other brokers",
        )
    } else {
        return None;
    })
}

/// The brokers of a restored namespace run and answer before anybody has adopted them. A cluster's own broker also
/// runs without a StatefulSet while the operator replaces that, but its claim shows whose broker it is.
fn has_foreign_brokers(observed: &Observation) -> bool {
    let is_foreign = |it: &(Object, Presence)| {
        matches!(
            it,
            (
                Object::StatefulSet | Object::HeadlessService,
                Presence::Foreign { .. }
            )
        )
    };
    let runs_on_other_claim = |broker: &Broker| {
        broker.pod.is_some() && !broker.claim.as_ref().is_some_and(|claim| claim.ours)
    };
    observed.objects.compared.iter().any(is_foreign)
        || (observed.brokers.iter().any(runs_on_other_claim)
            && observed.objects.stateful_set.is_none()
            && !observed.has_served())
}

fn is_canary_silent(observed: &Observation) -> bool {
    let canary = &observed.recovery.canary;
    canary.recorded.created && canary.error().is_some()
}

/// All brokers serve for a moment between two restarts, in which thousands of topics would change their phase
/// twice. The moment has a limit, because the next restart can be blocked for days.
fn is_between_restarts(context: &PlanContext<'_>) -> bool {
    const MOMENT: Duration = Duration::from_mins(1);
    let observed = context.observed;
    let Some(next) = Restart::next(context) else {
        return false;
    };
    let mut pods = observed.desired_brokers().flat_map(|it| &it.pod);
    let has_just_restarted = pods.any(|pod| {
        let ready_since = pod
            .ready_changed
            .filter(|_| pod.ready)
            .unwrap_or(pod.created);
        pod.revision != next.pod.revision && observed.meta.now < ready_since + MOMENT
    });
    let is_window_open =
        window::opens_in(&observed.spec.windows, observed.meta.now) == Some(Duration::ZERO);
    has_just_restarted
        && !observed.spec.paused
        && observed.halt().is_none()
        && (is_window_open || context.skips_windows())
}
