//! Adds to an archive what a broker has and the archive does not.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use bytes::Bytes;
use chrono::Utc;
use serde::Serialize;
use serde_json::json;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::Record;
use crate::archive::{Archive, Epochs, Stored, sha256};
use crate::avro::Writer;
use crate::broker::{Broker, Refused};
use crate::keep::Pruned;
use crate::point::{File, Partition, Point, Topic};
use crate::progress::Progress;
use crate::reader::Reader;
use crate::topics::Choice;

/// A file is ended when it has this size, and a run that is killed loses no more than that.
const FILE: usize = 8 << 20;
/// A last file that is smaller is written again with what follows, so that many runs do not make
/// many small files.
const SHORT: u64 = 1 << 20;

/// What a run did.
#[derive(Debug, Serialize)]
pub struct Created {
    /// The restore point.
    pub point: String,
    /// Records that it leads to,
    pub records: u64,
    /// and those of them that are new.
    pub new_records: u64,
    /// Size of their files.
    pub bytes: u64,
    /// Offsets that have no record on the broker, by topic.
    pub missing: BTreeMap<String, u64>,
    /// So many of them are of topics that are not compacted.
    #[serde(skip)]
    pub gaps: u64,
    /// What could not be read, and why.
    pub errors: Vec<String>,
    /// What was deleted afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pruned: Option<Pruned>,
}

impl Created {
    /// The figures in one line of JSON, which is short however many topics there are: the status of
    /// a container takes 4 KiB.
    pub fn brief(&self) -> String {
        let Self {
            point,
            records,
            bytes,
            gaps,
            ..
        } = self;
        json!({ "point": point, "records": records, "bytes": bytes, "gaps": gaps }).to_string()
    }
}

/// Saves the chosen topics and writes a restore point. `level` is that of the compression, from 0
/// to 9.
pub async fn create(
    broker: &mut Broker,
    archive: &Archive,
    choice: &Choice,
    level: u32,
) -> Result<Created> {
    let time = Utc::now();
    let mut stored = archive.files().await?;
    // Before the ends of partitions: what groups have committed is then never beyond what is saved.
    let mut groups = broker.groups().await?;
    for topics in groups.values_mut() {
        topics.retain(|topic, _| choice.has(topic));
    }
    groups.retain(|_, topics| !topics.is_empty());

    let mut topics = Vec::new();
    for name in broker
        .topics()
        .await?
        .into_iter()
        .filter(|name| choice.has(name))
    {
        match look(broker, &name).await {
            Ok((config, bounds)) => topics.push((name, config, bounds)),
            // It was deleted since.
            Err(error) if error.is::<Refused>() => {}
            Err(error) => return Err(error),
        }
    }
    let total = topics
        .iter()
        .flat_map(|(.., bounds)| bounds)
        .map(|(start, end)| end - start)
        .sum();
    let mut run = Run {
        broker,
        archive,
        level,
        progress: Progress::new("saving", total),
        new_records: 0,
    };
    let mut point = Point {
        time,
        topics: BTreeMap::new(),
        groups,
    };
    for (name, config, bounds) in topics {
        let mut partitions = Vec::new();
        for (number, bounds) in (0..).zip(bounds) {
            let epochs = stored.remove(&(name.clone(), number)).unwrap_or_default();
            let saved = run.save((&name, number), bounds, epochs).await;
            partitions.push(
                saved
                    .with_context(|| format!("partition {number} of {name} could not be saved"))?,
            );
        }
        point.topics.insert(name, Topic { config, partitions });
    }
    let new_records = run.new_records;
    drop(run);
    crate::loss::detect(broker, archive, &point).await?;
    archive.add_point(&mut point).await?;
    Ok(summary(&point, new_records))
}

type Bounds = Vec<(u64, u64)>;

