//! Invariants that every decision must satisfy.

mod members;
pub mod permissions;
mod steps;
mod whole;

use rivven_fsm::cluster::{
    Admission, Broker, Claim, Observation, Pod, Presence, ReclaimPolicy, Step, diagnosis,
};
use rivven_fsm::{Blocked, ConditionStatus, ConditionType, Decision, Kind, Phase, Reason};

use self::members::{knows_of, leads, lowers, partitions};
pub use self::whole::whole_decision_holds;
use super::{members, now, well};

macro_rules! hold {
    ($holds:expr, $($what:tt)+) => {
        if !$holds {
            return Err(format!($($what)+));
        }
    };
}
pub(crate) use hold;

/// Checks the invariants that all resource kinds share.
pub fn sound<S: PartialEq + std::fmt::Debug>(
    kind: Kind,
    recorded: Option<Phase>,
    deleting: bool,
    d: &Decision<S>,
) -> Result<(), String> {
    hold!(
        kind.table().allows(recorded, d.phase),
        "{recorded:?} to {} is not in the table",
        d.phase
    );
    // The transition table may refuse a phase change only if the status is Terminating although the
    // object is not being deleted.
    let tampered = recorded == Some(Phase::Terminating) && !deleting;
    hold!(
        d.illegal_transition.is_none() || tampered,
        "refused: {:?}",
        d.illegal_transition
    );
    hold!(
        recorded != Some(Phase::Terminating) || d.phase == Phase::Terminating,
        "Terminating must absorb"
    );
    hold!(
        deleting == (d.phase == Phase::Terminating) || tampered,
        "Terminating iff deleted"
    );
    for condition in &d.conditions {
        let of_kind = d
            .conditions
            .iter()
            .filter(|other| other.kind == condition.kind)
            .count();
        hold!(
            of_kind == 1,
            "{:?} stands there {of_kind} times",
            condition.kind
        );
        hold!(
            !condition.message.is_empty(),
            "{:?} has no message",
            condition.kind
        );
    }
    let ready = d.condition(ConditionType::Ready);
    hold!(ready.is_some(), "no condition Ready");
    let reports_ready = ready.is_some_and(|c| c.status == ConditionStatus::True);
    let why = ready.map(|c| c.reason);
    hold!(
        reports_ready == (why == Some(Reason::AsWanted)),
        "Ready {reports_ready} with {why:?}"
    );
    let refused = d
        .condition(ConditionType::SpecAccepted)
        .is_some_and(|c| c.status == ConditionStatus::False);
    hold!(
        d.phase != Phase::Ready || matches!(d.reason, Reason::AsWanted | Reason::Paused) || refused,
        "phase Ready with {}",
        d.reason
    );
    hold!(
        reports_ready || d.phase != Phase::Ready,
        "phase Ready, and the condition is not"
    );
    let is_stopped = matches!(d.reason, Reason::Stopped | Reason::ClusterStopped);
    let is_done = d.unfinished().is_none();
    hold!(
        is_done == ((d.phase == Phase::Ready || is_stopped) && !refused),
        "tools take it for done: {is_done}"
    );
    if d.phase == Phase::Ready {
        // No watch reports a failing connector, so a Ready connect polls its workers. No other kind
        // polls.
        let asks = kind == Kind::Connect && d.requeue == Some(rivven_fsm::connect::ASK_AGAIN);
        // A Ready object may need this one step, if a user removed its finalizer.
        let restores_finalizer = format!("{:?}", d.steps) == "[AddFinalizer]";
        let is_silent = (d.requeue.is_none() || asks) && d.steps.is_empty();
        // Writing objects does not affect a finished backup or restore, so it stays Ready.
        let by_jobs = matches!(kind, Kind::Backup | Kind::Restore);
        let writes = by_jobs && !d.steps.is_empty() && d.requeue.is_some();
        hold!(
            is_silent || restores_finalizer || writes,
            "Ready is not silent"
        );
        // Another controller provides the external address, and the brokers are available without it.
        let waits = |b: &Blocked| b.reason != Reason::ExternalAddressPending;
        hold!(
            !d.blocked_by.iter().any(waits),
            "Ready waits: {:?}",
            d.blocked_by
        );
    }
    hold!(!d.message.is_empty(), "no message");
    Ok(())
}

