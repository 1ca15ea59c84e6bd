//! Reads the records of a state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};
use chrono::{DateTime, Utc};
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};

use super::history::History;
use super::load::Purpose;
use super::replay::{Base, State};
use super::unpack::{Convert, Unpacker};
use crate::archive::journal::{self, Entry, Step};
use crate::archive::manifest::Manifest;
use crate::archive::missed::Missed;
use crate::archive::superseded::Superseded;
use crate::archive::{Archive, BYTES_AHEAD, Harm, ahead};
use crate::failure::Blocked;
use crate::format::Record;
use crate::format::point::{Partition, Point, Topic, rfc3339};

/// The reader of one partition fetches so many bytes ahead. Several such readers run at a time.
pub(crate) const PARTITION_AHEAD: u64 = 2 << 20;

/// Which state is restored.
#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(crate) enum Moment<'a> {
    Newest,
    /// The newest, with the records that expired since the last restore point. Its partitions begin
    /// with the same records minutes later, when an interrupted restore is resumed.
    NewestWithExpired,
    Point(&'a str),
    Until(DateTime<Utc>),
    /// What `NewestWithExpired` was at that time.
    UntilWithExpired(DateTime<Utc>),
}

/// The files that a restore leaves out.
#[derive(Default)]
pub(crate) struct Unreadable {
    pub paths: BTreeSet<String>,
    /// Their offsets. A file of the journal can have several partitions.
    pub missed: Vec<Missed>,
}

impl Unreadable {
    pub(super) fn add(&mut self, of: (&str, u32), offsets: Range<u64>, path: String, harm: Harm) {
        self.missed
            .push(Missed::damaged(of, offsets, format!("{path} {harm}")));
        self.paths.insert(path);
    }
}

/// A complete state whose records can be read.
pub(crate) struct Restorable {
    /// The restore point that it builds on.
    pub name: String,
    pub state: State,
    pub passed: Unreadable,
    /// By topic and partition, where the broker's records began, if this state also has earlier ones.
    pub(super) deleted_before: BTreeMap<(String, u32), u64>,
    pub(super) archive: Archive,
    pub(super) entries: Vec<Entry>,
}

impl Restorable {
    pub async fn load(archive: &Archive, moment: Moment<'_>) -> Result<Self> {
        let (mut state, entries) = match moment {
            Moment::Point(wanted) => {
                let mut state = State::default();
                state.add_point(Manifest::read(archive, &archive.find(Some(wanted)).await?).await?);
                (state, Vec::new())
            }
            Moment::Until(time) | Moment::UntilWithExpired(time) => {
                replay(archive, Some(time)).await?
            }
            Moment::Newest | Moment::NewestWithExpired => replay(archive, None).await?,
        };
        if let Some(why) = &state.damaged_point {
            bail!(
                "{why}: choose another restore point, or delete that file, which gives up this one"
            );
        }
        if let Some(why) = &state.broken {
            let way_out = state
                .until
                .map_or("choose a restore point".to_owned(), |time| {
                    format!("restore what was saved until {}", rfc3339(time))
                });
            bail!("{why}: {way_out}");
        }
        let name = if let Some(name) = state.bases.first().map(Base::name) {
            name
        } else {
            let oldest = archive.some_points().await?.swap_remove(0);
            ensure!(
                !state.topics.is_empty(),
                Blocked::NoSuchPoint(format!(
                    "no saved record is that old: the oldest restore point is {oldest}"
                ))
            );
            oldest
        };
        let (mut trims, mut deleted_before) = (Vec::new(), BTreeMap::new());
        for (of, history) in state.partitions_mut() {
            if matches!(
                moment,
                Moment::NewestWithExpired | Moment::UntilWithExpired(_)
            ) {
                let start = std::mem::replace(&mut history.start, history.base.start);
                deleted_before.insert((of.0.to_owned(), of.1), start);
            }
            // The broker had given out the offsets of the records that could not be read.
            if history.base.error.is_some() && !history.closed {
                history.end = history.end.max(history.base.end);
            }
            trims.push((history.largest_file(), history.trim(archive, of, &entries)));
        }
        ahead(BYTES_AHEAD, trims.into_iter())
            .try_collect::<()>()
            .await?;
        Ok(Self {
            name,
            state,
            passed: Unreadable::default(),
            deleted_before,
            archive: archive.clone(),
            entries,
        })
    }

