//! Reports outages that a rollout or a volume expansion would hide in the status. Each message begins
//! with the fault, and ends with the command or field that fixes it.

use super::conditions::{decision_for_phase, progressing};
use crate::cluster::facts::canary::{Canary, Topic};
use crate::cluster::facts::rebuild::Rebuild;
use crate::cluster::facts::{GuardedDisk, Observation, Operations};
use crate::cluster::plan::lost_node;
use crate::cluster::plan::storage::recovery;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::facts::pod::MissingPod;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};

/// Reports the outage, if there is one, without changing the decision's steps.
pub fn report(
    mut decision: Decision<Step>,
    observed: &Observation,
    operations: &Operations,
    canary: &Canary,
) -> Decision<Step> {
    let cluster = format!("{} -n {}", canary.name, canary.namespace);
    let outage = records_gone(canary, &cluster)
        .or_else(|| {
            writes_refused(
                &decision,
                observed,
                operations.disk.as_ref(),
                canary,
                &cluster,
            )
        })
        .or_else(|| stopped_and_paused(observed, &cluster));
    // A deleted claim has priority: the user can still save the records, but only without a restart.
    if let Some(cause) = outage.filter(|_| decision.reason != Reason::VolumeClaimDeleted) {
        return degraded(decision, observed, cause);
    }
    if let Some(Topic::Unknown { why }) = canary.probe.as_ref().map(|probe| &probe.topic) {
        decision = decision.look_again_in(retry::PREREQUISITE);
        let is_ready = decision
            .condition(ConditionType::Ready)
            .is_some_and(|ready| ready.status == true.into());
        if is_ready && canary.recorded.created {
            let message =
                format!("broker 0 does not answer requests for the operator's canary topic: {why}");
            return degraded(
                decision,
                observed,
                Cause::new(Reason::BrokerSilent, message),
            );
        }
    }
    if let Some(advice) = advice(&decision, observed, canary, &cluster) {
        decision.message = format!("{}; {advice}", decision.message);
    }
    decision
}

/// Reports a failed node instead of its symptoms, such as a pod that is not ready or not scheduled.
pub fn report_node(
    mut decision: Decision<Step>,
    observed: &Observation,
    rebuild: &Rebuild,
) -> Decision<Step> {
    if let Some(why) = &rebuild.unreadable_node {
        decision.message = format!(
            "{}; its node or volume cannot be read: {why}",
            decision.message
        );
        return decision.look_again_in(retry::PREREQUISITE);
    }
    let Some(node) = &rebuild.failed_node else {
        return decision;
    };
    let decision = decision.look_again_in(retry::NODE);
    if decision.reason == Reason::VolumeClaimDeleted || lost_node::plan(observed, rebuild).is_some()
    {
        return decision;
    }
    degraded(decision, observed, lost_node::describe(node))
}

/// Reports why the Job of a restore or rebuild has no pod. No watch reports that.
pub fn report_restore_pod(
    decision: Decision<Step>,
    observed: &Observation,
    missing: Option<&MissingPod>,
) -> Decision<Step> {
    match missing {
        None => decision,
        Some(MissingPod::Refused { why }) => {
            let message = format!("the pod that restores the volume cannot be created: {why}");
            let decision = decision.look_again_in(retry::PREREQUISITE);
            degraded(decision, observed, Cause::new(Reason::PodRefused, message))
        }
        Some(_) => decision.look_again_in(retry::PREREQUISITE),
    }
}

fn records_gone(canary: &Canary, cluster: &str) -> Option<Cause> {
    let lost_at = canary
        .probe
        .as_ref()
        .and(canary.state().lost_at)?
        .format("%Y-%m-%d %H:%M UTC");
    let message = format!(
        "the records are gone: broker 0 started without them at {lost_at}; {}; to confirm the loss and continue: kubectl annotate rivvencluster {cluster} rivven.io/canary-",
        how_to_restore(canary)
    );
    Some(Cause::new(Reason::RecordsGone, message))
}

fn how_to_restore(canary: &Canary) -> String {
    let Some((backup, point)) = &canary.restore_point else {
        return "no RivvenBackup reports a restore point from before the loss".to_owned();
    };
    format!(
        "to restore the newest restore point from before the loss: kubectl rivven restore {backup} -n {} --point {point} (with --rename OLD=NEW for topics that have new records)",
        canary.namespace
    )
}