async fn look(broker: &mut Broker, topic: &str) -> Result<(BTreeMap<String, String>, Bounds)> {
    let config = broker.config(topic).await?;
    let mut bounds = Vec::new();
    for partition in 0..broker.partitions(topic).await? {
        bounds.push(broker.bounds(topic, partition).await?);
    }
    Ok((config, bounds))
}

fn summary(point: &Point, new_records: u64) -> Created {
    let mut created = Created {
        point: point.name(),
        records: 0,
        bytes: 0,
        new_records,
        missing: BTreeMap::new(),
        gaps: 0,
        errors: Vec::new(),
        pruned: None,
    };
    for (topic, number, partition) in point.partitions() {
        created.records += partition.records;
        created.bytes += partition.bytes;
        if partition.missing() > 0 {
            *created.missing.entry(topic.to_owned()).or_default() += partition.missing();
            let policy = point.topics[topic].config.get("cleanup.policy");
            if policy.is_none_or(|policy| !policy.contains("compact")) {
                created.gaps += partition.missing();
            }
        }
        created.errors.extend(
            partition
                .error
                .iter()
                .map(|error| format!("{topic}/{number}: {error}")),
        );
    }
    created
}

struct Run<'a> {
    broker: &'a mut Broker,
    archive: &'a Archive,
    level: u32,
    progress: Progress,
    new_records: u64,
}

impl Run<'_> {
    async fn save(
        &mut self,
        of: (&str, u32),
        (start, end): (u64, u64),
        epochs: Epochs,
    ) -> Result<Partition> {
        let mut error = None;
        let (mut epoch, newest) = epochs.into_iter().next_back().unwrap_or_default();
        let begun = !newest.is_empty();
        let mut files = chain(newest, start);
        if begun && !self.goes_on(of, &files, end, &mut error).await? {
            epoch += 1;
            files.clear();
        }
        let last = files.last().map(|stored| stored.file.clone());
        let at = last.as_ref().map_or(start, |last| last.next);
        self.progress.skip(at - start);

        let mut reader = Reader::new(of, at, end, last.map(|last| last.timestamp));
        let mut page = tolerate(reader.next(self.broker).await, &mut error)?;
        let mut draft = Draft::new(of, at, self.level);
        if !page.is_empty()
            && let Some(short) = files.last().filter(|last| last.bytes < SHORT)
            // A damaged one stays, for `verify` to find.
            && let Ok(longer) = self.again(of, epoch, &short.file).await
        {
            draft = longer;
            files.pop();
        }
        let mut uploads = Uploads {
            of: (of.0.to_owned(), of.1),
            epoch,
            archive: self.archive.clone(),
            files,
            last: None,
        };
        while !page.is_empty() {
            self.new_records += page.len() as u64;
            // The next page is read while this one is compressed.
            let add = spawn_blocking(move || draft.add(&page).map(|()| draft));
            let (next, added) = tokio::join!(reader.next(self.broker), add);
            page = tolerate(next, &mut error)?;
            draft = added??;
            self.progress.reach(draft.next - start);
            if draft.writer.size() >= FILE || page.is_empty() {
                let next = Draft::new(of, draft.next, self.level);
                uploads.add(std::mem::replace(&mut draft, next)).await?;
            }
        }
        uploads.wait().await?;
        self.progress.end(end - start);
        let bytes = uploads.files.iter().map(|stored| stored.bytes).sum();
        let files = uploads
            .files
            .into_iter()
            .map(|stored| stored.file)
            .collect();
        let mut partition = Partition {
            epoch,
            start,
            end,
            records: 0,
            bytes,
            files,
            error,
        };
        partition.records = self.archive.before(of, &partition, end).await?;
        Ok(partition)
    }

    /// Whether the partition is the one whose records are saved. Its topic may have been created
    /// again since, or its broker may have lost records and given their offsets to others.
    async fn goes_on(
        &mut self,
        of: (&str, u32),
        files: &[Stored],
        end: u64,
        error: &mut Option<String>,
    ) -> Result<bool> {
        let Some(last) = files
            .last()
            .map(|last| &last.file)
            .filter(|last| last.next <= end)
        else {
            return Ok(false);
        };
        let there = tolerate(
            self.broker.consume(of.0, of.1, last.next - 1, 1).await,
            error,
        )?;
        let there = there
            .first()
            .filter(|record| record.offset == last.next - 1);
        // A record that was compacted or deleted says nothing.
        Ok(there.is_none_or(|record| record.timestamp == last.timestamp))
    }

    async fn again(&self, of: (&str, u32), epoch: u32, file: &File) -> Result<Draft> {
        let mut draft = Draft::new(of, file.from, self.level);
        for block in self.archive.read(of, epoch, file).await? {
            draft.add(&block?)?;
        }
        Ok(draft)
    }
}

