//! The second stage of an expansion, in which the kubelet grows the file system.
//!
//! While that fails, the running pod keeps its mount, but the kubelet mounts the volume for no new pod. So a
//! stop would turn a failed expansion into an outage.

use std::collections::BTreeMap;

use crate::cluster::facts::{Broker, Claim, Operations, Pod, ResizeReport};
use crate::cluster::plan::facts::Facts;
use crate::guard::is_on;
use crate::reason::{Cause, Reason};
use crate::reconcile::CommonStep;

/// Returns the unfinished expansions of the desired brokers.
pub fn reports<'a>(
    facts: &Facts<'a>,
) -> impl Iterator<Item = (&'a Broker, &'a Claim, &'a ResizeReport)> {
    facts.observed.desired_brokers().filter_map(|broker| {
        let report = facts.operations.expansions.get(&broker.ordinal)?;
        Some((broker, broker.claim.as_ref()?, report))
    })
}

/// Describes the node's error, and what ends it.
pub fn node_failure(claim: &Claim, report: &ResizeReport) -> Option<Cause> {
    let error = report.node_error.as_ref()?;
    let outlook = if report.needs_new_mount() {
        "the file system grows when a new pod mounts it, as after `kubectl rivven restart`"
    } else {
        "a new pod may not be able to mount this volume, so restarts of a serving broker wait until the kubelet's retry succeeds; fix that error on the node or in the storage driver"
    };
    Some(Cause::new(
        Reason::VolumeResizeFailed,
        format!("{}: {error}; {outlook}", claim.name),
    ))
}

/// The guard: returns the serving brokers whose volume may not mount again, and why, by ordinal.
///
/// The desired size does not matter. After a lowered request the kubelet still tries the size that the volume has.
pub fn held_brokers(facts: &Facts<'_>) -> BTreeMap<u32, Cause> {
    // Only a stop keeps such a broker from acknowledging records that its next start would drop.
    if facts.expansion.may_lose_records || !is_on::<ResizeReport>(Reason::VolumeResizeFailed) {
        return BTreeMap::new();
    }
    reports(facts)
        .filter(|(broker, _, report)| {
            may_serve(broker, facts.operations) && !report.needs_new_mount()
        })
        .filter_map(|(broker, claim, report)| {
            let cause = node_failure(claim, report).or_else(|| unknown_failure(claim, report))?;
            Some((broker.ordinal, cause))
        })
        .collect()
}

fn unknown_failure(claim: &Claim, report: &ResizeReport) -> Option<Cause> {
    let why = report.unreadable_events.as_ref()?;
    let message = format!(
        "{}: its file system has not grown, and the broker keeps running until the operator can read the Events that say whether a new pod can mount it: {why}",
        claim.name
    );
    Some(Cause::new(Reason::VolumeResizeFailed, message))
}

fn may_serve(broker: &Broker, operations: &Operations) -> bool {
    let has_io_error = operations
        .disk
        .as_ref()
        .is_some_and(|it| it.io_error.is_some());
    let has_expired = |pod: &Pod| operations.tls.expired_pods.contains(&pod.uid);
    !broker.is_unavailable() && !has_io_error && !broker.pod.as_ref().is_some_and(has_expired)
}

/// Makes the kubelet grow each pending file system now, instead of at its next sync of the pod.
pub fn refresh_pods(facts: &Facts<'_>) -> Vec<CommonStep> {
    if facts.observed.paused || facts.expansion.may_lose_records {
        return Vec::new();
    }
    let refresh = |(broker, claim, report): (&Broker, &Claim, &ResizeReport)| {
        let is_up = broker.pod.as_ref()?.is_up();
        let pending_since = report.pending_since?;
        // After an error, the kubelet retries by itself.
        let is_due = report.node_error.is_none() && report.pod_refreshed_at < Some(pending_since);
        (claim.ours && is_up && is_due).then_some(CommonStep::RefreshPod {
            ordinal: broker.ordinal,
            pending_since,
        })
    };
    reports(facts).filter_map(refresh).collect()
}
