//! Where the saved records of one partition are.

use std::ops::Range;

use anyhow::Result;

use crate::archive::journal::{Chunk, Content, Entry, Extent};
use crate::archive::{Archive, intact, largest_file};
use crate::format::Record;
use crate::format::point::{Partition, RecordId};

/// Records in the journal: those of an extent that follow the piece before and precede `next`.
#[derive(Clone, Copy)]
pub(super) struct Piece {
    /// The position of its file among those that were replayed.
    pub entry: u32,
    pub extent: Extent,
    /// 0 if a restore leaves it out, because its file is damaged.
    pub records: u32,
    pub next: u64,
}

/// Whether a chunk of the journal has continued a history.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Appended {
    Yes,
    /// The journal no longer has its records, or some of those before it.
    Absent,
    Contradicts,
}

/// The saved records of a partition.
///
/// It is built in this order: [`Self::new`] from a restore point, [`Self::cut`] at the wanted time,
/// [`Self::append`] for each chunk of the journal, [`Self::continue_with`] the next restore point, and
/// [`Self::trim`]. A backup needs only the first and the third step, and keeps no pieces.
///
/// # Invariants
///
/// 1. The records are those of `base`, then of `pieces`, then of `later`, and their offsets grow strictly.
///    Files may overlap, so only the bounds of `base` and `later`, and [`Self::offsets`], say what counts.
/// 2. Records from before and after a loss never mix. [`Self::reset`] discards the earlier ones, and a
///    source that contradicts `last` is not added.
/// 3. No saved record before `end` is left out silently. A chunk that does not follow `end` only raises
///    `expected`. An open history with `expected > end` cannot be restored, unless the restore names those offsets.
/// 4. Once it is `closed`, no record is added.
/// 5. `last` is the last record of `base` and `pieces` as they were added. Cutting and trimming do not
///    change it, so it identifies the partition even after that record has expired.
/// 6. `gaps` are sorted, and no record lies within one.
/// 7. After trimming, all records lie in `start..end`, and [`Self::records`] is their exact number,
///    provided that all files are intact.
/// 8. A damaged file fails none of the steps, because the restore may not need this topic. The file stays
///    in the history if it may hold wanted records, so reading them fails.
#[derive(Clone, Default)]
pub(crate) struct History {
    /// From the restore point before the wanted time.
    pub base: Partition,
    pub(super) pieces: Vec<Piece>,
    /// From the restore point after the wanted time.
    pub(super) later: Partition,
    pub start: u64,
    pub end: u64,
    pub last: Option<RecordId>,
    /// Offsets that rebuilds skipped.
    pub gaps: Vec<Range<u64>>,
    /// The last record of the previous epoch.
    abandoned: Option<RecordId>,
    /// The wanted time is reached, and nothing more is added.
    pub(super) closed: bool,
    /// The journal shows records up to here. If that is beyond `end`, some are missing.
    pub(super) expected: u64,
    /// The missing records are not simply absent: the journal has other ones there, or a damaged file has them.
    pub(super) is_in_conflict: bool,
}

impl History {
    pub(super) fn new(base: Partition, gaps: &[Range<u64>]) -> Self {
        Self {
            start: base.start,
            end: base.end,
            last: base.files.last().map(RecordId::from),
            gaps: gaps.to_vec(),
            base,
            ..Self::default()
        }
    }

    /// The offset after the last record. Markers and gaps may lie between it and `end`.
    pub fn next(&self) -> u64 {
        self.last.map_or(0, RecordId::next).max(self.base.start)
    }

    /// The offset up to which it is saved. Deleting the last topic counts as a loss, which resets it first.
    pub(super) fn known_end(&self) -> u64 {
        match self.end.max(self.start) {
            0 => self.abandoned.map_or(0, RecordId::next),
            end => end,
        }
    }

    pub fn has_records(&self) -> bool {
        self.last.is_some_and(|last| last.offset >= self.start)
    }

    pub fn records(&self) -> u64 {
        let pieces = self.pieces.iter().map(|piece| u64::from(piece.records));
        self.base.records + pieces.sum::<u64>() + self.later.records
    }

    /// The size of its records in the archive, or more.
    pub fn bytes(&self) -> u64 {
        let pieces = self.pieces.iter().map(|piece| piece.extent.length.into());
        pieces.fold(
            self.base.bytes.saturating_add(self.later.bytes),
            u64::saturating_add,
        )
    }

    /// About the memory that it takes to read one of its files.
    pub fn largest_file(&self) -> u64 {
        let pieces = self.pieces.iter().map(|piece| piece.extent.length.into());
        pieces.fold(
            largest_file(&self.base).max(largest_file(&self.later)),
            u64::max,
        )
    }

