//! Writes saved records into a broker that runs.
//!
//! Its protocol takes key and value only: the broker dates the records anew, and they lose their
//! headers.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{Stream, TryStreamExt};
use serde::Serialize;
use tokio::time::sleep;

use crate::broker::Broker;
use crate::broker::reader::Reader;
use crate::format::Record;
use crate::format::point::Topic;
use crate::format::topics::Chosen;
use crate::progress::Progress;
use crate::state::Restorable;

/// At most so many records are sent at a time, as the broker syncs each one,
const BATCH: usize = 500;
/// and no more than so many bytes, unless one record has more.
const BATCH_BYTES: usize = 1 << 20;

/// So many partitions are written at a time, each by its own connection and with one file in memory.
/// Together they must fit into the 128 MiB that a pod has by default.
const CONNECTIONS: usize = 5;

/// So long a partition must not grow, to be taken for one that nobody writes into,
const QUIET: Duration = Duration::from_secs(2);
/// and so often it is looked at.
const TRIES: u32 = 15;

/// What a restore does, or would do.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Published {
    /// The restore point.
    pub point: String,
    /// By topic.
    pub topics: BTreeMap<String, Count>,
    /// Offsets of consumer groups that were committed.
    pub group_offsets: u64,
}

/// Records of a topic.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Count {
    /// Those that an earlier run had written.
    pub there: u64,
    /// Those that this one writes.
    pub written: u64,
    /// Those of them that had headers, and have none now.
    pub headers_lost: u64,
    /// Those of both runs that the broker had deleted.
    pub deleted: u64,
}

/// Topics of the broker hold something else than the first of the saved records.
#[derive(Debug)]
pub(crate) struct Occupied(Vec<String>);

impl fmt::Display for Occupied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "no record was written: {}. Rename these topics in the restore, or restore only the others",
            self.0.join("; ")
        )
    }
}

/// How far a partition of the broker is.
struct Place {
    /// The offset that the first restored record has.
    first: u64,
    /// So many are there.
    there: u64,
}

/// By topic and partition.
type Places<'a> = BTreeMap<&'a str, Vec<Place>>;

/// Writes into topics that are absent, empty, or hold the first of these records and nothing else,
/// as a run that was killed leaves them. All of them are looked at before a record is written;
/// `dry_run` ends there.
pub(crate) async fn restore(
    broker: &mut Broker,
    source: &Restorable,
    chosen: &Chosen,
    dry_run: bool,
) -> Result<Published> {
    // Not from the list of topics, in which one that the login may not see would pass for absent.
    let (mut known, mut new) = (Vec::new(), Vec::new());
    for (name, topic) in &chosen.topics {
        if broker.has_topic(name).await? {
            known.push((name, topic));
        } else {
            new.push((name, topic));
        }
    }
    settle(broker, &known).await?;
    let mut places = look(broker, source, &known).await?;
    let mut published = Published {
        point: source.name.clone(),
        ..Published::default()
    };
    for (name, (saved, _)) in &chosen.topics {
        let count = published.topics.entry(name.clone()).or_default();
        count.deleted = source.deleted(saved).await?;
    }
    if dry_run {
        for (name, (_, topic)) in &chosen.topics {
            let there = places
                .get(name.as_str())
                .into_iter()
                .flatten()
                .map(|place| place.there)
                .sum();
            let saved: u64 = topic
                .partitions
                .iter()
                .map(|partition| partition.records)
                .sum();
            let count = published.topics.entry(name.clone()).or_default();
            (count.there, count.written) = (there, saved - there);
        }
        return Ok(published);
    }
    for (name, (_, topic)) in &new {
        broker
            .create_topic(name, u32::try_from(topic.partitions.len())?)
            .await?;
    }
    // The released broker gives a topic that was deleted its records back.
    places.extend(look(broker, source, &new).await?);

    let mut tasks = Vec::new();
    for (name, (saved, topic)) in &chosen.topics {
        if !topic.config.is_empty() && broker.config(name).await?.is_empty() {
            broker.configure(name, &topic.config).await?;
        }
        tasks.extend(
            (0..)
                .zip(&places[name.as_str()])
                .map(|(number, place)| Task {
                    name,
                    saved,
                    number,
                    place,
                }),
        );
    }
    let mut others = Vec::new();
    // If the broker allows fewer connections, it only takes longer.
    while others.len() + 1 < CONNECTIONS.min(tasks.len())
        && let Ok(other) = broker.another().await
    {
        others.push(other);
    }
    let mut progress = Progress::new("restoring", chosen.records());
    let there = tasks.iter().map(|task| task.place.there).sum();
    progress.skip(there);
    progress.end(there);
    let queue = Queue {
        source,
        tasks,
        taken: AtomicUsize::new(0),
        progress: Mutex::new(progress),
    };
    let workers: Vec<_> = others
        .iter_mut()
        .chain([&mut *broker])
        .map(|broker| queue.work(broker))
        .collect();
    for (task, written) in try_join_all(workers).await?.into_iter().flatten() {
        let count = published.topics.entry(task.name.to_owned()).or_default();
        count.there += task.place.there;
        count.written += written.written;
        count.headers_lost += written.headers_lost;
    }
    published.group_offsets = commit(broker, source, chosen, &places).await?;
    Ok(published)
}

