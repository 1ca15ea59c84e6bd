//! Chooses `status.reason`. It is all that plain `kubectl get` shows besides the phase, so it names what a person must
//! act on: first an outage or a loss, then a refusal, then a risk, and last what the operator waits for or works on.

use super::finding::Finding;
use super::reasons::{Rank, Reason, Severity};
use crate::phase::Phase;

/// Returns the finding that gives the reason. `headline` explains the phase, and `findings` are sorted by urgency.
pub(super) fn shown<'a>(
    headline: &'a Finding,
    findings: &[&'a Finding],
    phase: Phase,
) -> &'a Finding {
    let least = least_rank_to_replace(headline, findings, phase);
    // These waits can make an object Degraded. They must not hide a refusal, not even that of one connector or ACL,
    // which has a lower rank than that of a whole spec.
    let yields_to_refusal = phase != Phase::Terminating
        && matches!(headline.reason, Reason::ClusterNotReady | Reason::Paused);
    let is_urgent = |it: &Finding| {
        least.is_some_and(|least| it.rank >= least) || yields_to_refusal && it.is_refusal()
    };
    // A finding that only waits would say no more than the progress that it hides.
    let adds_something = |it: &Finding| headline.reason == Reason::AsWanted || !is_waiting(it);
    let mut findings = findings.iter().copied();
    findings
        .find(|it| is_urgent(it) && adds_something(it))
        .filter(|it| it.reason != headline.reason)
        .unwrap_or(headline)
}

/// Returns `None` if no rank is enough to replace the headline.
fn least_rank_to_replace(headline: &Finding, findings: &[&Finding], phase: Phase) -> Option<Rank> {
    let is_refusal = |it: &&Finding| it.is_refusal() && it.reason == headline.reason;
    match headline.reason {
        Reason::AsWanted => Some(Rank::Check),
        // The plugin acts on these.
        Reason::VolumeLost | Reason::RestoreFailed | Reason::Stopped | Reason::ClusterStopped => {
            None
        }
        _ if phase == Phase::Terminating => None,
        // The cluster's own row reports the outage.
        Reason::ClusterNotReady => Some(Rank::Refusal),
        _ if !headline.is_fault() && findings.iter().any(is_refusal) => Some(Rank::Loss),
        _ if phase == Phase::Degraded => None,
        _ if is_waiting(headline) => Some(Rank::Risk),
        _ if headline.rank == Rank::Risk => Some(Rank::Refusal),
        _ => Some(Rank::Loss),
    }
}

/// Whether it is normal, was chosen, or follows from another object's fault.
fn is_waiting(finding: &Finding) -> bool {
    finding.reason.severity() == Severity::NoAlert
}
