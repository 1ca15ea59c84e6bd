//! Expands the volumes automatically when one is too full (`spec.storage.autoExpand`).
//!
//! The new size is recorded on the claims, and the spec is left unchanged. The size must be recorded
//! because a broker that is stopped for the expansion reports no usage. Every claim records it, so that
//! it survives the loss of any one claim.

use chrono::{DateTime, TimeDelta, Utc};

use super::claims::{usable, usable_of};
use super::policy::Policy;
use crate::cluster::observation::{AutoExpand, Observation};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, Resize, quantity};
use crate::status::Reason;

const GIB: u64 = 1 << 30;
/// The minimum growth of a volume. The next expansion may be hours away, and a small volume fills as
/// fast as a large one.
const MIN_GROWTH: u64 = 10 * GIB;

/// The cooldown for a broker that a refused expansion can stop. Clouds limit how often a volume changes: EBS
/// to four times a day. The margin covers a late start by the storage.
const REST_OFFLINE: TimeDelta = TimeDelta::minutes(6 * 60 + 30);
/// The cooldown for other brokers. Until it ends, the usage may be from before the expansion.
const REST_ONLINE: TimeDelta = TimeDelta::minutes(10);

/// The desired volume size, if the spec requests `spec` bytes. A recorded expansion counts while the
/// spec enables automatic expansion, or while the expansion is under way.
pub fn size(spec: u64, auto: Option<&AutoExpand>, replicas: u32, brokers: &[Broker]) -> u64 {
    let Some(recorded) = largest_record(brokers) else {
        return spec;
    };
    match auto {
        Some(auto) => recorded.min(auto.max_bytes).max(spec),
        None if is_under_way(recorded, replicas, brokers) => recorded.max(spec),
        None => spec,
    }
}

fn largest_record(brokers: &[Broker]) -> Option<u64> {
    let claims = brokers.iter().filter_map(|broker| broker.claim.as_ref());
    claims
        .filter(|claim| claim.ours)
        .filter_map(|claim| claim.grows_to)
        .max()
}

/// Whether every claim requests this size, and some are not provisioned yet. A failing expansion does
/// not count.
fn is_under_way(size: u64, replicas: u32, brokers: &[Broker]) -> bool {
    let is_small = |claim: &Claim| claim.capacity.unwrap_or(0) < size;
    let fails =
        |claim: &Claim| matches!(claim.resize, Resize::Failing { .. } | Resize::Failed { .. });
    let grows = |claim: &Claim| claim.requested >= size && !(is_small(claim) && fails(claim));
    usable_of(replicas, brokers).any(is_small) && usable_of(replicas, brokers).all(grows)
}

/// The size that the claims should record. `None`: the recorded expansion no longer counts.
pub(crate) fn recorded_size(observed: &Observation) -> Option<u64> {
    let size = observed.spec.storage_bytes;
    let recorded = largest_record(&observed.brokers)?;
    let counts = size == recorded || (size < recorded && observed.spec.auto_expand.is_some());
    counts.then_some(size)
}

/// Records this size on every claim that differs, including those of removed brokers, which may come
/// back.
pub(crate) fn record(observed: &Observation, bytes: Option<u64>) -> Vec<Step> {
    let differs = |claim: &&Claim| claim.ours && !claim.deleting && claim.grows_to != bytes;
    let record = |claim: &Claim| Step::RecordGrowth {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
        bytes,
    };
    observed.claims().filter(differs).map(record).collect()
}

/// The end of the cooldown after the last expansion, during which there is no automatic expansion.
pub(crate) fn cooldown_end(observed: &Observation, policy: &Policy) -> Option<DateTime<Utc>> {
    let rest = if policy.is_online() {
        REST_ONLINE
    } else {
        REST_OFFLINE
    };
    let requested = usable(observed)
        .filter_map(|claim| claim.asked_at)
        .filter(|at| *at <= observed.meta.now);
    let until = requested.max()?.checked_add_signed(rest)?;
    (until > observed.meta.now && !policy.is_urgent).then_some(until)
}

/// Expands all volumes if one is too full: the StatefulSet has one template for all.
pub(crate) fn plan(observed: &Observation, policy: &Policy) -> Option<Plan> {
    let auto = observed
        .spec
        .auto_expand
        .as_ref()
        .filter(|_| cooldown_end(observed, policy).is_none())?;
    let full = usable(observed).filter_map(|claim| Some((next_size(claim, auto, policy)?, claim)));
    let (size, fullest) = full.max_by_key(|(size, _)| *size)?;
    let size = size.min(auto.max_bytes);
    if size <= observed.spec.storage_bytes {
        return None;
    }
    let message = format!(
        "{} is more than {} % full; the volumes grow to {}",
        fullest.name,
        auto.at_percent,
        quantity(size)
    );
    Some(Plan::act_all(
        record(observed, Some(size)),
        Reason::VolumesGrowing,
        message,
    ))
}

/// The size to which this volume should grow, if it is too full.
fn next_size(claim: &Claim, auto: &AutoExpand, policy: &Policy) -> Option<u64> {
    let figures = claim.usage.known()?;
    // The kubelet may already report the capacity of the grown volume, which was never full.
    let capacity = policy.full_capacity.unwrap_or(figures.capacity);
    let is_full = policy.full_capacity.is_some()
        || u128::from(figures.used) * 100 >= u128::from(capacity) * u128::from(auto.at_percent);
    (is_full && !claim.shares_file_system(capacity)).then(|| grown(capacity))
}

/// Adds a quarter, rounded up to whole GiB. The base is the reported capacity, so that a report from
/// before the last expansion does not cause another one.
fn grown(capacity: u64) -> u64 {
    let growth = (capacity / 4).max(MIN_GROWTH);
    capacity
        .saturating_add(growth)
        .div_ceil(GIB)
        .saturating_mul(GIB)
}