/// A partition to write.
struct Task<'a> {
    name: &'a str,
    saved: &'a str,
    number: u32,
    place: &'a Place,
}

/// The partitions that the connections share out among them.
struct Queue<'a> {
    source: &'a Restorable,
    tasks: Vec<Task<'a>>,
    taken: AtomicUsize,
    progress: Mutex<Progress>,
}

impl Queue<'_> {
    async fn work(&self, broker: &mut Broker) -> Result<Vec<(&Task<'_>, Count)>> {
        let mut done = Vec::new();
        while let Some(task) = self.tasks.get(self.taken.fetch_add(1, Ordering::Relaxed)) {
            let Task {
                name,
                saved,
                number,
                place,
            } = *task;
            let records = self.source.records((saved, number), place.there)?;
            let progress = |sent| {
                self.progress
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .end(sent);
            };
            let written = write(
                broker,
                (name, number),
                place.first + place.there,
                records,
                progress,
            )
            .await;
            let resume = || {
                format!(
                    "{name} is restored in part; run the same command again, and it goes on from there"
                )
            };
            done.push((task, written.with_context(resume)?));
        }
        Ok(done)
    }
}

/// Waits for what a run that was killed has sent: the broker writes a batch record by record, and
/// goes on with it. Where others publish all the time, they are found afterwards.
async fn settle(broker: &mut Broker, topics: &[(&String, &(String, Topic))]) -> Result<()> {
    let mut before = Vec::new();
    for _ in 0..TRIES {
        let mut ends = Vec::new();
        for (name, _) in topics {
            for number in 0..broker.partitions(name).await? {
                ends.push(broker.bounds(name, number).await?.1);
            }
        }
        if ends == before {
            break;
        }
        before = ends;
        sleep(QUIET).await;
    }
    Ok(())
}

/// How far each of these topics is.
async fn look<'a>(
    broker: &mut Broker,
    source: &Restorable,
    topics: &[(&'a String, &'a (String, Topic))],
) -> Result<Places<'a>> {
    let mut places = Places::new();
    let mut refused = Vec::new();
    for (name, (saved, topic)) in topics {
        let (there, needed) = (
            broker.partitions(name).await? as usize,
            topic.partitions.len(),
        );
        if there != needed {
            refused.push(format!(
                "the topic {name} has {there} partitions, and the saved one {needed}"
            ));
            continue;
        }
        let of_topic = places.entry(name.as_str()).or_default();
        for number in 0..u32::try_from(needed)? {
            let (first, end) = broker.bounds(name, number).await?;
            match same(broker, source, (name, number), (first, end), saved).await? {
                Some(place) => of_topic.push(place),
                None => refused.push(format!(
                    "partition {number} of the topic {name} holds other records"
                )),
            }
        }
    }
    ensure!(refused.is_empty(), Occupied(refused));
    Ok(places)
}