/// What the broker refuses to read is noted, and the rest is saved.
fn tolerate(read: Result<Vec<Record>>, error: &mut Option<String>) -> Result<Vec<Record>> {
    match read {
        Err(refused) if refused.is::<Refused>() => {
            *error = Some(refused.to_string());
            Ok(Vec::new())
        }
        read => read,
    }
}

/// The files that hold a partition from `start` on, as far as none is missing. Where runs
/// overlapped, the longest.
fn chain(files: Vec<Stored>, start: u64) -> Vec<Stored> {
    let mut longest = BTreeMap::<u64, Stored>::new();
    for stored in files {
        if longest
            .get(&stored.file.from)
            .is_none_or(|known| known.file.next < stored.file.next)
        {
            longest.insert(stored.file.from, stored);
        }
    }
    let first = longest
        .range(..=start)
        .rev()
        .find(|(_, stored)| stored.file.next > start)
        .map(|(from, _)| *from);
    let next = |stored: &Stored| longest.get(&stored.file.next).cloned();
    std::iter::successors(first.and_then(|from| longest.get(&from).cloned()), next).collect()
}

/// A file that grows.
struct Draft {
    from: u64,
    next: u64,
    records: u64,
    timestamp: i64,
    writer: Writer,
}

impl Draft {
    fn new((topic, partition): (&str, u32), from: u64, level: u32) -> Self {
        let about = [
            ("rivven.topic", topic),
            ("rivven.partition", &partition.to_string()),
        ];
        Self {
            from,
            next: from,
            records: 0,
            timestamp: 0,
            writer: Writer::new(&about, level),
        }
    }

    fn add(&mut self, records: &[Record]) -> Result<()> {
        for record in records {
            self.writer.add(record)?;
            self.next = record.offset + 1;
            self.timestamp = record.timestamp;
            self.records += 1;
        }
        Ok(())
    }

    fn finish(self) -> Result<(File, Bytes)> {
        let Self {
            from,
            next,
            records,
            timestamp,
            writer,
        } = self;
        let content = writer.finish()?;
        Ok((
            File {
                from,
                next,
                records,
                timestamp,
                sha256: sha256(&content),
            },
            content,
        ))
    }
}

/// Files on their way into the archive, one after the other: a file is there only if those before
/// it are.
struct Uploads {
    of: (String, u32),
    epoch: u32,
    archive: Archive,
    files: Vec<Stored>,
    last: Option<JoinHandle<Result<Stored>>>,
}

impl Uploads {
    async fn add(&mut self, draft: Draft) -> Result<()> {
        self.wait().await?;
        let (archive, of, epoch) = (self.archive.clone(), self.of.clone(), self.epoch);
        self.last = Some(tokio::spawn(async move {
            let (file, content) = draft.finish()?;
            let bytes = content.len() as u64;
            archive.save((&of.0, of.1), epoch, &file, content).await?;
            Ok(Stored { file, bytes })
        }));
        Ok(())
    }

    async fn wait(&mut self) -> Result<()> {
        if let Some(last) = self.last.take() {
            self.files.push(last.await??);
        }
        Ok(())
    }
}
