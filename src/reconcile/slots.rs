//! Whose turn it is. There are only so many reconciles at once, and a reconcile waits for brokers:
//! a namespace whose brokers are slow could take them all.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivven_fsm::Kind;
use tokio::time::Instant;

/// How many objects of a kind are reconciled at once.
pub(crate) const CONCURRENT_RECONCILES: u16 = 20;
/// How many of them may be of one namespace, so that the others always find a place.
const OF_ONE: usize = 16;
/// The same for a namespace that is slow.
const OF_SLOW: usize = 3;
/// A namespace is slow if its reconciles take longer than this, one with another.
const SLOW: Duration = Duration::from_secs(1);
/// No reconcile makes more requests to the API server than this. While it is busy with other teams,
/// these alone may take longer than that, and a namespace is slow only if its reconciles take longer
/// still.
const REQUESTS: u32 = 16;
/// How much of an average is the last one: one part in so many.
const WEIGHT: u32 = 8;
/// How long a namespace is remembered after its last reconcile.
const REMEMBERED: Duration = Duration::from_mins(2);
/// When an object whose turn it is not tries again, at the latest.
const LATER: Duration = Duration::from_secs(3);
/// The same at the earliest.
const SOON: Duration = Duration::from_millis(50);
/// Objects that were put off come back so long after one another. If thousands of topics came at
/// once, most would find no place, and the places would stay free until they come again.
const APART: Duration = Duration::from_millis(3);

/// The reconciles that run, by kind and namespace.
#[derive(Clone, Default)]
pub(crate) struct Slots(Arc<Mutex<All>>);

#[derive(Default)]
struct All {
    running: HashMap<(Kind, String), Running>,
    /// How long the last writes of a kind's status took.
    writes: HashMap<Kind, Duration>,
    /// When the last object that was put off comes back.
    later: Option<Instant>,
}

#[derive(Default)]
struct Running {
    /// When each began.
    since: Vec<Instant>,
    /// How long those before took, the last ones above all.
    took: Duration,
    last: Option<Instant>,
}

/// The place of one reconcile, until it is dropped.
pub(super) struct Slot {
    slots: Slots,
    of: (Kind, String),
    since: Instant,
}

impl Slots {
    /// A place for a reconcile, unless its namespace has its share.
    pub(super) fn take(&self, kind: Kind, namespace: &str) -> Option<Slot> {
        let (of, now) = ((kind, namespace.to_owned()), Instant::now());
        let mut all = self.0.lock();
        let slow = SLOW.max(all.writes.get(&kind).copied().unwrap_or_default() * REQUESTS);
        all.running
            .retain(|_, running| !running.since.is_empty() || running.is_remembered(now));
        let running = all.running.entry(of.clone()).or_default();
        let share = if running.is_slow(now, slow) {
            OF_SLOW
        } else {
            OF_ONE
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

    /// When an object whose turn it is not tries again: soon, unless many do.
    pub(super) fn retry_delay(&self) -> Duration {
        let (mut all, now) = (self.0.lock(), Instant::now());
        let next = all.later.map_or(now, |last| last.max(now)) + APART;
        let next = if next > now + LATER {
            now + APART
        } else {
            next
        };
        all.later = Some(next);
        SOON.max(next - now)
    }

    /// Notes how long the API server took to write a status.
    pub(super) fn record_write_latency(&self, kind: Kind, took: Duration) {
        let mut all = self.0.lock();
        average(all.writes.entry(kind).or_default(), took);
    }
}

/// Counts one more duration in.
fn average(average: &mut Duration, last: Duration) {
    *average = (*average * (WEIGHT - 1) + last) / WEIGHT;
}

impl Running {
    fn is_remembered(&self, now: Instant) -> bool {
        self.last.is_some_and(|last| now - last < REMEMBERED)
    }

    fn is_slow(&self, now: Instant, slow: Duration) -> bool {
        let late = self.since.iter().filter(|since| now - **since > slow);
        self.took > slow || late.count() >= OF_SLOW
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
        assert_eq!(first.len(), OF_ONE);
        assert!(
            first.len() < usize::from(CONCURRENT_RECONCILES),
            "there is room for others"
        );
        assert_eq!(take_all(&slots, "quick").len(), OF_ONE);
        assert_eq!(
            take_all(&slots, "quick").len(),
            OF_ONE,
            "they are given back"
        );
        advance(SLOW * 4).await;
        drop(first);
        let next = take_all(&slots, "slow");
        assert_eq!(next.len(), OF_SLOW);
        assert!(slots.take(Kind::Cluster, "slow").is_some());
        drop(next);
        let one = slots.take(Kind::Topic, "quick");
        advance(SLOW * 3).await;
        drop(one);
        assert_eq!(take_all(&slots, "quick").len(), OF_ONE, "it was but one");
        advance(REMEMBERED).await;
        assert_eq!(take_all(&slots, "slow").len(), OF_ONE, "it is forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_is_slow_because_the_api_server_is() {
        let slots = Slots::default();
        for _ in 0..100 {
            slots.record_write_latency(Kind::Topic, SLOW / 4);
        }
        let first = take_all(&slots, "quiet");
        advance(SLOW * 3).await;
        drop(first);
        assert_eq!(take_all(&slots, "quiet").len(), OF_ONE);
        let slower = take_all(&slots, "slow");
        advance(SLOW * 5).await;
        drop(slower);
        assert_eq!(take_all(&slots, "slow").len(), OF_SLOW);
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_waits_alone_does_not_wait_long() {
        let slots = Slots::default();
        assert_eq!([(); 3].map(|()| slots.retry_delay()), [SOON; 3]);
        let many: Vec<_> = (0..5000).map(|_| slots.retry_delay()).collect();
        assert!(many.iter().all(|wait| *wait <= LATER));
        assert!(many.iter().filter(|wait| **wait > LATER / 2).count() > 2000);
        advance(LATER).await;
        assert_eq!(slots.retry_delay(), SOON);
    }

    /// How long so many objects of one namespace take, if each takes `each`.
    async fn reconciled(objects: usize, each: Duration) -> Duration {
        let (slots, began) = (Slots::default(), Instant::now());
        let reconcile = async || {
            loop {
                match slots.take(Kind::Topic, "n") {
                    Some(_turn) => return sleep(each).await,
                    None => sleep(slots.retry_delay()).await,
                }
            }
        };
        join_all((0..objects).map(|_| reconcile())).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn places_do_not_stay_free_while_objects_wait() {
        // At the best, 3 s and 400 s.
        let quick = reconciled(1600, Duration::from_millis(30)).await;
        assert!(quick < Duration::from_secs(20), "{quick:?}");
        let slow = reconciled(300, SLOW * 4).await;
        assert!(slow < Duration::from_secs(500), "{slow:?}");
    }
}