/// How far a partition is, if it holds the first of the saved records and nothing else. What was
/// published after all of them does no harm.
async fn same(
    broker: &mut Broker,
    source: &Restorable,
    of: (&str, u32),
    (first, end): (u64, u64),
    saved: &str,
) -> Result<Option<Place>> {
    let mut reader = Reader::new(of, first, end, None);
    let mut page = reader.next(broker).await?.into_iter();
    let mut there = 0;
    // Where there are only markers of transactions, the next record comes after them.
    let Some(first) = page.as_slice().first().map(|record| record.offset) else {
        return Ok(Some(Place { first: end, there }));
    };
    let mut blocks = source.records((saved, of.1), 0)?;
    while let Some(block) = blocks.try_next().await? {
        for record in block {
            if page.len() == 0 {
                page = reader.next(broker).await?.into_iter();
            }
            let Some(known) = page.next() else {
                return Ok(Some(Place { first, there }));
            };
            if (&known.key, &known.value, known.offset)
                != (&record.key, &record.value, first + there)
            {
                return Ok(None);
            }
            there += 1;
        }
    }
    // Without any, these are records of another topic, as the saved partition is empty.
    Ok((there > 0).then_some(Place { first, there }))
}

/// Sends records in batches. The first one gets the offset `next`.
async fn write(
    broker: &mut Broker,
    of: (&str, u32),
    mut next: u64,
    records: impl Stream<Item = Result<Vec<Record>>>,
    mut progress: impl FnMut(u64),
) -> Result<Count> {
    let (mut count, mut batch, mut bytes) = (Count::default(), Vec::new(), 0);
    let mut records = std::pin::pin!(records);
    while let Some(block) = records.try_next().await? {
        for record in block {
            let size = record.value.len() + record.key.as_ref().map_or(0, Bytes::len);
            // The largest record goes alone, as it came: a broker takes 10 MiB at a time.
            if batch.len() == BATCH || !batch.is_empty() && bytes + size > BATCH_BYTES {
                progress(send(broker, of, &mut next, take(&mut batch)).await?);
                bytes = 0;
            }
            count.written += 1;
            count.headers_lost += u64::from(!record.headers.is_empty());
            bytes += size;
            batch.push(record);
        }
    }
    if !batch.is_empty() {
        progress(send(broker, of, &mut next, batch).await?);
    }
    Ok(count)
}

async fn send(
    broker: &mut Broker,
    (topic, partition): (&str, u32),
    next: &mut u64,
    batch: Vec<Record>,
) -> Result<u64> {
    let count = batch.len() as u64;
    let first = broker.publish(topic, partition, batch).await?;
    ensure!(
        first == *next,
        "somebody else publishes to partition {partition}: stop that, and rename the topic in the restore"
    );
    *next += count;
    Ok(count)
}

/// Commits what groups had committed, at the offsets that the same records have now. A group that
/// is past the first restored record keeps its offset.
async fn commit(
    broker: &mut Broker,
    source: &Restorable,
    chosen: &Chosen,
    places: &Places<'_>,
) -> Result<u64> {
    let mut committed = 0;
    for (group, topics) in &chosen.groups {
        for (name, offsets) in topics {
            let Some((saved, _)) = chosen.topics.get(name) else {
                continue;
            };
            for (&number, &offset) in offsets {
                let Some(&Place { first, .. }) = places[name.as_str()].get(number as usize) else {
                    continue;
                };
                let existing = broker.committed(group, name, number).await?;
                let offset = match existing {
                    Some(existing) if existing > first => continue,
                    // The broker keeps the offsets of a deleted topic. The lesser one counts, because
                    // the group may have been set back since the backup.
                    Some(existing) => existing.min(offset),
                    None => offset,
                };
                let read = source.before((saved, number), offset).await?;
                // This group reads all records anyway. If it were moved to `first`, a repeated restore
                // would take that for the end of the deleted topic, and move it past unread records.
                if read == 0 && existing.is_some() {
                    continue;
                }
                broker.commit(group, name, number, first + read).await?;
                committed += 1;
            }
        }
    }
    Ok(committed)
}
