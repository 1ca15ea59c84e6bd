//! Decides whether a failed rollout returns to the proven revision, and what it takes along.

use super::access::{Logins, Network};
use super::generation::Feature;
use super::history::{Halt, History};
use super::inputs::{Answers, Ask, Facts};
use super::parts;
use super::pod_check::DryRun;
use super::release::{has_halt_ended, may_return};
use super::revision::Revision;
use super::start::Start;
use super::unproven::Unproven;
use super::verdict::{Strategy, has_failed_to_start, has_missed_start};
use super::workload::{Part, Workload};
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
    if proven.strategy() == Strategy::Rolling {
        return Ok(false);
    }
    // Only the proxy hides aborted records, so then only the spec may take it away.
    let must_keep_proxy = facts.has_aborted_records && is_on::<Start>(Reason::TransactionsInUse);
    if must_keep_proxy && accepted.hides_aborted_records() && !proven.hides_aborted_records() {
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
            // The earlier pod gets its whole deadline, so that two templates that crash alternate slowly.
            if is_rolled_back && has_missed_start(pod, facts.now) && !facts.start.has_served {
                return Ok(true);
            }
            has_failed_to_start(pod, facts.now) || is_rolled_back && pod.is_backing_off()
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

/// Returns the accepted revision, if it has a different pod than the proven one.
pub(super) fn unproven<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    is_blocked: bool,
    facts: &Facts<'_>,
) -> Option<Unproven> {
    let proven = history.proven.as_ref()?;
    let accepted = history.accepted.as_ref().filter(|it| *it != proven)?;
    let id = workload.rollout_id(accepted);
    if id == workload.rollout_id(proven) {
        return None;
    }
    let upgrade_from = history.upgrade_from.as_ref();
    let obstacle = if may_return(
        proven.release(),
        accepted.release(),
        upgrade_from,
        facts.brokers,
    ) {
        is_blocked.then_some("the earlier pod cannot start or would show aborted records")
    } else {
        Some("the new version may have changed the files on the volume")
    };
    Some(Unproven {
        id,
        fields: workload.changed_fields(proven, accepted),
        obstacle,
    })
}

/// Returns the recorded halt, unless its broker has recovered, in which case the rollout resumes.
pub(super) fn standing_halt<'a, R: Revision>(
    history: &'a History<R>,
    requested: &R,
    rollout_id: &str,
    facts: &Facts<'_>,
) -> Option<&'a Halt> {
    let halt = history.halt.as_ref()?;
    let failed = if halt.template == rollout_id {
        requested
    } else {
        history.accepted.as_ref()?
    };
    let proven = history.proven.as_ref()?.release();
    let pod = (halt.broker, halt.revision.as_str());
    (!has_halt_ended(proven, failed.release(), pod, facts.brokers)).then_some(halt)
}

/// Returns the revision that runs during a halt: the proven one, with the narrower network and logins of
/// both, and with the last accepted value of each setting that does not depend on the pod.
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
    let independent = [
        Part::Replicas,
        Part::Schedule,
        Part::DisruptionBudget,
        Part::Monitoring,
    ];
    parts::copy(workload, &mut target, newer, &independent);
    if !is_on::<Network>(Reason::RolloutHalted) {
        return Some(target);
    }
    parts::narrow_network(workload, &mut target, newer);
    let is_single = newer.strategy() == Strategy::Recreate;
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
