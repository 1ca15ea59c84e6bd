//! Invariants that every decision must satisfy.

mod members;
pub mod permissions;
mod status;
mod steps;
mod whole;

use crate::common::decide::Foreground;
use rivven_fsm::cluster::{Observation, ReclaimPolicy, Step, diagnosis};
use rivven_fsm::facts::{Admission, Broker, Claim, Pod, Presence};
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};
use rivven_fsm::{Kind, Phase};

use self::members::{knows_of, leads, lowers, partitions};
pub use self::status::{failures_hold, is_silent, is_valid, job_is_sound, sound, status_holds};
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

/// Checks the invariants of a decision for a cluster.
pub fn cluster_holds(o: &Observation, d: &Decision<Step>) -> Result<(), String> {
    let at = now();
    status_holds(
        Kind::Cluster,
        o.meta.last_phase,
        o.deletion.is_some(),
        d.status(),
    )?;
    if d.status().phase() == Phase::Ready {
        only_retries(o, d)?;
    }
    let disruptive = d
        .foreground()
        .filter(|step| step.is_disruptive() || lowers(o, step))
        .count();
    hold!(disruptive <= 1, "{disruptive} disruptive steps at once");
    let in_range = || o.brokers.iter().filter(|b| b.ordinal < o.spec.replicas);
    let refused = matches!(o.admission.outcome, Admission::Refused(_));
    if o.deletion.is_none() {
        hold!(
            !(o.spec.paused || refused) || d.steps().is_empty(),
            "a step while paused or refused"
        );
        for kind in [
            ConditionType::Progressing,
            ConditionType::Degraded,
            ConditionType::SpecAccepted,
        ] {
            hold!(
                d.status().condition(kind).is_some(),
                "no condition {kind:?}"
            );
        }
        let accepted = d
            .status()
            .condition(ConditionType::SpecAccepted)
            .map(|c| c.status);
        hold!(
            accepted == Some((o.admission.outcome == Admission::Accepted).into()),
            "SpecAccepted {accepted:?} for {:?}",
            o.admission.outcome
        );
    }
    if reports_ready(d) && o.spec.paused {
        let running = o
            .objects
            .stateful_set
            .as_ref()
            .map_or(0, |set| set.replicas);
        hold!(
            running > 0 && (0..running).all(|ordinal| o.broker(ordinal).is_some_and(well)),
            "paused and Ready with a broker that is not well"
        );
    } else if reports_ready(d) {
        ready_holds(o)?;
    }
    // No watch reports that a broker becomes healthy if its pod stayed ready the whole time.
    let unheard = |b: &Broker| !well(b) && b.pod.as_ref().is_some_and(Pod::is_up);
    let held = refused
        || d.status().cause() == Reason::WaitingForDeletion
        || (o.spec.paused && o.objects.stateful_set.is_none());
    if o.deletion.is_none() && !held && d.steps().is_empty() && in_range().any(unheard) {
        hold!(
            d.requeue().is_some(),
            "a broker that is not known to be well is never looked at again"
        );
    }
    for step in &d.only_foreground() {
        records_stay(o, step)?;
        steps::step_holds(o, step, at)?;
    }
    // No dead end: the decision acts, waits, needs manual action, or reports a broker's fault.
    let moves =
        !d.steps().is_empty() || !d.status().blocked_by().is_empty() || d.requeue().is_some();
    let trouble =
        in_range().any(|b| matches!(diagnosis::diagnose(b, at), diagnosis::Health::Faulty(..)));
    let rests = reports_ready(d)
        || o.spec.paused
        || refused
        || trouble
        || (o.deletion.is_some() && !o.finalizer);
    hold!(
        moves || rests,
        "a dead end: {} {}",
        d.status().phase(),
        d.status().reason()
    );
    Ok(())
}

/// A Ready cluster is silent, except that it retries a refused expansion, and polls for a Secret or a
/// quota that its refused spec needs. No watch reports those.
fn only_retries(o: &Observation, d: &Decision<Step>) -> Result<(), String> {
    use rivven_fsm::status::Reason::{
        CertificateInvalid, CertificateNotTrusted, PodCheckFailed, PrerequisiteMissing,
    };
    let is_due = |claim: &Claim| claim.refused.as_ref().is_some_and(|it| it.retry);
    let mut others = d.steps().to_vec();
    others.retain(|step| match step {
        Step::TryExpansion { claim, .. } | Step::ExpandVolume { claim, .. } => {
            !o.claims().any(|it| it.name == *claim && is_due(it))
        }
        _ => true,
    });
    let polls = o.admission.outcome.refusals().iter().any(|it| {
        matches!(
            it.reason,
            CertificateInvalid | CertificateNotTrusted | PodCheckFailed | PrerequisiteMissing
        )
    });
    let requeue = d.requeue().filter(|_| !polls && others == d.steps());
    is_silent(Kind::Cluster, &others, requeue)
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
        let emptied = broker.ordinal >= o.spec.replicas && claim.empty_since.is_some();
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
    d.status()
        .condition(ConditionType::Ready)
        .is_some_and(|c| c.status == ConditionStatus::True)
}

/// Ready requires everything to match the spec.
fn ready_holds(o: &Observation) -> Result<(), String> {
    let in_range = || o.brokers.iter().filter(|b| b.ordinal < o.spec.replicas);
    hold!(
        in_range().count() == o.spec.replicas as usize && in_range().all(well),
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
        .objects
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
        o.objects.compared.iter().all(|(_, p)| as_wanted(p)),
        "Ready with objects not as wanted"
    );
    if o.spec.capabilities.clustering {
        hold!(in_range().any(leads), "Ready without a leader");
        hold!(
            in_range().all(|b| knows_of(b) == Some(&members(o.spec.replicas))),
            "Ready before all are voters"
        );
        hold!(o.membership.formed, "Ready before the formation is noted");
        let beyond = |b: &Broker| b.ordinal >= o.spec.replicas && b.pod.is_some();
        hold!(
            !o.brokers.iter().any(beyond),
            "Ready while a broker is there that is not wanted"
        );
        hold!(
            o.objects
                .stateful_set
                .as_ref()
                .is_some_and(|s| s.replicas == o.spec.replicas),
            "Ready with another number"
        );
        hold!(
            o.membership.moves.is_empty(),
            "Ready while replicas are on the move"
        );
    }
    for p in partitions(o)? {
        hold!(
            p.leader.is_some() && p.replicas.iter().all(|r| p.in_sync.contains(r)),
            "Ready with a partition out of sync"
        );
    }
    Ok(())
}