    /// The late uploads of a generation: the records in its journal, or else a restore point.
    pub async fn superseded(
        archive: &Archive,
        generation: u32,
        point: Option<&str>,
    ) -> Result<Self> {
        let Superseded { points, entries } = Superseded::of(archive, generation).await?;
        let newest = points
            .last()
            .filter(|_| !entries.iter().any(Entry::has_records));
        let (name, state) = if let Some(name) = point.or(newest.map(String::as_str)) {
            ensure!(
                points.iter().any(|late| late == name),
                "{name} is none of the late restore points of generation {generation}: [{}]",
                points.join(", ")
            );
            let mut state = State::default();
            state.add_point(Manifest::read(archive, name).await?);
            (name.to_owned(), state)
        } else {
            if let Some(newest) = points.last() {
                eprintln!("warning: `--point {newest}` may have further late records");
            }
            let state = State::of_journal(archive, &entries).await?;
            if let Some(why) = state.hole() {
                eprintln!("warning: {why}");
            }
            (format!("generation {generation}"), state)
        };
        Ok(Self {
            name,
            state,
            passed: Unreadable::default(),
            deleted_before: BTreeMap::new(),
            archive: archive.clone(),
            entries,
        })
    }

    /// Applies a step that was just written.
    pub async fn add(&mut self, entry: Entry, step: &Step) -> Result<()> {
        let position = self.entries.len().try_into()?;
        self.state
            .apply(&self.archive, (&entry, Some(position)), step)
            .await?;
        self.entries.push(entry);
        Ok(())
    }

    /// Topics, bounds, numbers of records and groups, without files.
    pub fn outline(&self) -> Point {
        let partition = |history: &History| Partition {
            epoch: history.base.epoch,
            start: history.start,
            end: history.end,
            records: history.records(),
            ..Partition::default()
        };
        let topics = self.state.topics.iter().map(|(name, topic)| {
            let partitions = topic.partitions.iter().map(partition).collect();
            (
                name.clone(),
                Topic {
                    config: topic.config.clone(),
                    partitions,
                },
            )
        });
        let mut groups = self.state.groups.clone();
        for (topic, offsets) in groups.values_mut().flatten() {
            for (number, offset) in offsets {
                let Some(history) = self.state.partition((topic, *number)) else {
                    // If the partition is created again, it begins at 0.
                    *offset = 0;
                    continue;
                };
                // Beyond the end a group would skip new records, and before a gap it would seem to lag.
                let ends_with_gap = history
                    .gaps
                    .last()
                    .is_some_and(|gap| gap.end == history.end);
                let has_read_all = ends_with_gap && (*offset).max(history.start) >= history.next();
                if *offset > history.end || has_read_all {
                    *offset = history.end;
                }
            }
        }
        Point {
            time: self.state.until.unwrap_or_default(),
            topics: topics.collect(),
            groups,
        }
    }

    fn history(&self, of: (&str, u32)) -> Result<&History> {
        self.state
            .partition(of)
            .with_context(|| format!("{}/{} is not saved", of.0, of.1))
    }