    /// The offsets that the broker refused to read for the restore point, and nobody has saved since.
    pub fn unread(&self) -> Range<u64> {
        let is_cut_off = self.base.error.is_some() && self.later.records == 0;
        let end = if is_cut_off { self.base.end } else { 0 };
        self.next().max(self.start)..end.min(self.end)
    }

    /// The offsets that count in a piece. Its extent may hold more, because copies overlap.
    pub(super) fn offsets(&self, piece: usize) -> Range<u64> {
        let from = piece
            .checked_sub(1)
            .map_or(self.base.saved_end(), |before| self.pieces[before].next);
        from.max(self.start)..self.pieces[piece].next
    }

    pub(super) fn reset(&mut self, last: RecordId) {
        // A second follower reports the same loss, and must not discard what the first has saved since.
        if self.abandoned != Some(last) {
            *self = Self {
                abandoned: Some(last),
                ..Self::default()
            };
        }
    }

    pub(super) fn skip_to(&mut self, to: u64) {
        if to <= self.end || self.expected > self.end {
            return;
        }
        match self.gaps.last_mut() {
            Some(gap) if gap.end == self.end => gap.end = to,
            _ => self.gaps.push(self.end..to),
        }
        self.end = to;
    }

    /// Adds what is new in a chunk, up to the first record after `until`.
    pub(super) async fn append(
        &mut self,
        archive: &Archive,
        (entry, position): (&Entry, Option<u32>),
        chunk: &Chunk,
        until: i64,
    ) -> Result<Appended> {
        let (next, known) = (self.next(), self.last);
        if chunk.last.offset < next {
            return Ok(Appended::Yes);
        }
        let contradicts = |other: RecordId| known.is_some_and(|known| known.contradicts(other));
        let is_contradicted = chunk.previous.is_some_and(contradicts);
        let follows = chunk.from <= self.end && !is_contradicted;
        let Some(extent) = chunk.extent.filter(|_| follows) else {
            return Ok(if is_contradicted {
                Appended::Contradicts
            } else {
                Appended::Absent
            });
        };
        let (mut first, mut last, mut records) = (chunk.first, chunk.last, chunk.records);
        if first.offset >= next && first.timestamp > until {
            self.closed = true;
            return Ok(Appended::Yes);
        }
        if first.offset < next || chunk.newest > until {
            let all = entry.records(archive, extent).await?;
            let all = all.iter().map(RecordId::from);
            if all.clone().any(contradicts) {
                return Ok(Appended::Contradicts);
            }
            let new = all.filter(|record| record.offset >= next);
            let new: Vec<_> = new.take_while(|record| record.timestamp <= until).collect();
            self.closed = new.last() != Some(&chunk.last);
            let Some(ends) = new.first().zip(new.last()) else {
                return Ok(Appended::Yes);
            };
            (first, last, records) = (*ends.0, *ends.1, new.len().try_into()?);
        }
        self.push(position.zip(chunk.extent), (first, last), records);
        Ok(Appended::Yes)
    }

    /// Adds a whole chunk for which [`Self::append`] has failed, because its file is damaged.
    pub(super) fn append_unread(&mut self, position: Option<u32>, chunk: &Chunk, until: i64) {
        self.push(
            position.zip(chunk.extent),
            (chunk.first, chunk.last),
            chunk.records,
        );
        self.closed = chunk.newest > until;
    }

    fn push(
        &mut self,
        place: Option<(u32, Extent)>,
        (first, last): (RecordId, RecordId),
        records: u32,
    ) {
        // A record within a gap: the rebuilt volume was not used, and the old broker goes on.
        self.gaps.retain(|gap| gap.end <= first.offset);
        (self.last, self.end) = (Some(last), last.next());
        self.pieces.extend(place.map(|(entry, extent)| Piece {
            entry,
            extent,
            records,
            next: last.next(),
        }));
    }

    /// Ends the history if the restore point has a record after `until`.
    pub(super) async fn cut(
        &mut self,
        archive: &Archive,
        of: (&str, u32),
        until: i64,
    ) -> Result<()> {
        if let Some(cut) = end_at(archive, of, &self.base, until).await? {
            (self.end, self.closed) = (cut.start, true);
        }
        Ok(())
    }

