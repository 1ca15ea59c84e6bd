//! Shares the concurrent reconciles fairly between namespaces. A reconcile waits for brokers, so a
//! namespace with slow brokers could otherwise take every slot.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivven_fsm::Kind;
use tokio::time::Instant;

/// The number of objects of a kind that are reconciled at once.
pub(crate) const CONCURRENT_RECONCILES: u16 = 20;
/// The slots that one namespace may take, so that some remain for others.
const SHARE: usize = 16;
/// The slots that a slow namespace may take.
const SLOW_SHARE: usize = 3;
/// A namespace is slow if its reconciles take longer than this on average.
const SLOW: Duration = Duration::from_secs(1);
/// The most API requests in one reconcile. The threshold for slow is at least this many write
/// latencies, so that a busy API server does not make a namespace count as slow.
const REQUESTS: u32 = 16;
/// The newest sample has a weight of `1 / WEIGHT` in a moving average.
const WEIGHT: u32 = 8;
/// The time for which a namespace is remembered after its last reconcile.
const EXPIRY: Duration = Duration::from_mins(2);
/// The bounds of the requeue delay for an object that gets no slot.
const MAX_DELAY: Duration = Duration::from_secs(3);
const MIN_DELAY: Duration = Duration::from_millis(50);
/// The interval between requeued objects. If thousands of topics retried at once, most would get no
/// slot, and the slots would be idle until the next retry.
const SPACING: Duration = Duration::from_millis(3);

/// The reconciles that run, by kind and namespace.
#[derive(Clone, Default)]
pub(crate) struct Slots(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    running: HashMap<(Kind, String), Running>,
    /// The moving average of the status write latency.
    writes: HashMap<Kind, Duration>,
    /// The time at which the last requeued object retries.
    last_retry: Option<Instant>,
}

#[derive(Default)]
struct Running {
    /// The start time of each running reconcile.
    since: Vec<Instant>,
    /// The moving average of the reconcile duration.
    took: Duration,
    last: Option<Instant>,
}

/// The slot of one reconcile, released when it is dropped.
pub(super) struct Slot {
    slots: Slots,
    of: (Kind, String),
    since: Instant,
}

impl Slots {
    /// Takes a slot, unless the namespace has used its share.
    pub(super) fn take(&self, kind: Kind, namespace: &str) -> Option<Slot> {
        let (of, now) = ((kind, namespace.to_owned()), Instant::now());
        let mut all = self.0.lock();
        let slow = SLOW.max(all.writes.get(&kind).copied().unwrap_or_default() * REQUESTS);
        if !all.running.get(&of).is_some_and(|it| it.is_remembered(now)) {
            all.running.retain(|_, running| running.is_remembered(now));
        }
        let running = all.running.entry(of.clone()).or_default();
        let share = if running.is_slow(now, slow) {
            SLOW_SHARE
        } else {
            SHARE
        };
        if running.since.len() >= share {
            return None;
        }
        running.since.push(now);
        Some(Slot {
            slots: self.clone(),
            of,
            since: now,
        })
    }

    /// Returns the requeue delay for an object without a slot. It grows with the number that wait.
    pub(super) fn retry_delay(&self) -> Duration {
        let (mut all, now) = (self.0.lock(), Instant::now());
        let next = all.last_retry.map_or(now, |last| last.max(now)) + SPACING;
        let next = if next > now + MAX_DELAY {
            now + SPACING
        } else {
            next
        };
        all.last_retry = Some(next);
        MIN_DELAY.max(next - now)
    }

    /// Records the duration of a status write.
    pub(super) fn record_write_latency(&self, kind: Kind, took: Duration) {
        let mut all = self.0.lock();
        average(all.writes.entry(kind).or_default(), took);
    }
}

/// Adds a sample to a moving average.
fn average(average: &mut Duration, last: Duration) {
    *average = (*average * (WEIGHT - 1) + last) / WEIGHT;
}

