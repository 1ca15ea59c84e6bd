//! Reports brokers that have started without their records, in every phase, until a person confirms it.

use super::copies;
use crate::cluster::plan::{Facts, Plan, formation};
use crate::phase::Kind;
use crate::status::{ConditionType, Confirmation, Finding, Reason};

/// The loss is an outage while the broker is up. Otherwise the cluster keeps the planners' `reason`, which
/// says why it is not. So it does for a deleted claim, whose records can still be saved.
pub fn records_gone(facts: &Facts<'_>, reason: Reason) -> Option<Finding> {
    let canary = facts.canary;
    let state = canary.state();
    let lost_at = state.lost_at?.format("%Y-%m-%d %H:%M UTC");
    if canary.probe.is_none() && reason == Reason::AsWanted {
        // The broker is up and is not probed, so the cluster no longer has a canary.
        return None;
    }
    let confirmation = Confirmation::delete(Confirmation::CANARY);
    let confirm = command(&confirmation, facts);
    let (seen, action) = match state.found_instead {
        Some(topic) => (
            format!(
                "broker 0 has started on another cluster's volume, which has the topic {topic} instead of this cluster's canary; it may be the volume that you have recovered, or an old snapshot"
            ),
            format!(
                "check its records; confirming keeps them, creates the missing topics, and lets records and restore points expire again; to confirm that this is the right volume: {confirm}"
            ),
        ),
        None => (
            format!("the records are gone: broker 0 started without them at {lost_at}"),
            format!(
                "{}; to confirm the loss and continue: {confirm}",
                copies::after_empty_start(facts)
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
pub fn volume_lost(facts: &Facts<'_>, cause: &Finding) -> Option<Finding> {
    let rebuild = &facts.operations.rebuild;
    let is_recovering = facts.recovery.is_some() && rebuild.backup_problem.is_none();
    if cause.reason() != Reason::VolumeLost || facts.observed.paused || is_recovering {
        return None;
    }
    let confirmation = Confirmation::set(Confirmation::LOSS, &rebuild.stage.loss_id()?);
    let action = format!(
        "{}; to give the records up and start an empty broker, which reuses their offsets: {}",
        copies::after_lost_volume(facts),
        command(&confirmation, facts)
    );
    let finding = Finding::new(Reason::VolumeLost, cause.summary())
        .in_condition(ConditionType::RecordsPresent)
        .with_action(action);
    Some(finding.confirmed_by(confirmation).fault())
}

pub fn lost_membership(facts: &Facts<'_>) -> Option<Finding> {
    match formation::plan(facts.observed) {
        Plan::NeedsPerson(cause) if Reason::MembershipLost == cause.reason => Some(
            Finding::from(cause)
                .with_action(after_lost_membership(facts))
                .confirmed_by(Confirmation::delete(Confirmation::FORMED)),
        ),
        _ => None,
    }
}

pub fn after_lost_membership(facts: &Facts<'_>) -> String {
    format!(
        "to confirm the loss and form an empty cluster: {}; {}",
        command(&Confirmation::delete(Confirmation::FORMED), facts),
        copies::restore(facts)
    )
}

fn command(confirmation: &Confirmation, facts: &Facts<'_>) -> String {
    confirmation.command(Kind::Cluster, facts.key)
}