    /// Adds the records up to `until` from the next restore point, if that continues this history.
    /// Returns the offset of its first later record, or else its end.
    pub(super) async fn continue_with(
        &mut self,
        archive: &Archive,
        of: (&str, u32),
        next: &Self,
        until: i64,
    ) -> Result<Option<u64>> {
        let mut later = next.base.clone();
        if self.closed || !self.is_continued_by(archive, of, &later).await? {
            return Ok(None);
        }
        let is_seamless = later.start <= self.end;
        // The last record is not there to compare, so only the epoch shows that no loss lies in between.
        let may_skip = !self.is_in_conflict && later.epoch == self.base.epoch;
        if self.expected > self.end && !is_seamless && !may_skip {
            return Ok(None);
        }
        let from = self.next().max(later.start);
        narrow(archive, of, &mut later, from..u64::MAX).await?;
        let cut = end_at(archive, of, &later, until).await?;
        self.closed = cut.is_some() || later.end >= self.expected;
        let Range {
            start: end,
            end: first_later,
        } = cut.unwrap_or(later.saved_end()..later.end);
        if end > from {
            if self.last.is_none() {
                self.start = self.start.max(from);
            }
            narrow(archive, of, &mut later, from..end).await?;
            (self.later, self.end) = (later, end);
            self.gaps.retain(|gap| gap.end <= from);
            self.gaps
                .extend(next.gaps.iter().filter(|gap| gap.end > from).cloned());
        }
        Ok(Some(first_later))
    }

    async fn is_continued_by(
        &self,
        archive: &Archive,
        of: (&str, u32),
        later: &Partition,
    ) -> Result<bool> {
        let Some(last) = self.last else {
            return Ok(true);
        };
        if let Some(file) = later
            .files
            .iter()
            .find(|file| (file.from..file.next).contains(&last.offset))
        {
            let Some(blocks) = intact(archive.read(of, later.epoch, file).await)? else {
                // Without its records, only the epoch shows that no loss lies in between.
                return Ok(later.epoch == self.base.epoch);
            };
            for block in blocks {
                if block?.iter().any(|record| last.contradicts(record.into())) {
                    return Ok(false);
                }
            }
        }
        Ok(later.end > last.offset)
    }

    /// Leaves out what is not between `start` and `end`.
    pub(super) async fn trim(
        &mut self,
        archive: &Archive,
        of: (&str, u32),
        entries: &[Entry],
    ) -> Result<()> {
        self.start = self.start.max(self.base.start);
        self.end = self.end.max(self.start);
        for part in [&mut self.base, &mut self.later] {
            narrow(archive, of, part, self.start..self.end).await?;
        }
        self.pieces.retain(|piece| piece.next > self.start);
        if !self.pieces.is_empty()
            && let Some(first) = intact(self.read(archive, entries, 0).await)?
        {
            self.pieces[0].records = first.len().try_into()?;
        }
        Ok(())
    }

    pub(super) async fn read(
        &self,
        archive: &Archive,
        entries: &[Entry],
        piece: usize,
    ) -> Result<Vec<Record>> {
        let Piece {
            entry,
            extent,
            records,
            ..
        } = self.pieces[piece];
        if records == 0 {
            return Ok(Vec::new());
        }
        self.unpack(
            piece,
            &entries[entry as usize]
                .fetch_extent(archive, extent)
                .await?,
        )
    }

    pub(super) fn unpack(&self, piece: usize, content: &Content) -> Result<Vec<Record>> {
        let (mut records, offsets) = (
            content.records(self.pieces[piece].extent)?,
            self.offsets(piece),
        );
        records.retain(|record| offsets.contains(&record.offset));
        Ok(records)
    }
}

async fn narrow(
    archive: &Archive,
    of: (&str, u32),
    part: &mut Partition,
    to: Range<u64>,
) -> Result<()> {
    let start = part.start.max(to.start);
    let end = part.end.min(to.end).max(start);
    if (start, end) != (part.start, part.end) {
        (part.start, part.end) = (start, end);
        part.files
            .retain(|file| file.next.min(end) > file.from.max(start));
        part.records = intact(archive.before(of, part, end).await)?.unwrap_or(part.records);
    }
    Ok(())
}

/// The offsets between the first record after `until` and the one before it. `None`: the partition has no
/// such record.
async fn end_at(
    archive: &Archive,
    of: (&str, u32),
    part: &Partition,
    until: i64,
) -> Result<Option<Range<u64>>> {
    // A name has the last timestamp only, and concurrent producers get theirs slightly out of order.
    let earlier = part
        .files
        .iter()
        .take_while(|file| file.timestamp <= until)
        .count();
    for file in &part.files[earlier.saturating_sub(1)..] {
        let mut end = file.from.max(part.start);
        let blocks = intact(archive.read(of, part.epoch, file).await)?;
        if blocks.is_none() && file.timestamp > until {
            // The wanted time may lie anywhere in this file, so the restore needs it.
            return Ok(Some(file.next..file.next));
        }
        for block in blocks.into_iter().flatten() {
            for record in block?.iter().filter(|record| record.offset >= part.start) {
                if record.timestamp > until {
                    return Ok(Some(end..record.offset));
                }
                end = record.offset + 1;
            }
        }
    }
    Ok(None)
}