/// Checks the invariants of a decision for a cluster.
pub fn cluster_holds(o: &Observation, d: &Decision<Step>) -> Result<(), String> {
    let at = now();
    let quiet = (d.phase == Phase::Ready).then(|| without_retries(o, d));
    let deleting = o.deletion.is_some();
    sound(
        Kind::Cluster,
        o.recorded,
        deleting,
        quiet.as_ref().unwrap_or(d),
    )?;
    let disruptive = d
        .steps
        .iter()
        .filter(|step| step.is_disruptive() || lowers(o, step))
        .count();
    hold!(disruptive <= 1, "{disruptive} disruptive steps at once");
    let in_range = || o.brokers.iter().filter(|b| b.ordinal < o.replicas);
    let refused = matches!(o.admission, Admission::Refused(_));
    if o.deletion.is_none() {
        hold!(
            !(o.paused || refused) || d.steps.is_empty(),
            "a step while paused or refused"
        );
        for kind in [
            ConditionType::Progressing,
            ConditionType::Degraded,
            ConditionType::SpecAccepted,
        ] {
            hold!(d.condition(kind).is_some(), "no condition {kind:?}");
        }
        let accepted = d.condition(ConditionType::SpecAccepted).map(|c| c.status);
        hold!(
            accepted == Some((o.admission == Admission::Accepted).into()),
            "SpecAccepted {accepted:?} for {:?}",
            o.admission
        );
    }
    if reports_ready(d) && o.paused {
        let running = o.stateful_set.as_ref().map_or(0, |set| set.replicas);
        hold!(
            running > 0 && (0..running).all(|ordinal| o.broker(ordinal).is_some_and(well)),
            "paused and Ready with a broker that is not well"
        );
    } else if reports_ready(d) {
        ready_holds(o)?;
    }
    // No watch reports that a broker becomes healthy if its pod stayed ready the whole time.
    let unheard = |b: &Broker| !well(b) && b.pod.as_ref().is_some_and(Pod::is_up);
    let held =
        refused || d.reason == Reason::WaitingForDeletion || (o.paused && o.stateful_set.is_none());
    if o.deletion.is_none() && !held && d.steps.is_empty() && in_range().any(unheard) {
        hold!(
            d.requeue.is_some(),
            "a broker that is not known to be well is never looked at again"
        );
    }
    for step in &d.steps {
        records_stay(o, step)?;
        steps::step_holds(o, step, at)?;
    }
    // No dead end: the decision acts, waits, needs manual action, or reports a broker's fault.
    let moves = !d.steps.is_empty() || !d.blocked_by.is_empty() || d.requeue.is_some();
    let trouble =
        in_range().any(|b| matches!(diagnosis::diagnose(b, at), diagnosis::Health::Faulty(..)));
    let rests = reports_ready(d)
        || o.paused
        || refused
        || trouble
        || (o.deletion.is_some() && !o.finalizer);
    hold!(moves || rests, "a dead end: {} {}", d.phase, d.reason);
    Ok(())
}

/// A Ready cluster is silent, except that it retries a refused expansion, and polls for a Secret or a
/// quota that its refused spec needs. No watch reports those.
fn without_retries(o: &Observation, d: &Decision<Step>) -> Decision<Step> {
    use Reason::{CertificateInvalid, CertificateNotTrusted, PodCheckFailed, PrerequisiteMissing};
    let is_due = |claim: &Claim| claim.refused.as_ref().is_some_and(|it| it.retry);
    let mut quiet = d.clone();
    quiet.steps.retain(|step| match step {
        Step::TryExpansion { claim, .. } | Step::ExpandVolume { claim, .. } => {
            !o.claims().any(|it| it.name == *claim && is_due(it))
        }
        _ => true,
    });
    let polls = o.admission.refusals().iter().any(|it| {
        matches!(
            it.reason,
            CertificateInvalid | CertificateNotTrusted | PodCheckFailed | PrerequisiteMissing
        )
    });
    quiet.requeue.take_if(|_| polls || quiet.steps != d.steps);
    quiet
}

