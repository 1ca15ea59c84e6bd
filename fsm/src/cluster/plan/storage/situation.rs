//! Adapts an observation to the state of the disk, so that the planners need not know the proxy or the canary.

use std::borrow::Cow;
use std::time::Duration;

use chrono::{DateTime, Utc};

use super::claims::stops_brokers;
use super::deadlines;
use super::online;
use super::recovery;
use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::{GuardedDisk, Observation, Operations, Usage};
use crate::window::Window;

pub struct Situation<'a> {
    /// The input of the planners.
    pub seen: Cow<'a, Observation>,
    /// The time until the next deadline.
    pub deadline: Option<Duration>,
}

impl<'a> Situation<'a> {
    pub fn of(
        observed: &'a Observation,
        operations: &Operations,
        canary: &Canary,
        now: DateTime<Utc>,
    ) -> Self {
        let disk = operations.disk.as_ref();
        let is_full = disk.is_some_and(|it| it.is_full);
        let is_refused = canary.refusal().is_some() || disk.is_some_and(|it| it.io_error.is_some());
        let mut seen = Cow::Borrowed(observed);

        let stop_in = disk.and_then(|it| online::choose(seen.to_mut(), it));
        let may_lose_records = disk.is_none() && canary.state().refusal.is_some();
        let overdue_in = deadlines::apply(&mut seen, operations, may_lose_records, now);
        if is_full || is_refused {
            expand_at_once(seen.to_mut(), disk);
        }
        if recovery::pod_to_replace(observed, disk, canary).is_some() {
            for pod in seen.to_mut().brokers.iter_mut().flat_map(|it| &mut it.pod) {
                pod.restart_asked = true;
            }
        }
        // The clients already have an outage. A pause ends without a restart, so it justifies no other one.
        if is_refused || (is_full && stops_brokers(&seen)) {
            let frees_disk = observed.windows.iter().any(|window| window.frees_disk);
            seen.to_mut().windows = vec![Window::always_open(frees_disk)];
        }
        Self {
            seen,
            deadline: stop_in.into_iter().chain(overdue_in).min(),
        }
    }
}

/// Lets automatic expansion skip its cooldown. It also skips `atPercent`, which the reserve may keep a small
/// volume from reaching.
fn expand_at_once(seen: &mut Observation, disk: Option<&GuardedDisk>) {
    let full = disk.filter(|it| it.is_full).and_then(|it| it.figures);
    for claim in seen.brokers.iter_mut().flat_map(|it| &mut it.claim) {
        claim.asked_at = None;
        if let (Usage::Known(figures), Some(full)) = (&mut claim.usage, full) {
            // Only this capacity was full. The kubelet may already report that of the grown volume.
            figures.capacity = full.capacity;
            figures.used = full.capacity;
        }
    }
}
