//! Fault: the broker serves a record before it has synced it. After a power cut its offset goes to
//! another record, which a consumer that had read the first one skips.
//!
//! So a page ends before the records that may not be synced. The broker syncs each record of a request
//! before it appends the next, and a sync covers all earlier records of the partition. With `n`
//! unanswered writes, all but the last `n` records are therefore synced. No write waits.
//!
//! Bound: one entry for each unanswered write, and an offset for the partitions in a [`Table`].

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use rivven_broker_client::Partition;
use rivven_protocol::{Request, Response};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::table::Table;
use crate::upstream::Upstream;

/// How often the end of a partition is looked up while a page waits.
const PACE: Duration = Duration::from_millis(2);
/// How long a page waits for its last records, before it is sent without them.
const PATIENCE: Duration = Duration::from_millis(20);
/// A new broker can assign an offset again, but no container is replaced faster.
const MAX_AGE: Duration = Duration::from_millis(500);

/// It is closed when the write ends.
type End = watch::Receiver<()>;

struct Write {
    topic: String,
    /// `None`: the broker chooses it.
    partition: Option<u32>,
    end: End,
}

#[derive(Clone, Copy)]
struct Synced {
    before: u64,
    asked: Instant,
}

#[derive(Default)]
pub(super) struct Unsynced {
    writes: Mutex<Vec<Write>>,
    synced: Table<Partition, Option<Synced>>,
}

fn is_unanswered(end: &End) -> bool {
    end.has_changed().is_ok()
}

impl Unsynced {
    /// The write counts as unanswered until the result is dropped.
    pub(super) fn add(&self, topic: &str, partition: Option<u32>) -> watch::Sender<()> {
        let (sender, end) = watch::channel(());
        let mut writes = self.writes.lock();
        writes.retain(|write| is_unanswered(&write.end));
        writes.push(Write {
            topic: topic.to_owned(),
            partition,
            end,
        });
        sender
    }

    pub(super) fn has_writes(&self, of: &Partition) -> bool {
        !self.unanswered(of).is_empty()
    }

    fn unanswered(&self, of: &Partition) -> Vec<End> {
        let concerns = |write: &&Write| {
            write.topic == of.topic
                && write.partition.is_none_or(|it| it == of.index)
                && is_unanswered(&write.end)
        };
        let writes = self.writes.lock();
        let ends = writes.iter().filter(concerns).map(|it| it.end.clone());
        ends.collect()
    }

    /// For a page that has arrived, returns an offset before which all records are synced. It waits
    /// until that covers at least the first record.
    pub(super) async fn wait(
        &self,
        of: &Partition,
        page: RangeInclusive<u64>,
        broker: &mut Upstream,
    ) -> Result<u64> {
        // Later writes have no record in the page.
        let (mut earlier, started) = (self.unanswered(of), Instant::now());
        let end = page.end().saturating_add(1);
        loop {
            earlier.retain(is_unanswered);
            let by_page = end.saturating_sub(earlier.len() as u64);
            let Some(oldest) = earlier.first_mut() else {
                return Ok(end);
            };
            let synced = self.look_up(of, end, broker).await?.max(by_page);
            if synced >= end || synced > *page.start() && started.elapsed() >= PATIENCE {
                return Ok(synced);
            }
            let _ = timeout(PACE, oldest.changed()).await;
        }
    }

    /// Asks the broker, unless a recent answer reaches the `wanted` offset or is very recent.
    async fn look_up(&self, of: &Partition, wanted: u64, broker: &mut Upstream) -> Result<u64> {
        let known = *self.synced.lock(of.clone()).await;
        if let Some(Synced { before, asked }) = known
            && asked.elapsed() < if before >= wanted { MAX_AGE } else { PACE }
        {
            return Ok(before);
        }
        let asked = Instant::now();
        let request = Request::GetOffsetBounds {
            topic: of.topic.clone(),
            partition: of.index,
        };
        let Response::OffsetBounds { latest, .. } = broker.insist(&request).await? else {
            return Ok(0);
        };
        // Counted after the answer, because a write that began meanwhile may be part of it.
        let before = latest.saturating_sub(self.unanswered(of).len() as u64);
        *self.synced.lock(of.clone()).await = Some(Synced { before, asked });
        Ok(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unanswered_writes_that_can_reach_a_partition_count() {
        let unsynced = Unsynced::default();
        let partition = Partition {
            topic: "orders".to_owned(),
            index: 0,
        };
        let _others = [
            unsynced.add("orders", Some(1)),
            unsynced.add("payments", None),
        ];
        let own = [Some(0), None].map(|index| unsynced.add("orders", index));
        assert_eq!(unsynced.unanswered(&partition).len(), 2);
        drop(own);
        assert!(!unsynced.has_writes(&partition));
    }
}
