//! Decides whether a failed rollout returns to the proven revision, and what it takes along.

use super::access::{Logins, Network};
use super::containers::must_keep_proxy;
use super::generation::Feature;
use super::history::{Halt, History};
use super::inputs::{Answers, Ask, Facts};
use super::revision::Revision;
use super::workload::Workload;
use crate::cluster::pod_check::DryRun;
use crate::cluster::rollback::{has_halt_ended, has_missed_start, may_return};
use crate::guard::is_on;
use crate::reason::Reason;

/// Returns true if the only pod cannot return to the proven revision: the commit that replaced it may
/// have deleted its Secrets or its service account. Asks nothing until a rollback is due or under way.
pub(super) fn is_blocked<R: Revision>(
    history: &History<R>,
    requested: &R,
    facts: &Facts<'_>,
    answers: &Answers<R>,
) -> Result<bool, Ask<R>> {
    let (Some(proven), Some(accepted)) = (&history.proven, &history.accepted) else {
        return Ok(false);
    };
    if proven.release().replicas != 1 {
        return Ok(false);
    }
    if must_keep_proxy(facts) && accepted.hides_aborted_records() && !proven.hides_aborted_records()
    {
        return Ok(true);
    }
    if proven.has_same_spec(requested) || !is_on::<Halt>(Reason::PrerequisiteMissing) {
        return Ok(false);
    }
    let is_due = match &facts.start.broker {
        None => facts.lacks_pod,
        Some(pod) => {
            let is_rolled_back = history
                .halt
                .as_ref()
                .is_some_and(|it| it.revision != pod.revision);
            let is_late = has_missed_start(pod, facts.now);
            if is_rolled_back && is_late && !facts.start.has_served {
                return Ok(true);
            }
            is_late || is_rolled_back && pod.is_backing_off()
        }
    };
    if !is_due {
        return Ok(false);
    }
    let lacks_reference = answers
        .lacks_reference
        .ok_or_else(|| Ask::References(proven.clone()))?;
    Ok(lacks_reference || matches!(answers.dry_run(proven)?, DryRun::Refused(_)))
}

/// Returns true if the accepted revision has a different pod than the proven one, and may return to it.
pub(super) fn is_possible<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    facts: &Facts<'_>,
) -> bool {
    let (Some(proven), Some(accepted)) = (&history.proven, &history.accepted) else {
        return false;
    };
    may_return(
        proven.release(),
        accepted.release(),
        history.upgrade_from.as_ref(),
        facts.brokers,
    ) && proven != accepted
        && workload.rollout_id(proven) != workload.rollout_id(accepted)
}

/// Returns the halt while the spec still requests its rollout, and the broker is not available on that
/// template. If the broker recovers late, the rollout resumes.
pub(super) fn active_halt<'a, R: Revision>(
    history: &'a History<R>,
    requested: &R,
    rollout_id: &str,
    facts: &Facts<'_>,
) -> Option<&'a Halt> {
    let halt = history
        .halt
        .as_ref()
        .filter(|it| it.template == rollout_id)?;
    let proven = history.proven.as_ref()?.release();
    let failed = (halt.broker, halt.revision.as_str());
    (!has_halt_ended(proven, requested.release(), failed, facts.brokers)).then_some(halt)
}

/// Returns the revision that runs during a halt: the proven one, with the narrower network and logins of
/// both, and with the newer settings that decide which records are kept.
pub(super) fn target<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    halt: &Halt,
) -> Option<W::Revision> {
    let mut target = history.proven.clone()?;
    let Some(newer) = &history.accepted else {
        return Some(target);
    };
    workload.set_retention(&mut target, newer);
    if !is_on::<Network>(Reason::RolloutHalted) {
        return Some(target);
    }
    let network = workload.network(newer).within(workload.network(&target));
    workload.set_network(&mut target, newer, network);
    let is_single = newer.release().replicas == 1;
    // Other logins are another template, and a halt restarts none of several brokers.
    let Some(logins) = stricter_logins(workload, &target, newer).filter(|_| is_single) else {
        return Some(target);
    };
    let mut stricter = target.clone();
    workload.set_logins(&mut stricter, newer, logins);
    // To turn logins on may be just what has failed.
    let has_failed = workload.rollout_id(&stricter) == halt.template;
    Some(if has_failed { target } else { stricter })
}

fn stricter_logins<W: Workload>(
    workload: &W,
    proven: &W::Revision,
    newer: &W::Revision,
) -> Option<Logins> {
    let wanted = workload
        .logins(newer)
        .filter(|_| proven.needs().proxy_can_check_logins)?;
    if let Some(before) = workload.logins(proven) {
        return wanted.and(before);
    }
    // A proxy that has run can check passwords too, but certificates need their Secrets.
    let variant = proven.variant();
    let has_proxy = variant.proxy_image.is_some() && variant.generation.has(Feature::ProducerIds);
    (has_proxy && !wanted.by_certificate).then_some(wanted)
}
