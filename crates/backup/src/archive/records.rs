//! Reads the records of a partition from the files that a restore point names.

use anyhow::Result;
use futures::{Stream, StreamExt, TryStreamExt, stream};

use super::files::{Archive, detached};
use crate::format::Record;
use crate::format::point::{File, Partition};

/// So many files are fetched at a time, of at most some ten megabytes each.
const AHEAD: usize = 2;

impl Archive {
    /// The records of a partition in their order, after the first `skip`. Files are fetched ahead.
    pub fn records<'a>(
        &'a self,
        of: (&'a str, u32),
        partition: &'a Partition,
        skip: u64,
    ) -> impl Stream<Item = Result<Vec<Record>>> + 'a {
        self.records_ahead(of, partition, skip, AHEAD)
    }

    pub(crate) fn records_ahead<'a>(
        &'a self,
        of: (&'a str, u32),
        partition: &'a Partition,
        mut skip: u64,
        ahead: usize,
    ) -> impl Stream<Item = Result<Vec<Record>>> + 'a {
        let Partition {
            epoch,
            start,
            end,
            ref files,
            ..
        } = *partition;
        // What the first file holds before the start is not known without reading it.
        let whole = |file: &&File| {
            let skipped = file.from >= start && file.records <= skip;
            skip -= if skipped { file.records } else { 0 };
            skipped
        };
        let first = files.iter().take_while(whole).count();
        let files = stream::iter(first..files.len()).map(move |index| {
            let (archive, topic, number, file) =
                (self.clone(), of.0.to_owned(), of.1, files[index].clone());
            detached(async move { archive.read((&topic, number), epoch, &file).await })
        });
        let blocks = files.buffered(ahead).map_ok(stream::iter).try_flatten();
        blocks.map_ok(move |mut block| {
            block.retain(|record| {
                let wanted = (start..end).contains(&record.offset);
                let skipped = wanted && skip > 0;
                skip -= u64::from(skipped);
                wanted && !skipped
            });
            block
        })
    }

    /// How many records of a partition stand before an offset. Reads a file only where its name
    /// does not tell.
    pub async fn before(&self, of: (&str, u32), partition: &Partition, offset: u64) -> Result<u64> {
        let mut count = 0;
        for file in &partition.files {
            let (from, to) = (file.from.max(partition.start), file.next.min(offset));
            if from >= to {
                continue;
            }
            count += if from == file.from && to == file.next {
                file.records
            } else if file.records == file.next - file.from {
                to - from
            } else {
                let blocks = self.read(of, partition.epoch, file).await?;
                let records = blocks.map(|block| {
                    Ok::<_, anyhow::Error>(
                        block?
                            .iter()
                            .filter(|record| (from..to).contains(&record.offset))
                            .count(),
                    )
                });
                records.sum::<Result<usize>>()? as u64
            };
        }
        Ok(count)
    }
}
