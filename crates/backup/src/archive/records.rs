//! Reads the records of a partition from the files that a restore point names.

use anyhow::Result;
use futures::stream::BoxStream;
use futures::{Stream, TryFutureExt, TryStreamExt, stream};

use super::ahead::{ahead, detached};
use super::files::Archive;
use crate::format::Record;
use crate::format::avro::Blocks;
use crate::format::point::{File, Partition};

/// A reader fetches as many files ahead as fit into so many bytes.
pub(crate) const BYTES_AHEAD: u64 = 27 << 20;
/// About the size of a full file, unless its records are very large.
const FULL_FILE: u64 = 9 << 20;

/// Estimates the size of a partition's largest file. A restore point has only the size of all together.
pub(crate) fn largest_file(partition: &Partition) -> u64 {
    let average = partition.bytes / partition.files.len().max(1) as u64;
    average.max(FULL_FILE).min(partition.bytes)
}

impl Archive {
    /// The files of these partitions in their order, each with the position of its partition.
    pub(crate) fn read_all<'a>(
        &'a self,
        partitions: &'a [((&'a str, u32), &'a Partition)],
    ) -> BoxStream<'a, Result<(usize, Blocks)>> {
        let mut files = Vec::new();
        for (position, (_, partition)) in partitions.iter().enumerate() {
            files.extend((0..partition.files.len()).map(|index| (position, index)));
        }
        let reads = files.into_iter().map(move |(position, index)| {
            let (of, partition) = partitions[position];
            let read = self.fetch(of, partition, index);
            (
                largest_file(partition),
                read.map_ok(move |blocks| (position, blocks)),
            )
        });
        ahead(BYTES_AHEAD, reads)
    }

    fn fetch(
        &self,
        (topic, number): (&str, u32),
        partition: &Partition,
        index: usize,
    ) -> impl Future<Output = Result<Blocks>> + use<> {
        let (archive, topic) = (self.clone(), topic.to_owned());
        let (epoch, file) = (partition.epoch, partition.files[index].clone());
        detached(async move { archive.read((&topic, number), epoch, &file).await })
    }

    /// The records of a partition in their order, after the first `skip`. Files are fetched ahead, within a `budget` of bytes.
    pub(crate) fn records_ahead<'a>(
        &'a self,
        of: (&'a str, u32),
        partition: &'a Partition,
        mut skip: u64,
        budget: u64,
    ) -> impl Stream<Item = Result<Vec<Record>>> + 'a {
        let Partition {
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
        let reads = (first..files.len())
            .map(move |index| (largest_file(partition), self.fetch(of, partition, index)));
        let blocks = ahead(budget, reads).map_ok(stream::iter).try_flatten();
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
    pub(crate) async fn before(
        &self,
        of: (&str, u32),
        partition: &Partition,
        offset: u64,
    ) -> Result<u64> {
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
