//! Times out an expansion that the API server accepted but the storage does not carry out.

use chrono::{DateTime, TimeDelta, Utc};

use super::claims::{DETACH, desired_request, is_too_small};
use super::policy::{Growth, Policy};
use crate::cluster::observation::Observation;
use crate::facts::{Broker, Resize};

/// A resizer marks the claim within seconds.
const RESIZER_REACTS_WITHIN: TimeDelta = TimeDelta::minutes(3);
/// How long the operator waits for a resizer that is slow or retries.
pub(crate) const GROWS_WITHIN: TimeDelta = TimeDelta::minutes(15);

/// Returns the deadline of a pending expansion, and the message to report once it has passed. Stopped brokers
/// then start again, and other changes go on.
pub(crate) fn of(
    broker: &Broker,
    observed: &Observation,
    policy: &Policy,
) -> Option<(DateTime<Utc>, String)> {
    let claim = broker.claim.as_ref()?;
    let is_pending = claim.requested > claim.capacity? && is_too_small(claim, observed, policy);
    if !is_pending || claim.refused.is_some() || policy.growth == Growth::OfflineRetry {
        return None;
    }
    let is_offline = !policy.is_online();
    // An expansion that a user requested has no timestamp. Brokers stop for it only if it makes progress.
    let after = |limit| match claim.requested_at() {
        Some(at) => at.checked_add_signed(limit),
        None => is_offline.then_some(DateTime::UNIX_EPOCH),
    };
    if observed.storage.without_resizer.contains(&broker.ordinal) {
        let message = "no resizer has reacted to the request, although the storage class allows expansion; set storage.size back, or install the resizer of the storage driver";
        return Some((after(RESIZER_REACTS_WITHIN)?, message.to_owned()));
    }
    // A full disk that grows under the running broker loses records, so that broker stays stopped.
    if policy.may_lose_records
        || claim.requested != desired_request(claim, observed.spec.storage_bytes)
    {
        return None;
    }
    // Nothing waits for these expansions, and their errors are reported at once.
    if observed.spec.stopped || policy.node_failures.contains_key(&claim.name) {
        return None;
    }
    let disk = observed.storage.disk.as_ref();
    let state = match &claim.resize {
        Resize::Failing { why } if is_offline => why,
        _ if let Some(why) = policy.warnings.get(&claim.name) => is_offline.then_some(why)?,
        Resize::NotReported if claim.asked == Some(claim.requested) => "it is still in progress",
        Resize::FileSystem if disk.is_some_and(|it| !it.is_asked_online) => {
            "the file system has not grown"
        }
        _ => return None,
    };
    let outlook = match disk {
        Some(_) => DETACH,
        None if is_offline => ", and is stopped again if its disk becomes full",
        None => return None,
    };
    let message = format!("the expansion is overdue: {state}; the broker runs meanwhile{outlook}");
    Some((after(GROWS_WITHIN)?, message))
}
