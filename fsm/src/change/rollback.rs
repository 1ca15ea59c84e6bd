//! Decides whether a failed rollout returns to the last good revision, and what it takes along.

use super::access::Logins;
use super::generation::Feature;
use super::history::{Halt, History};
use super::inputs::{Answers, Inputs, Query};
use super::parts;
use super::pod_check::DryRun;
use super::release::{has_halt_ended, may_return};
use super::revision::Revision;
use super::unverified::Unverified;
use super::verdict::{Strategy, has_failed_to_start, has_missed_start};
use super::workload::{Part, Workload};
use crate::reconcile::Group;
use crate::status::Reason;

/// Returns true if the only pod cannot return to the last good revision: the commit that replaced it may
/// have deleted its Secrets or its service account. Asks nothing until a rollback is due or under way.
pub(super) fn is_blocked<R: Revision>(
    history: &History<R>,
    requested: &R,
    inputs: &Inputs<'_>,
    answers: &Answers<R>,
) -> Result<bool, Query<R>> {
    let (Some(last_good), Some(accepted)) = (&history.last_good, &history.accepted) else {
        return Ok(false);
    };
    if last_good.strategy() == Strategy::Rolling {
        return Ok(false);
    }
    // Only the proxy hides aborted records, so then only the spec may take it away.
    let must_keep_proxy =
        inputs.has_aborted_records && Group::Proxy.is_on(Reason::TransactionsInUse);
    if must_keep_proxy && accepted.hides_aborted_records() && !last_good.hides_aborted_records() {
        return Ok(true);
    }
    if last_good.has_same_spec(requested) || !Group::Rollback.is_on(Reason::PrerequisiteMissing) {
        return Ok(false);
    }
    let is_due = match &inputs.start.broker {
        None => inputs.lacks_pod,
        Some(pod) => {
            let is_rolled_back = history
                .halt
                .as_ref()
                .is_some_and(|it| it.revision != pod.revision);
            // The earlier pod gets its whole deadline, so that two templates that crash alternate slowly.
            if is_rolled_back && has_missed_start(pod, inputs.now) && !inputs.start.has_served {
                return Ok(true);
            }
            has_failed_to_start(pod, inputs.now) || is_rolled_back && pod.is_backing_off()
        }
    };
    if !is_due {
        return Ok(false);
    }
    let lacks_reference = answers
        .lacks_reference
        .ok_or_else(|| Query::References(last_good.clone()))?;
    Ok(lacks_reference || matches!(answers.dry_run(last_good)?, DryRun::Refused(_)))
}

/// Returns the accepted revision, if it has a different pod than the last good one.
pub(super) fn unverified<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    is_blocked: bool,
    inputs: &Inputs<'_>,
) -> Option<Unverified> {
    let last_good = history.last_good.as_ref()?;
    let accepted = history.accepted.as_ref().filter(|it| *it != last_good)?;
    let id = workload.rollout_id(accepted);
    if id == workload.rollout_id(last_good) {
        return None;
    }
    let upgrade_from = history.upgrade_from.as_ref();
    let obstacle = if may_return(
        last_good.release(),
        accepted.release(),
        upgrade_from,
        inputs.brokers,
    ) {
        is_blocked.then_some("the earlier pod cannot start or would show aborted records")
    } else {
        Some("the new version may have changed the files on the volume")
    };
    Some(Unverified {
        id,
        fields: workload.changed_fields(last_good, accepted),
        obstacle,
    })
}

/// Returns the recorded halt, unless its broker has recovered, in which case the rollout resumes.
pub(super) fn standing_halt<'a, R: Revision>(
    history: &'a History<R>,
    requested: &R,
    rollout_id: &str,
    inputs: &Inputs<'_>,
) -> Option<&'a Halt> {
    let halt = history.halt.as_ref()?;
    let failed = if halt.template == rollout_id {
        requested
    } else {
        history.accepted.as_ref()?
    };
    let last_good = history.last_good.as_ref()?.release();
    let pod = (halt.broker, halt.revision.as_str());
    (!has_halt_ended(last_good, failed.release(), pod, inputs.brokers)).then_some(halt)
}

/// Returns the revision that runs during a halt: the last good one, with the narrower network and logins of
/// both, and with the last accepted value of each setting that does not depend on the pod.
pub(super) fn target<W: Workload>(
    workload: &W,
    history: &History<W::Revision>,
    halt: &Halt,
) -> Option<W::Revision> {
    let mut target = history.last_good.clone()?;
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
    if !Group::Access.is_on(Reason::RolloutHalted) {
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
    last_good: &W::Revision,
    newer: &W::Revision,
) -> Option<Logins> {
    let wanted = workload
        .logins(newer)
        .filter(|_| last_good.needs().proxy_can_check_logins)?;
    if let Some(before) = workload.logins(last_good) {
        return wanted.and(before);
    }
    // A proxy that has run can check passwords too, but certificates need their Secrets.
    let options = last_good.options();
    let has_proxy = options.proxy_image.is_some() && options.generation.has(Feature::ProducerIds);
    (has_proxy && !wanted.by_certificate).then_some(wanted)
}
