//! The condition `VolumesFilling`, which warns before a full disk makes a broker reject writes.

use chrono::{DateTime, SecondsFormat, Utc};

use crate::cluster::observation::{GuardedDisk, Observation};
use crate::cluster::plan::storage::{self, Policy};
use crate::facts::{Broker, Claim, PERCENT_STEP, Usage};
use crate::status::{ConditionStatus, ConditionType, Finding, Reason};

/// The usage, in percent, at which a volume counts as filling.
const FILLING: u32 = 80;

/// Reports how full the volumes are, if the operator reads their usage.
pub(crate) fn volumes_filling(observed: &Observation, policy: &Policy) -> Option<Finding> {
    let kind = ConditionType::VolumesFilling;
    if let Some((reason, message)) = filling(observed, policy) {
        let seen = format!(
            "{message}. {}{}",
            reason.remedy(),
            next_growth(observed, policy)
        );
        let finding = Finding::new(reason, seen).with_summary(message);
        return Some(if grows_by_itself(observed, policy) {
            finding
        } else {
            finding.ending_in_outage()
        });
    }
    if observed.claims().all(|claim| claim.usage == Usage::NotRead) {
        return None;
    }
    // A volume whose usage cannot be read may be full.
    if let Some(why) = observed.desired_brokers().find_map(unknown) {
        let reason = Reason::VolumeFiguresMissing;
        return Some(Finding::state(
            kind,
            ConditionStatus::Unknown,
            reason,
            format!("{why}. {}", reason.remedy()),
        ));
    }
    let fullest = observed.claims().filter_map(percent).max()?;
    let message = format!("no volume is more than {} % full", fullest + PERCENT_STEP);
    Some(Finding::state(
        kind,
        ConditionStatus::False,
        Reason::AsWanted,
        message,
    ))
}

fn percent(claim: &Claim) -> Option<u32> {
    Some(claim.usage.known()?.percent)
}

fn filling(observed: &Observation, policy: &Policy) -> Option<(Reason, String)> {
    let threshold = threshold(observed, policy);
    let describe = |claim: &Claim| {
        let percent = percent(claim).filter(|it| *it >= threshold)?;
        Some(format!("{} is {percent} % full", claim.name))
    };
    let filling: Vec<String> = observed.claims().filter_map(describe).collect();
    let reason = if is_at_maximum(observed) {
        Reason::VolumesAtMaximum
    } else {
        Reason::VolumesFilling
    };
    (!filling.is_empty()).then(|| (reason, filling.join(", ")))
}

/// With automatic expansion, volumes are reported only if the expansion does not help.
fn threshold(observed: &Observation, policy: &Policy) -> u32 {
    let growing = observed
        .spec
        .auto_expand
        .filter(|_| !is_at_maximum(observed) && resting_until(observed, policy).is_none());
    growing.map_or(FILLING, |auto| {
        auto.at_percent
            .saturating_add(PERCENT_STEP)
            .clamp(FILLING, 95)
    })
}

/// Returns the action that gives the broker more space, and deletes none of its records.
pub(crate) fn how_to_add_space(observed: &Observation, disk: &GuardedDisk) -> &'static str {
    if disk.is_shared {
        "make room on the file system that the volume shares, such as the node's disk"
    } else if is_at_maximum(observed) {
        "raise storage.autoExpand.max"
    } else {
        "raise storage.size"
    }
}

/// Whether the volumes get more space without a person, and without a wait for a maintenance window.
fn grows_by_itself(observed: &Observation, policy: &Policy) -> bool {
    let is_too_small = |claim: &Claim| {
        claim
            .capacity
            .is_some_and(|it| it < observed.spec.storage_bytes)
    };
    let may_grow = observed.spec.auto_expand.is_some() && !is_at_maximum(observed);
    policy.is_online() && (may_grow || observed.claims().any(is_too_small))
}

fn is_at_maximum(observed: &Observation) -> bool {
    observed
        .spec
        .auto_expand
        .is_some_and(|auto| observed.spec.storage_bytes >= auto.max_bytes)
}

/// The end of the cooldown after an expansion. `None` for online expansion, whose cooldown is too short
/// to report.
fn resting_until(observed: &Observation, policy: &Policy) -> Option<DateTime<Utc>> {
    storage::cooldown_end(observed, policy).filter(|_| !policy.is_online())
}

fn next_growth(observed: &Observation, policy: &Policy) -> String {
    let grows_again = observed.spec.auto_expand.is_some() && !is_at_maximum(observed);
    let Some(until) = resting_until(observed, policy).filter(|_| grows_again) else {
        return String::new();
    };
    let until = until.to_rfc3339_opts(SecondsFormat::Secs, true);
    format!(" The volumes were just expanded; the next automatic expansion is possible at {until}.")
}

/// Why the usage of this broker's volume is unknown.
fn unknown(broker: &Broker) -> Option<String> {
    match broker
        .claim
        .as_ref()
        .map(|claim| (&claim.name, &claim.usage))
    {
        Some((_, Usage::Known(_))) => None,
        Some((claim, Usage::Unknown { why })) => {
            Some(format!("the usage of {claim} is not known: {why}"))
        }
        Some((_, Usage::NotRead)) | None => {
            Some(format!("broker {} has no volume", broker.ordinal))
        }
    }
}