/// No step stops a broker whose claim is terminating, because its records would be deleted.
fn records_stay(o: &Observation, step: &Step) -> Result<(), String> {
    let cluster_goes = o
        .deletion
        .is_some_and(|x| x.reclaim == ReclaimPolicy::Delete);
    for broker in o
        .brokers
        .iter()
        .filter(|b| !cluster_goes && b.pod.as_ref().is_some_and(|pod| !pod.terminating))
    {
        let Some(claim) = broker
            .claim
            .as_ref()
            .filter(|claim| claim.deleting && claim.bound)
        else {
            continue;
        };
        let emptied = broker.ordinal >= o.replicas && claim.empty_since.is_some();
        let stops = match step {
            Step::RestartPod { ordinal, .. } | Step::DeletePod { ordinal, .. } => {
                *ordinal == broker.ordinal
            }
            Step::Scale { replicas, .. } => *replicas <= broker.ordinal,
            _ => step.name() == "DeleteStatefulSet" || step.name() == "OrphanStatefulSet",
        };
        hold!(
            emptied || !stops,
            "{} goes with all its records by {step:?}",
            claim.name
        );
    }
    Ok(())
}

fn reports_ready(d: &Decision<Step>) -> bool {
    d.condition(ConditionType::Ready)
        .is_some_and(|c| c.status == ConditionStatus::True)
}

/// Ready requires everything to match the spec.
fn ready_holds(o: &Observation) -> Result<(), String> {
    let in_range = || o.brokers.iter().filter(|b| b.ordinal < o.replicas);
    hold!(
        in_range().count() == o.replicas as usize && in_range().all(well),
        "Ready with a broker that is not well"
    );
    let goes = |b: &Broker| {
        b.claim
            .as_ref()
            .is_some_and(|claim| claim.deleting && claim.bound)
    };
    hold!(
        !in_range().any(goes),
        "Ready with a volume that goes when its broker stops"
    );
    let wanted = o
        .stateful_set
        .as_ref()
        .and_then(|set| set.update_revision.as_deref());
    hold!(wanted.is_some(), "Ready without a known revision");
    hold!(
        in_range().all(|b| b.pod.as_ref().map(|p| p.revision.as_str()) == wanted),
        "Ready with an outdated broker"
    );
    let as_wanted = |p: &Presence| matches!(p, Presence::Current | Presence::Stale);
    hold!(
        o.objects.iter().all(|(_, p)| as_wanted(p)),
        "Ready with objects not as wanted"
    );
    if o.capabilities.clustering {
        hold!(in_range().any(leads), "Ready without a leader");
        hold!(
            in_range().all(|b| knows_of(b) == Some(&members(o.replicas))),
            "Ready before all are voters"
        );
        hold!(o.formed, "Ready before the formation is noted");
        let beyond = |b: &Broker| b.ordinal >= o.replicas && b.pod.is_some();
        hold!(
            !o.brokers.iter().any(beyond),
            "Ready while a broker is there that is not wanted"
        );
        hold!(
            o.stateful_set
                .as_ref()
                .is_some_and(|s| s.replicas == o.replicas),
            "Ready with another number"
        );
        hold!(o.moves.is_empty(), "Ready while replicas are on the move");
    }
    for p in partitions(o)? {
        hold!(
            p.leader.is_some() && p.replicas.iter().all(|r| p.in_sync.contains(r)),
            "Ready with a partition out of sync"
        );
    }
    Ok(())
}
