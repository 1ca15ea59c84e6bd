//! Reports brokers that have started without their records, in every phase, until a person confirms it.

use rivven_contract::keys;

use super::copies;
use crate::cluster::observation::{Observation, canary};
use crate::cluster::plan::{Plan, formation};
use crate::phase::Kind;
use crate::status::{ConditionType, Confirmation, Finding, Reason, Record};

/// The loss is an outage while the broker is up. Otherwise the cluster keeps the planners' `reason`, which
/// says why it is not. So it does for a deleted claim, whose records can still be saved.
pub(crate) fn records_gone(observed: &Observation, reason: Reason) -> Option<Finding> {
    let canary = &observed.recovery.canary;
    let state = canary.state();
    let lost_at = state.lost_at?.format("%Y-%m-%d %H:%M UTC");
    if canary.probe.is_none() && reason == Reason::AsWanted {
        // The broker is up and is not probed, so the cluster no longer has a canary.
        return None;
    }
    let confirmation = Confirmation::set(keys::CONFIRM_LOSS, &state.loss_id(&observed.meta)?);
    let confirm = command(&confirmation, observed);
    let (seen, action) = match state.found_instead {
        Some(topic) => (
            if canary::suffix(&topic, &observed.meta.uid).is_some() {
                format!(
                    "broker 0 has started on an earlier volume of this cluster, which has the topic {topic} instead of the current canary, so the records since the empty start or the rebuild are missing"
                )
            } else {
                format!(
                    "broker 0 has started on another cluster's volume, which has the topic {topic} instead of this cluster's canary; it may be the volume that you have recovered, or an old snapshot"
                )
            },
            format!(
                "check its records; confirming keeps them, creates the missing topics, and lets records and restore points expire again; to confirm that this is the right volume: {confirm}"
            ),
        ),
        None => (
            format!("the records are gone: broker 0 started without them at {lost_at}"),
            format!(
                "{}; to confirm the loss and continue: {confirm}",
                copies::after_empty_start(observed)
            ),
        ),
    };
    let loss = Finding::new(Reason::RecordsGone, seen)
        .with_action(action)
        .confirmed_by(confirmation);
    let is_outage =
        canary.probe.is_some() && !matches!(reason, Reason::VolumeClaimDeleted | Reason::Stopped);
    Some(if is_outage { loss.outage() } else { loss })
}

/// Offers the empty start to a cluster that waits for its lost volume. `cause` is what the planners report. A
/// recovery that can still finish gets no such offer.
pub(crate) fn volume_lost(observed: &Observation, cause: &Finding) -> Option<Finding> {
    let rebuild = &observed.recovery.rebuild;
    let is_recovering = observed.recovery.request.is_some() && rebuild.backup_problem.is_none();
    if cause.reason() != Reason::VolumeLost || observed.spec.paused || is_recovering {
        return None;
    }
    let confirmation =
        Confirmation::set(keys::CONFIRM_LOSS, &rebuild.stage.loss_id(&observed.meta)?);
    let finding = Finding::new(Reason::VolumeLost, cause.summary()).fault();
    let copies = copies::after_lost_volume(observed);
    // Both losses have the same condition, and the alert of the earlier one would end with its reason there.
    if let Some(earlier) = observed.recovery.canary.state().loss_id(&observed.meta) {
        let confirm = command(&Confirmation::set(keys::CONFIRM_LOSS, &earlier), observed);
        return Some(finding.with_action(format!(
            "{copies}; to start an empty broker instead, first confirm the earlier loss: {confirm}"
        )));
    }
    let action = format!(
        "{copies}; to give the records up and start an empty broker, which reuses their offsets: {}",
        command(&confirmation, observed)
    );
    let finding = finding.in_condition(ConditionType::RecordsPresent);
    Some(finding.with_action(action).confirmed_by(confirmation))
}

pub(crate) fn lost_membership(observed: &Observation) -> Option<Finding> {
    match formation::plan(observed) {
        Plan::Stalled(cause) if Reason::MembershipLost == cause.reason => Some(
            Finding::from(cause)
                .with_action(after_lost_membership(observed))
                .confirmed_by(observed.meta.confirmation(Record::Formed)),
        ),
        _ => None,
    }
}

pub(crate) fn after_lost_membership(observed: &Observation) -> String {
    let restore = copies::restore(observed);
    match observed.meta.confirmation(Record::Formed) {
        Some(confirmation) => format!(
            "to confirm the loss and form an empty cluster: {}; {restore}",
            command(&confirmation, observed)
        ),
        None => restore,
    }
}

fn command(confirmation: &Confirmation, observed: &Observation) -> String {
    confirmation.command(Kind::Cluster, observed.meta.key())
}
