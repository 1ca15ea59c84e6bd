//! Compares a broker that was restored from a backup with the live one.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use anyhow::{Result, bail, ensure};
use chrono::{DateTime, Utc};
use rivven_contract::backup::Compared;

use crate::broker::Broker;
use crate::broker::live::{Live, is_compacted};
use crate::broker::reader::Reader;
use crate::format::Record;
use crate::format::selection::Selection;
use crate::format::topics::Choice;
use crate::progress::Progress;

/// A backup reads the ends of partitions one after the other, and a broker dates a record before it
/// stores it. So a record may be this much older than the restored state, and rightly not be in it.
const TOLERANCE_MS: i64 = 10_000;

/// Fails at the first difference. `until` is the time of the restored state; without it, that of the
/// newest restored record.
pub(crate) async fn compare(
    live: &mut Broker,
    restored: &mut Broker,
    choice: &Choice,
    until: Option<DateTime<Utc>>,
) -> Result<Compared> {
    let choice = &Selection::exactly(choice);
    let copy = Live::read(restored, choice, Vec::new()).await?;
    let original = Live::read(live, choice, copy.topics.keys().collect()).await?;
    if let Some(message) = original.unmatched(choice) {
        bail!(message);
    }
    let bounds = original.topics.values().flat_map(|topic| &topic.bounds);
    let mut progress = Progress::new("comparing", bounds.map(|(start, end)| end - start).sum());
    let mut run = Comparison {
        live,
        restored,
        compared: Compared::default(),
        newest_restored: None,
        oldest_absent: None,
    };
    for (name, topic) in &original.topics {
        let partitions = copy.topics.get(name).map_or(0, |topic| topic.bounds.len());
        run.compared.topics += usize::from(partitions > 0);
        for number in 0..partitions.max(topic.bounds.len()).try_into()? {
            let of = (name.as_str(), number);
            let bounds = [&original, &copy].map(|broker| broker.bounds(of).unwrap_or_default());
            run.partition(of, bounds, is_compacted(&topic.config))
                .await?;
            progress.end(bounds[0].1 - bounds[0].0);
        }
    }
    if let Some((timestamp, record)) = run.oldest_absent {
        let Some(state) = until
            .map(|time| time.timestamp_millis())
            .or(run.newest_restored)
        else {
            bail!("{record} was not restored, nor was any other")
        };
        ensure!(
            timestamp >= state.saturating_sub(TOLERANCE_MS),
            "{record} was not restored, although it is older than the restored state"
        );
    }
    Ok(run.compared)
}

struct Comparison<'a> {
    live: &'a mut Broker,
    restored: &'a mut Broker,
    compared: Compared,
    newest_restored: Option<i64>,
    /// Timestamp and name of the oldest record that directly follows a restored partition.
    oldest_absent: Option<(i64, String)>,
}

impl Comparison<'_> {
    async fn partition(
        &mut self,
        of: (&str, u32),
        [live, restored]: [(u64, u64); 2],
        is_compacted: bool,
    ) -> Result<()> {
        let name = |record: &Record| {
            format!(
                "the record at offset {} of {}/{}",
                record.offset, of.0, of.1
            )
        };
        let (mut originals, mut copies) = (Cursor::new(of, live), Cursor::new(of, restored));
        let (mut original, mut live_start) = (originals.next(self.live).await?, live.0);
        let mut extra = ExtraKeys::default();
        while let Some(copy) = copies.next(self.restored).await? {
            self.newest_restored = self.newest_restored.max(Some(copy.timestamp));
            if let Some(record) = original.take_if(|record| record.offset <= copy.offset) {
                ensure!(
                    record.offset == copy.offset,
                    "{} was not restored",
                    name(&record)
                );
                if let Some(field) = differing_field(&record, &copy) {
                    bail!("{} was restored with {field}", name(&record));
                }
                self.compared.records += 1;
                extra.remove(&record);
                original = originals.next(self.live).await?;
            } else if copy.offset >= live.1 || copy.offset >= live_start && !is_compacted {
                // It may have expired during the comparison.
                live_start = self.live.bounds(of.0, of.1).await?.0;
                ensure!(
                    copy.offset < live_start,
                    "{} was restored, but the live broker lacks it",
                    name(&copy)
                );
            } else if copy.offset >= live_start {
                extra.add(&copy);
            }
        }
        if let Some(record) = &original {
            ensure!(
                record.offset >= restored.1,
                "{} was not restored",
                name(record)
            );
            if self
                .oldest_absent
                .as_ref()
                .is_none_or(|(oldest, _)| record.timestamp < *oldest)
            {
                self.oldest_absent = Some((record.timestamp, name(record)));
            }
        }
        while let Some(record) = &original {
            extra.remove(record);
            self.compared.newer += 1;
            original = originals.next(self.live).await?;
        }
        self.count_extra_keys(of, &extra, restored.1).await
    }

    async fn count_extra_keys(
        &mut self,
        (topic, number): (&str, u32),
        extra: &ExtraKeys,
        restored_end: u64,
    ) -> Result<()> {
        if extra.offsets.is_empty() {
            return Ok(());
        }
        // Again, because keys may have expired or been deleted during the comparison.
        let (start, end) = self.live.bounds(topic, number).await?;
        let count = extra.offsets.values().filter(|it| **it >= start).count();
        self.compared.extra_keys += count;
        // A newer record may have deleted them, and compaction removes that record too.
        ensure!(
            count == 0 || end > restored_end,
            "{count} keys of {topic}/{number} were restored, but the live broker has deleted or lost them: if they were deleted, run a backup, and restore its point"
        );
        Ok(())
    }
}

/// The keys whose newest restored value the live broker lacks.
#[derive(Default)]
struct ExtraKeys {
    hasher: RandomState,
    /// The offset of that value, by the hash of its key.
    offsets: HashMap<u64, u64>,
}

impl ExtraKeys {
    fn add(&mut self, record: &Record) {
        // An empty value deletes its key.
        if record.value.is_empty() {
            self.remove(record);
        } else if let Some(key) = &record.key {
            self.offsets
                .insert(self.hasher.hash_one(key), record.offset);
        }
    }

    fn remove(&mut self, record: &Record) {
        if let Some(key) = record.key.as_ref().filter(|_| !self.offsets.is_empty()) {
            self.offsets.remove(&self.hasher.hash_one(key));
        }
    }
}

/// Never the content: the message ends up in a status.
fn differing_field(a: &Record, b: &Record) -> Option<&'static str> {
    let fields = [
        (a.key != b.key, "another key"),
        (a.value != b.value, "another value"),
        (a.headers != b.headers, "other headers"),
        (a.timestamp != b.timestamp, "another timestamp"),
    ];
    fields
        .into_iter()
        .find_map(|(differs, field)| differs.then_some(field))
}

/// Reads a partition record by record.
struct Cursor {
    reader: Reader,
    page: std::vec::IntoIter<Record>,
}

impl Cursor {
    fn new(of: (&str, u32), (start, end): (u64, u64)) -> Self {
        Self {
            reader: Reader::new(of, start, end, None),
            page: Vec::new().into_iter(),
        }
    }

    async fn next(&mut self, broker: &mut Broker) -> Result<Option<Record>> {
        if self.page.len() == 0 {
            self.page = self.reader.next(broker).await?.into_iter();
        }
        match self.reader.skipped() {
            Some(problem) => bail!(problem),
            None => Ok(self.page.next()),
        }
    }
}
