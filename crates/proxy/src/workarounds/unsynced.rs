//! Fault: the broker serves a record before it has synced it. After a power cut its offset goes to
//! another record, which a consumer that had read the first one skips.
//!
//! So a page ends before the records that may not be synced. The broker syncs each record of a request
//! before it appends the next, and a sync covers all earlier records of the partition. With `n`
//! unanswered writes, all but the last `n` records are therefore synced, and so are those that are older
//! than these writes. No write waits. If one gets no answer, the proxy syncs the volume in its place.
//!
//! Bound: one entry for each unanswered write, and an offset for the partitions in a [`Table`].

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use parking_lot::Mutex;
use rivven_broker_client::Partition;
use rivven_protocol::{Request, Response};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::clock::Began;
use super::records::Newest;
use super::table::Table;
use crate::log;
use crate::upstream::Upstream;

/// How often the end of a partition is looked up while a page waits.
const PACE: Duration = Duration::from_millis(2);
/// How long a page waits for its last records, before it is sent without them.
const PATIENCE: Duration = Duration::from_millis(20);

struct Write {
    topic: String,
    /// `None`: the broker chooses it.
    partition: Option<u32>,
    progress: Progress,
}

#[derive(Clone)]
struct Progress {
    began: Began,
    /// It is closed when the write's records are synced, and `true` if the broker has not answered.
    end: watch::Receiver<bool>,
}

impl Progress {
    fn is_unanswered(&self) -> bool {
        self.end.has_changed().is_ok()
    }
}

/// A write that counts as unanswered until this is dropped, or if it has no answer, until the volume is synced.
struct Pending<'a> {
    end: Option<watch::Sender<bool>>,
    volume: Option<&'a PathBuf>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Some(end) = self.end.take() else { return };
        end.send_replace(true);
        // A killed broker leaves its last record unsynced, and the next one serves it.
        if let Some(folder) = self.volume.cloned() {
            spawn_blocking(move || {
                let existing = folder.ancestors().find_map(|it| File::open(it).ok());
                if let Some(Err(error)) = existing.as_ref().map(sync_volume) {
                    log::limited(format_args!("cannot sync the broker's volume: {error}"));
                }
                drop(end);
            });
        }
    }
}

#[cfg(target_os = "linux")]
fn sync_volume(folder: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(folder)?)
}

/// Other systems can only sync all volumes, and may return before the disk has the data.
#[cfg(not(target_os = "linux"))]
fn sync_volume(folder: &File) -> io::Result<()> {
    rustix::fs::sync();
    folder.sync_all()
}

/// All records before an offset are synced.
#[derive(Clone, Copy)]
struct Synced {
    before: u64,
    since: Instant,
}

pub(super) struct Unsynced {
    /// A folder on the broker's volume.
    volume: Option<PathBuf>,
    /// The oldest comes first.
    writes: Mutex<Vec<Write>>,
    synced: Table<Partition, Option<Synced>>,
}

impl Unsynced {
    pub(super) fn new(volume: Option<PathBuf>) -> Self {
        Self {
            volume,
            writes: Mutex::default(),
            synced: Table::default(),
        }
    }

    /// Runs a write, which returns the broker's answer.
    pub(super) async fn track(
        &self,
        topic: &str,
        partition: Option<u32>,
        write: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        let mut pending = Pending {
            end: Some(self.add(topic, partition)),
            volume: self.volume.as_ref(),
        };
        let answer = write.await?;
        pending.end = None;
        let (index, before) = match answer {
            Response::Published { partition, offset } => (partition, offset + 1),
            Response::PublishedBatch {
                partition,
                base_offset,
                record_count,
            } => (partition, base_offset + u64::from(record_count)),
            _ => return Ok(answer),
        };
        let topic = topic.to_owned();
        self.note(&Partition { topic, index }, before).await;
        Ok(answer)
    }