impl Running {
    fn is_remembered(&self, now: Instant) -> bool {
        !self.since.is_empty() || self.last.is_some_and(|last| now - last < EXPIRY)
    }

    fn is_slow(&self, now: Instant, slow: Duration) -> bool {
        let late = self.since.iter().filter(|since| now - **since > slow);
        self.took > slow || late.count() >= SLOW_SHARE
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut all = self.slots.0.lock();
        let Some(running) = all.running.get_mut(&self.of) else {
            return;
        };
        if let Some(nth) = running.since.iter().position(|since| *since == self.since) {
            running.since.swap_remove(nth);
        }
        let now = Instant::now();
        average(&mut running.took, now - self.since);
        running.last = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{advance, sleep};

    use super::*;

    fn take_all(slots: &Slots, namespace: &str) -> Vec<Slot> {
        std::iter::from_fn(|| slots.take(Kind::Topic, namespace)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_namespace_has_its_share_and_no_more() {
        let slots = Slots::default();
        let first = take_all(&slots, "slow");
        assert_eq!(first.len(), SHARE);
        assert!(
            first.len() < usize::from(CONCURRENT_RECONCILES),
            "there is room for others"
        );
        assert_eq!(take_all(&slots, "quick").len(), SHARE);
        assert_eq!(
            take_all(&slots, "quick").len(),
            SHARE,
            "they are given back"
        );
        advance(SLOW * 4).await;
        drop(first);
        let next = take_all(&slots, "slow");
        assert_eq!(next.len(), SLOW_SHARE);
        assert!(slots.take(Kind::Cluster, "slow").is_some());
        drop(next);
        let one = slots.take(Kind::Topic, "quick");
        advance(SLOW * 3).await;
        drop(one);
        assert_eq!(take_all(&slots, "quick").len(), SHARE, "it was but one");
        advance(EXPIRY).await;
        assert_eq!(take_all(&slots, "slow").len(), SHARE, "it is forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_api_server_does_not_throttle_namespaces() {
        let slots = Slots::default();
        for _ in 0..100 {
            slots.record_write_latency(Kind::Topic, SLOW / 4);
        }
        let first = take_all(&slots, "quiet");
        advance(SLOW * 3).await;
        drop(first);
        assert_eq!(take_all(&slots, "quiet").len(), SHARE);
        let slower = take_all(&slots, "slow");
        advance(SLOW * 5).await;
        drop(slower);
        assert_eq!(take_all(&slots, "slow").len(), SLOW_SHARE);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_delay_is_short_unless_many_wait() {
        let slots = Slots::default();
        assert_eq!([(); 3].map(|()| slots.retry_delay()), [MIN_DELAY; 3]);
        let many: Vec<_> = (0..5000).map(|_| slots.retry_delay()).collect();
        assert!(many.iter().all(|wait| *wait <= MAX_DELAY));
        assert!(many.iter().filter(|wait| **wait > MAX_DELAY / 2).count() > 2000);
        advance(MAX_DELAY).await;
        assert_eq!(slots.retry_delay(), MIN_DELAY);
    }

    /// Returns the time to reconcile `objects` of one namespace, if each takes `each`.
    async fn reconciled(objects: usize, each: Duration) -> Duration {
        let (slots, began) = (Slots::default(), Instant::now());
        let reconcile = async || {
            loop {
                match slots.take(Kind::Topic, "n") {
                    Some(_slot) => return sleep(each).await,
                    None => sleep(slots.retry_delay()).await,
                }
            }
        };
        join_all((0..objects).map(|_| reconcile())).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn slots_are_not_idle_while_objects_wait() {
        // The optimum is 3 s and 400 s.
        let quick = reconciled(1600, Duration::from_millis(30)).await;
        assert!(quick < Duration::from_secs(20), "{quick:?}");
        let slow = reconciled(300, SLOW * 4).await;
        assert!(slow < Duration::from_secs(500), "{slow:?}");
    }
}
