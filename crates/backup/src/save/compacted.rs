//! Saves a compacted partition, so that its restore has the keys that the broker has.
//!
//! Compaction removes a deleted key's values together with the record that deleted it. If the archive kept
//! such a value and only appended new records, a restore would bring the key back.
//!
//! A topic counts as compacted if the broker or any retained restore point says so, because the broker forgets
//! topic settings when it restarts.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use futures::StreamExt;

use super::chain::{Candidates, Chain};
use super::partition::{Run, Target, is_refusal};
use crate::archive::manifest::Manifest;
use crate::archive::{Archive, Harm};
use crate::broker::live::{self, is_compacted};
use crate::broker::reader::Reader;
use crate::broker::{Broker, Refused};

/// So often a partition is read if the broker compacts it meanwhile, which it does every five minutes.
const ATTEMPTS: u32 = 3;
/// Later than any record: the year 2248, in milliseconds.
const END_OF_TIME: i64 = 1 << 43;

/// The topics that one of these restore points calls compacted, each with the name of the newest such point.
pub(super) async fn topics(
    archive: &Archive,
    points: &[String],
) -> Result<BTreeMap<String, String>> {
    let mut topics = BTreeMap::new();
    let (earlier, newest) = points.split_at(points.len().saturating_sub(1));
    // The notes of the newest one are usually enough, so the others are not fetched ahead with it.
    for names in [newest, earlier] {
        let mut manifests =
            Manifest::read_all(archive, names.iter().rev().cloned().collect()).await;
        while let Some((name, read)) = manifests.next().await {
            let Manifest { point, notes, .. } = match read {
                Err(error) if Harm::of(&error).is_some() => continue,
                read => read?,
            };
            for (topic, _) in point
                .topics
                .into_iter()
                .filter(|(_, it)| is_compacted(&it.config))
            {
                topics.entry(topic).or_insert_with(|| name.clone());
            }
            let Some(mut noted) = notes.compacted else {
                continue;
            };
            noted.retain(|topic, point| !topics.contains_key(topic) && points[0] <= *point);
            // If such a point was pruned, an older one may still call its topic compacted.
            if noted
                .values()
                .all(|point| points.binary_search(point).is_ok())
            {
                topics.extend(noted);
                return Ok(topics);
            }
        }
    }
    Ok(topics)
}

/// Appends to the `saved` files, or replaces them if the broker has removed records of theirs. Also returns
/// the end of the partition, which may have grown.
pub(super) async fn save(
    run: &mut Run<'_>,
    target: Target<'_>,
    saved: Chain,
    files: &Candidates,
) -> Result<(Chain, u64)> {
    let why = match follow_compaction(run, target, saved.clone(), files).await {
        Ok(Some(current)) => return Ok(current),
        Ok(None) => "the broker has a loss or damage that nobody has confirmed".to_owned(),
        Err(error) if is_refusal(&error) => format!("the broker cannot read all of it ({error})"),
        Err(error) => return Err(error),
    };
    let (topic, number) = target.of;
    run.incomplete.push(format!("{topic}/{number} keeps its earlier files, so a restore can bring back deleted keys, because {why}"));
    Ok((run.append(target, saved).await?, target.end))
}