    /// The write counts as unanswered until the result is dropped.
    fn add(&self, topic: &str, partition: Option<u32>) -> watch::Sender<bool> {
        let (sender, end) = watch::channel(false);
        let mut writes = self.writes.lock();
        writes.retain(|write| write.progress.is_unanswered());
        writes.push(Write {
            topic: topic.to_owned(),
            partition,
            progress: Progress {
                began: Began::now(),
                end,
            },
        });
        sender
    }

    fn unanswered<T>(
        &self,
        of: &Partition,
        then: impl FnOnce(&mut dyn Iterator<Item = &Progress>) -> T,
    ) -> T {
        let concerns = |write: &&Write| {
            write.partition.is_none_or(|it| it == of.index)
                && write.topic == of.topic
                && write.progress.is_unanswered()
        };
        then(
            &mut self
                .writes
                .lock()
                .iter()
                .filter(concerns)
                .map(|it| &it.progress),
        )
    }

    pub(super) fn has_writes(&self, of: &Partition) -> bool {
        self.unanswered(of, |writes| writes.next().is_some())
    }

    /// A new broker can assign an offset again. But it has not been replaced since the start of a write that
    /// is still unanswered, so only what was learned since then counts.
    async fn known(&self, of: &Partition) -> Option<Synced> {
        let oldest = self.unanswered(of, |writes| Some(writes.next()?.began.instant))?;
        let known = *self.synced.lock(of.clone()).await;
        known.filter(|known| known.since >= oldest)
    }

    async fn note(&self, of: &Partition, before: u64) -> u64 {
        let before = self
            .known(of)
            .await
            .map_or(before, |it| it.before.max(before));
        let since = Instant::now();
        *self.synced.lock(of.clone()).await = Some(Synced { before, since });
        before
    }

    /// For a page that has arrived, returns an offset before which all records are synced. It waits
    /// until that covers at least the `first` record.
    pub(super) async fn wait(
        &self,
        of: &Partition,
        first: u64,
        newest: &Newest,
        broker: &mut Upstream,
    ) -> Result<u64> {
        let is_in_page = |write: &&Progress| write.began.is_by(newest.time);
        let mut writes: Vec<_> =
            self.unanswered(of, |all| all.filter(is_in_page).cloned().collect());
        let (end, started) = (newest.offset.saturating_add(1), Instant::now());
        loop {
            let has_failed = |it: &Progress| !it.is_unanswered() && *it.end.borrow();
            if writes.iter().any(has_failed) {
                // It fails if the page is from a broker that has died, perhaps with its volume.
                self.look_up(of, broker).await?;
            }
            writes.retain(Progress::is_unanswered);
            let by_page = end.saturating_sub(writes.len() as u64);
            let Some(oldest) = writes.first_mut() else {
                return Ok(end);
            };
            let synced = match self.known(of).await {
                Some(known) if known.before >= end || known.since.elapsed() < PACE => known.before,
                _ => self.look_up(of, broker).await?,
            };
            let synced = synced.max(by_page);
            if synced >= end || synced > first && started.elapsed() >= PATIENCE {
                return Ok(synced);
            }
            let _ = timeout(PACE, oldest.end.changed()).await;
        }
    }

    async fn look_up(&self, of: &Partition, broker: &mut Upstream) -> Result<u64> {
        let request = Request::GetOffsetBounds {
            topic: of.topic.clone(),
            partition: of.index,
        };
        let Response::OffsetBounds { latest, .. } = broker.insist(&request).await? else {
            return Ok(0);
        };
        // Counted after the answer, because a write that began meanwhile may be part of it.
        let unanswered = self.unanswered(of, |writes| writes.count());
        Ok(self
            .note(of, latest.saturating_sub(unanswered as u64))
            .await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unanswered_writes_that_can_reach_a_partition_count() {
        let unsynced = Unsynced::new(None);
        let partition = Partition {
            topic: "orders".to_owned(),
            index: 0,
        };
        let _others = [
            unsynced.add("orders", Some(1)),
            unsynced.add("payments", None),
        ];
        let own = [Some(0), None].map(|index| unsynced.add("orders", index));
        assert_eq!(unsynced.unanswered(&partition, |writes| writes.count()), 2);
        drop(own);
        assert!(!unsynced.has_writes(&partition));
    }
}
