//! Finds the topics that use the offsets of a deleted topic again.
//!
//! A broker keeps the files of a deleted topic, so a new topic of that name continues its offsets, and these count as
//! saved. On an emptied or restored volume, it begins at 0 instead. Only a record among those offsets shows which is so.

use std::ops::Range;

use anyhow::Result;
use futures::TryStreamExt;
use rivven_broker_client::Denied;

use super::replay::State;
use crate::archive::{Archive, intact};
use crate::broker::live::Live;
use crate::broker::reader::Reader;
use crate::broker::{Broker, Refused};
use crate::format::Record;

/// Partitions, each as its topic and its number.
pub(crate) type Reused = Vec<(String, u32)>;

impl State {
    /// The partitions in which the broker has given the offsets of a deleted topic to new records.
    pub async fn reused_on(&self, broker: &mut Broker, live: &Live) -> Result<Reused> {
        let mut reused = Vec::new();
        for (of, (start, end)) in live.partitions().collect::<Vec<_>>() {
            let Some(offsets) = self.inherited_within(of, start..end) else {
                continue;
            };
            let mut reader = Reader::new(of, offsets.start, offsets.end, None);
            let page = match reader.next(broker).await {
                // Whoever reads the partition next reports this.
                Err(error) if error.is::<Refused>() || error.is::<Denied>() => continue,
                page => page?,
            };
            if self.begins_anew(of.0, &offsets, &page) {
                reused.push((of.0.to_owned(), of.1));
            }
        }
        Ok(reused)
    }

    /// The same by the records of the `next` restore points.
    pub(super) async fn reused_in(&self, archive: &Archive, next: &Self) -> Result<Reused> {
        let mut reused = Vec::new();
        for (of, later) in next.partitions() {
            let Some(offsets) = self.inherited_within(of, later.start..later.end) else {
                continue;
            };
            let blocks = archive.records_ahead(of, &later.base, 0, 0);
            let mut blocks = Box::pin(blocks.try_filter(|it| std::future::ready(!it.is_empty())));
            let first = intact(blocks.try_next().await)?.flatten();
            if self.begins_anew(of.0, &offsets, &first.unwrap_or_default()) {
                reused.push((of.0.to_owned(), of.1));
            }
        }
        Ok(reused)
    }

    /// Those of a partition's offsets that count as saved only because a deleted topic had them.
    fn inherited_within(&self, of: (&str, u32), offsets: Range<u64>) -> Option<Range<u64>> {
        let inherited = offsets.start..self.inherited_end(of, offsets.end)?;
        (!inherited.is_empty()).then_some(inherited)
    }

    /// Whether the first of these records lies among the `inherited` offsets, and is newer than the deletion.
    fn begins_anew(&self, topic: &str, inherited: &Range<u64>, records: &[Record]) -> bool {
        // The deletion keeps the time of an earlier one if its topic had no records left.
        let deleted = self.deletions.by_topic.get(topic).map(|it| it.until);
        let known_until = deleted.max(self.base_of(topic).map(|it| it.notes.until()));
        let first = records.first().filter(|it| inherited.contains(&it.offset));
        first
            .zip(known_until)
            .is_some_and(|(record, time)| record.timestamp > time.timestamp_millis())
    }
}