fn writes_refused(
    decision: &Decision<Step>,
    observed: &Observation,
    disk: Option<&GuardedDisk>,
    canary: &Canary,
    cluster: &str,
) -> Option<Cause> {
    let WriteRefusal { fault, advice } = write_refusal(observed, disk, canary, cluster)?;
    // Also report a second problem, such as a volume that cannot grow or a refused eviction.
    let also = match decision.reason {
        Reason::AsWanted | Reason::Paused => String::new(),
        _ => format!("{}; ", decision.message),
    };
    let message = format!("{fault}; {also}{advice}");
    Some(Cause::new(Reason::WritesRefused, message))
}

struct WriteRefusal {
    fault: String,
    advice: String,
}

fn write_refusal(
    observed: &Observation,
    disk: Option<&GuardedDisk>,
    canary: &Canary,
    cluster: &str,
) -> Option<WriteRefusal> {
    const MAKE_ROOM: &str =
        "raise storage.size, or shorten the retention, which deletes the oldest records";
    let restart = format!("run: kubectl rivven restart {cluster} --now");
    let fault = match disk.and_then(GuardedDisk::refusal) {
        Some(refusal) => format!("{refusal}; its proxy refuses new records, and reads go on"),
        None => format!(
            "broker 0 refused a write: {}; until it restarts, new records can be lost",
            canary.refusal()?.message
        ),
    };
    let has_failed = disk.is_some_and(|it| it.io_error.is_some());
    let advice = match (has_failed, disk.is_some_and(|it| it.is_full)) {
        _ if observed.paused => {
            format!("reconciliation is paused, so first run: kubectl rivven resume {cluster}")
        }
        (true, _) if recovery::is_replacement(observed, canary) => {
            format!("a new pod has not helped, so fix or expand the disk, and then {restart}")
        }
        (true, true) => {
            format!("the disk is full, and the pod is replaced once there is space: {MAKE_ROOM}")
        }
        (true, false) => "the operator replaces the pod, which checks the volume".to_owned(),
        (false, true) => format!("writes resume once there is space: {MAKE_ROOM}"),
        (false, false) => format!("raise storage.size if the disk is full, or {restart}"),
    };
    Some(WriteRefusal { fault, advice })
}

fn stopped_and_paused(observed: &Observation, cluster: &str) -> Option<Cause> {
    let is_stopped = match &observed.stateful_set {
        Some(set) => set.replicas == 0,
        None => observed.has_served() && observed.brokers.iter().all(|broker| broker.pod.is_none()),
    };
    let message = format!(
        "no broker runs, and none starts while reconciliation is paused; run: kubectl rivven resume {cluster}"
    );
    (observed.paused && is_stopped).then(|| Cause::new(Reason::Paused, message))
}

fn advice(
    decision: &Decision<Step>,
    observed: &Observation,
    canary: &Canary,
    cluster: &str,
) -> Option<String> {
    Some(match decision.reason {
        Reason::MembershipLost => format!(
            "to confirm the loss and form an empty cluster: kubectl annotate rivvencluster {cluster} rivven.io/formed-; {}",
            how_to_restore(canary)
        ),
        Reason::VolumeLost if !observed.paused => {
            format!("to rebuild it now: kubectl rivven rebuild {cluster}")
        }
        Reason::PodCannotStart => format!(
            "see: kubectl describe pods -n {} -l rivven.io/cluster={}",
            canary.namespace, canary.name
        ),
        Reason::ImagePullFailed if observed.restore.is_none() => {
            "correct version, image or imagePullSecrets".to_owned()
        }
        Reason::OutsideMaintenanceWindow => {
            format!("to continue now: kubectl rivven restart {cluster} --now")
        }
        _ => return None,
    })
}

pub fn degraded(decided: Decision<Step>, observed: &Observation, cause: Cause) -> Decision<Step> {
    let mut decision = decision_for_phase(observed, Phase::Degraded, cause.clone());
    for condition in decided.conditions {
        if decision.condition(condition.kind).is_none() {
            decision.conditions.push(condition);
        }
    }
    decision.blocked_by = [vec![cause.into()], decided.blocked_by].concat();
    decision.plan = decided.plan;
    decision.requeue = decision.requeue.or(decided.requeue);
    progressing(decision.with_steps(decided.steps))
}
