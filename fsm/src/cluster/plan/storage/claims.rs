//! What a single volume claim needs to reach the desired size.

use rivven_contract::foreign::is_over_quota;

use super::policy::{Growth, Policy};
use crate::cluster::observation::Observation;
use crate::facts::{Broker, Claim, Resize};
use crate::status::{Cause, Reason};

/// A lowered request exceeds the capacity by this much, because the API server rejects an equal value.
const JUST_ABOVE: u64 = 1 << 20;

/// The end of the message about a stalled expansion, for which the operator does not stop the broker.
pub(crate) const DETACH: &str = "; if the storage needs a detached volume, set spec.stopped until the claim has grown or shows FileSystemResizePending";

/// The claims of the desired brokers that carry this cluster's uid and can grow.
pub(crate) fn usable(observed: &Observation) -> impl Iterator<Item = &Claim> {
    usable_of(observed.spec.replicas, &observed.brokers)
}

pub(crate) fn usable_of(replicas: u32, brokers: &[Broker]) -> impl Iterator<Item = &Claim> {
    let desired = brokers
        .iter()
        .filter(move |broker| broker.ordinal < replicas);
    let claims = desired.filter_map(|broker| broker.claim.as_ref());
    claims.filter(|claim| claim.ours && !claim.deleting && claim.bound)
}

/// The size to request on a claim for volumes of `size` bytes.
///
/// Never less than the capacity: a volume that a user expanded keeps its size. An earlier request that
/// the storage has not provisioned is lowered as far as the API server allows.
pub fn desired_request(claim: &Claim, size: u64) -> u64 {
    let capacity = claim.capacity.unwrap_or(0);
    if size <= capacity && claim.requested > capacity {
        capacity + JUST_ABOVE
    } else {
        size.max(capacity)
    }
}

/// The size to request now, if it is not requested yet.
pub(crate) fn expansion(claim: &Claim, observed: &Observation, policy: &Policy) -> Option<u64> {
    let bytes = desired_request(claim, observed.spec.storage_bytes);
    // The driver has rounded the volume up. A request for its capacity would only start the cooldown.
    if claim.capacity >= Some(bytes) {
        return None;
    }
    // Keep a larger request that a user made, not the operator.
    let by_hand = claim.requested > bytes && claim.asked != Some(claim.requested);
    let is_repeated =
        policy.growth == Growth::OfflineRetry && is_too_small(claim, observed, policy);
    let is_due = (claim.requested != bytes && !by_hand) || is_repeated;
    (is_due && refusal(claim, policy).is_none()).then_some(bytes)
}

/// Whether the claim must still grow. If its broker is stopped, a pending file system resize counts as done,
/// because it happens when the pod starts.
pub(crate) fn is_too_small(claim: &Claim, observed: &Observation, policy: &Policy) -> bool {
    let is_pending =
        claim.resize == Resize::FileSystem && !policy.node_failures.contains_key(&claim.name);
    let grows_at_start = match policy.growth {
        Growth::OfflineRetry => false,
        Growth::Online => is_pending && is_scaled_away(claim, observed),
        // A further request grows the volume again, which needs another stop.
        Growth::Offline => is_pending && claim.requested >= observed.spec.storage_bytes,
        Growth::AtNextMount => true,
    };
    claim.capacity.unwrap_or(0) < observed.spec.storage_bytes && !grows_at_start
}

fn is_scaled_away(claim: &Claim, observed: &Observation) -> bool {
    let started = observed.objects.replicas().unwrap_or(0);
    usable_of(started, &observed.brokers).all(|it| it.name != claim.name)
}

pub(crate) fn refusal(claim: &Claim, policy: &Policy) -> Option<Cause> {
    let refused = claim.refused.as_ref().map(|it| &it.message);
    let words = refused.or(policy.overdue.get(&claim.name))?;
    let by_quota = is_over_quota(words);
    let reason = if by_quota {
        Reason::QuotaExceeded
    } else {
        Reason::VolumeCannotExpand
    };
    let advice = match refused {
        None => "",
        Some(_) if by_quota => "; raise the quota, or lower storage.size or storage.autoExpand.max",
        Some(_) => {
            "; set allowVolumeExpansion: true on its storage class if the driver supports expansion, or set storage.size back and remove storage.autoExpand"
        }
    };
    let message = format!("volume claim {} cannot grow: {words}{advice}", claim.name);
    Some(Cause::new(reason, message))
}

pub(crate) fn failure(claim: &Claim, observed: &Observation, policy: &Policy) -> Option<Cause> {
    let message = match &claim.resize {
        _ if claim.requested != desired_request(claim, observed.spec.storage_bytes) => return None,
        _ if let Some(failure) = policy.node_failures.get(&claim.name) => {
            return (!failure.needs_stop).then(|| failure.cause.clone());
        }
        Resize::Failed { why } => format!("{}: {why}", claim.name),
        // The volume may still grow, which does no harm to a running broker of this version.
        Resize::Failing { why } if policy.is_online() => {
            let advice = if policy.is_guarded { DETACH } else { "" };
            format!("{}: {why}; the storage driver retries{advice}", claim.name)
        }
        _ if policy.is_online() => {
            let why = policy.warnings.get(&claim.name)?;
            // Older resizers have no condition for any error, not even for a volume that must be detached.
            let is_in_use = ["FailedPrecondition", "offline expansion"]
                .iter()
                .any(|it| why.contains(it));
            let advice = if is_in_use { DETACH } else { "" };
            format!("{}: {why}; the storage driver retries{advice}", claim.name)
        }
        _ => return None,
    };
    Some(Cause::new(Reason::VolumeResizeFailed, message))
}