/// `None`: records are gone, and the archive may have their only copy.
async fn follow_compaction(
    run: &mut Run<'_>,
    mut target: Target<'_>,
    mut chain: Chain,
    files: &Candidates,
) -> Result<Option<(Chain, u64)>> {
    let (topic, number) = target.of;
    let unused_epoch = files.unused_epoch().max(chain.epoch + 1);
    for epoch in unused_epoch..unused_epoch + ATTEMPTS {
        let before = Count::of(run.broker, target, chain.end(target.start)).await?;
        let saved = saved_records(run.archive, &chain, target, before.start).await?;
        // A broker on an earlier state has more, because it has not compacted them yet.
        if before.first_part != saved {
            if run.has_loss && before.first_part < saved {
                return Ok(None);
            }
            check_checksums(run.broker, target.of).await?;
            let unfinished = unfinished_copy(run, target, files, chain.epoch).await?;
            chain = unfinished.unwrap_or_else(|| Chain::empty(epoch));
        }
        let counted_to = target.end;
        if before.start + before.all < target.end {
            // The records that replace the removed ones may be beyond the old end.
            target.end = target.end.max(run.broker.bounds(topic, number).await?.1);
        }
        if chain.end(target.start) >= target.read_to() {
            return Ok(Some((chain, target.end)));
        }
        chain = append_all(run, target, chain).await?;

        let after = Count::of(run.broker, target, counted_to).await?;
        let has_all_saved =
            after.all >= saved_records(run.archive, &chain, target, after.start).await?;
        // Retention may have deleted records too.
        let has_all_counted =
            after.first_part + after.start.saturating_sub(before.start) >= before.all;
        if has_all_saved && has_all_counted {
            return Ok(Some((chain, target.end)));
        }
    }
    run.incomplete.push(format!("the broker compacted {topic}/{number} during each of {ATTEMPTS} reads, so a restore can bring back keys that were deleted meanwhile; give the backup more CPU, or the topic more partitions"));
    target.end = target.end.max(run.broker.bounds(topic, number).await?.1);
    Ok(Some((append_all(run, target, chain).await?, target.end)))
}

/// A read passes damaged records as if they were compacted. A search by time checks every checksum.
pub(super) async fn check_checksums(broker: &mut Broker, of: (&str, u32)) -> Result<()> {
    broker.since(of.0, of.1, END_OF_TIME).await.map(drop)
}

/// The copy that an interrupted run began after the `outdated` epoch, if it has exactly the broker's records.
async fn unfinished_copy(
    run: &mut Run<'_>,
    target: Target<'_>,
    files: &Candidates,
    outdated: u32,
) -> Result<Option<Chain>> {
    let Some(epoch) = files.newest_epoch.filter(|epoch| *epoch > outdated) else {
        return Ok(None);
    };
    let mut chain = Chain::empty(epoch);
    for stored in files.sequence(epoch, target.start) {
        if stored.file.from > chain.end(target.start) {
            return Ok(None);
        }
        chain.files.push(stored);
    }
    let Some(last) = chain.files.last() else {
        return Ok(None);
    };
    let bounds = (target.start, target.end);
    if live::difference(run.broker, target.of, bounds, (&last.file).into(), false)
        .await?
        .is_some()
    {
        return Ok(None);
    }
    let count = Count::of(run.broker, target, last.file.next).await?;
    let is_current =
        count.first_part == saved_records(run.archive, &chain, target, count.start).await?;
    Ok(is_current.then_some(chain))
}

/// Fails if the broker refuses a read, because half a copy must not replace a whole one.
async fn append_all(run: &mut Run<'_>, target: Target<'_>, chain: Chain) -> Result<Chain> {
    let chain = run.append(target, chain).await?;
    if let Some(error) = chain.error {
        bail!(Refused(error));
    }
    Ok(chain)
}

async fn saved_records(
    archive: &Archive,
    chain: &Chain,
    target: Target<'_>,
    start: u64,
) -> Result<u64> {
    Ok(chain
        .partition(archive, target.of, (start, target.end))
        .await?
        .records)
}

/// The number of a partition's records on the broker. Compaction only removes records, so an equal number
/// means the same ones.
struct Count {
    /// The first offset at the time of counting.
    start: u64,
    all: u64,
    /// Those before a given offset.
    first_part: u64,
}

impl Count {
    async fn of(broker: &mut Broker, target: Target<'_>, split: u64) -> Result<Self> {
        let start = broker
            .bounds(target.of.0, target.of.1)
            .await?
            .0
            .max(target.start);
        let mut count = Self {
            start,
            all: 0,
            first_part: 0,
        };
        let mut reader = Reader::new(target.of, start, target.read_to(), None);
        loop {
            let page = reader.next(broker).await?;
            if page.is_empty() {
                return Ok(count);
            }
            count.all += page.len() as u64;
            count.first_part += page.partition_point(|record| record.offset < split) as u64;
        }
    }
}