    /// The records of one partition after the first `skip`. Holds one large file in memory at a time.
    pub fn records<'a>(
        &'a self,
        of: (&'a str, u32),
        skip: u64,
    ) -> Result<BoxStream<'a, Result<Vec<Record>>>> {
        let (archive, history) = (&self.archive, self.history(of)?);
        let needed = (0..history.pieces.len()).filter(|index| history.pieces[*index].records > 0);
        let reads = needed.map(move |index| {
            let piece = history.pieces[index];
            let entry = &self.entries[piece.entry as usize];
            let read = entry.fetch_extent(archive, piece.extent);
            (
                entry.fetched_bytes(piece.extent),
                read.map_ok(move |content| (index, content)),
            )
        });
        let pieces = ahead(PARTITION_AHEAD, reads)
            .map(|read| read.and_then(|(index, content)| history.unpack(index, &content)));
        let mut left = usize::try_from(skip.saturating_sub(history.base.records))?;
        let rest = pieces
            .chain(archive.records_ahead(of, &history.later, 0, PARTITION_AHEAD))
            .map_ok(move |mut block| {
                left -= block.drain(..left.min(block.len())).count();
                block
            });
        Ok(archive
            .records_ahead(of, &history.base, skip, PARTITION_AHEAD)
            .chain(rest)
            .boxed())
    }

    /// Converts the records of many partitions, and passes them to `take` with the position of their
    /// partition. Fetches each file of the journal once, however many partitions it holds.
    pub async fn for_each<T: Send + 'static>(
        &self,
        partitions: &[(&str, u32)],
        convert: Convert<T>,
        take: impl FnMut(usize, T) -> Result<()>,
    ) -> Result<()> {
        let mut unpacker = Unpacker::new(convert, take);
        let histories = partitions
            .iter()
            .map(|of| self.history(*of))
            .collect::<Result<Vec<_>>>()?;
        self.for_each_file(partitions, |history| &history.base, &mut unpacker)
            .await?;

        let (positions, entries) = self.entries_of(&histories);
        let mut files = stream::iter(positions).zip(journal::contents(&self.archive, &entries));
        let mut done = vec![0; histories.len()];
        while let Some((position, content)) = files.next().await {
            let content = content?;
            for (index, (history, done)) in histories.iter().zip(&mut done).enumerate() {
                while let Some(piece) = history
                    .pieces
                    .get(*done)
                    .filter(|piece| piece.entry as usize <= position)
                {
                    if piece.records > 0 {
                        let blocks = content.avro(piece.extent)?;
                        unpacker.add(index, history.offsets(*done), blocks).await?;
                    }
                    *done += 1;
                }
            }
        }
        self.for_each_file(partitions, |history| &history.later, &mut unpacker)
            .await?;
        unpacker.pass_on(0).await
    }

    /// The files of the journal with records of these partitions, and their positions.
    pub(super) fn entries_of(&self, histories: &[&History]) -> (Vec<usize>, Vec<Entry>) {
        let mut is_used = vec![false; self.entries.len()];
        for piece in histories.iter().flat_map(|history| &history.pieces) {
            is_used[piece.entry as usize] |= piece.records > 0;
        }
        let used = self
            .entries
            .iter()
            .cloned()
            .enumerate()
            .filter(|(position, _)| is_used[*position]);
        used.unzip()
    }

    async fn for_each_file<T: Send + 'static>(
        &self,
        partitions: &[(&str, u32)],
        part: fn(&History) -> &Partition,
        unpacker: &mut Unpacker<T, impl FnMut(usize, T) -> Result<()>>,
    ) -> Result<()> {
        let mut parts = Vec::new();
        for of in partitions {
            parts.push((*of, part(self.history(*of)?)));
        }
        let mut files = self.archive.read_all(&parts);
        while let Some((index, blocks)) = files.try_next().await? {
            let Partition { start, end, .. } = *parts[index].1;
            unpacker.add(index, start..end, blocks).await?;
        }
        Ok(())
    }

    /// How many records of a topic the broker had already deleted, on request or because they had expired.
    pub async fn deleted(&self, topic: &str) -> Result<u64> {
        let mut count = 0;
        let partitions = (topic.to_owned(), 0)..=(topic.to_owned(), u32::MAX);
        for ((_, number), &start) in self.deleted_before.range(partitions) {
            if start > self.history((topic, *number))?.start {
                count += self.before((topic, *number), start).await?;
            }
        }
        Ok(count)
    }

    /// How many records of a partition stand before an offset.
    pub async fn before(&self, of: (&str, u32), offset: u64) -> Result<u64> {
        let history = self.history(of)?;
        let mut count = 0;
        for part in [&history.base, &history.later] {
            count += self.archive.before(of, part, offset.min(part.end)).await?;
        }
        for (index, piece) in history.pieces.iter().enumerate() {
            if piece.next > offset {
                let records = history.read(&self.archive, &self.entries, index).await?;
                return Ok(count + records.partition_point(|record| record.offset < offset) as u64);
            }
            count += u64::from(piece.records);
        }
        Ok(count)
    }
}

/// Prefers intact copies of damaged records, which a second follower or the next restore point may have.
async fn replay(archive: &Archive, wanted: Option<DateTime<Utc>>) -> Result<(State, Vec<Entry>)> {
    let loaded = State::load(archive, wanted, Purpose::Restore).await?;
    if loaded.0.hole().is_none() {
        return Ok(loaded);
    }
    drop(loaded);
    State::load(archive, wanted, Purpose::RestoreWithDamage).await
}
