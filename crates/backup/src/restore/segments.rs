//! The files in which the broker keeps a partition.
//!
//! A partition gets up to 16 segments of at least 1 MiB. It gets fewer if the volume has over 64 partitions, and
//! more if a segment would exceed 128 MiB.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::mem::{replace, take};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result, ensure};
use crc32fast::Hasher;

use super::messages::Messages;
use crate::format::point::Partition;

/// A segment is ended at this size,
const LARGEST: u64 = 128 << 20;
/// and from this size on when it has its share of the partition's records.
const SMALLEST: u64 = 1 << 20;
/// The broker frees space by whole segments. If a partition had only one, its restored records would
/// all stay until as many new ones had been written, and the volume would need twice the room.
const SHARES: u64 = 16;
/// Of all partitions together, because the broker keeps the files of every segment open.
const MOST_SHARES: u64 = 1024;
/// The broker's index has an entry for so many bytes.
const INDEXED: u64 = 4096;
/// The index has 32 bits for an offset within its segment. The rest is left for the records that the
/// broker adds.
const SPAN: u64 = 4_100_000_000;
/// So many segments are synced at a time.
const SYNCS: usize = 4;
const READ_AT_ONCE: usize = 256 << 10;

/// What was created or renamed in a folder is then there after a power cut.
pub(crate) fn sync(folder: &Path) -> Result<()> {
    Ok(File::open(folder)?.sync_all()?)
}

/// Syncs segments and reads them back while the next ones are written.
#[derive(Default)]
pub(super) struct Background(VecDeque<JoinHandle<Result<()>>>);

impl Background {
    fn run(&mut self, work: impl FnOnce() -> Result<()> + Send + 'static) -> Result<()> {
        self.wait(SYNCS - 1)?;
        self.0.push_back(thread::Builder::new().spawn(work)?);
        Ok(())
    }

    /// Waits for all but the newest `left`.
    pub fn wait(&mut self, left: usize) -> Result<()> {
        for thread in self.0.drain(..self.0.len().saturating_sub(left)) {
            thread.join().ok().context("a sync has panicked")??;
        }
        Ok(())
    }
}

/// The segments of a partition. No file stays open, because thousands are written in turns.
pub(super) struct Log {
    folder: PathBuf,
    next: u64,
    /// The number of records that a segment should have.
    share: u64,
    segment: Segment,
    messages: u64,
}

/// A file of messages, and an index of their offsets and places.
#[derive(Default)]
struct Segment {
    base: u64,
    size: u64,
    messages: u64,
    indexed: Option<u64>,
    checksum: Hasher,
    /// What is not written yet of the index.
    index: Vec<u8>,
}

impl Log {
    /// For one of so many `partitions` of a volume.
    pub fn new(folder: PathBuf, partition: &Partition, partitions: u64) -> Result<Self> {
        fs::create_dir_all(&folder)?;
        let shares = (MOST_SHARES / partitions.max(1)).clamp(1, SHARES);
        Ok(Self {
            folder,
            next: partition.start,
            share: partition.records.div_ceil(shares),
            segment: Segment::new(partition.start),
            messages: 0,
        })
    }

    pub fn add(&mut self, new: &Messages, background: &mut Background) -> Result<()> {
        let (mut written, mut at) = (0, 0);
        for &(offset, end) in &new.ends {
            ensure!(
                offset >= self.next,
                "the saved offset {offset} is out of order"
            );
            let Segment {
                base,
                size,
                messages,
                ..
            } = self.segment;
            let is_full = size >= LARGEST || size >= SMALLEST && messages >= self.share;
            if is_full || offset - base > SPAN {
                self.segment.write(&self.folder, &new.bytes[written..at])?;
                written = at;
                self.roll(offset, background)?;
            }
            self.segment.note(offset, end - at)?;
            (self.next, at) = (offset + 1, end);
            self.messages += 1;
        }
        self.segment.write(&self.folder, &new.bytes[written..])
    }

    /// Begins a segment for an offset. It begins at the next offset, whether that has a record or not: the
    /// broker never reads beyond a segment.
    fn roll(&mut self, offset: u64, background: &mut Background) -> Result<()> {
        let base = self.next.max(offset.saturating_sub(SPAN));
        if base > self.segment.base {
            replace(&mut self.segment, Segment::new(base)).end(&self.folder, background)?;
        }
        Ok(())
    }

    /// The broker goes on after the last record that it finds, and the next one may need a higher
    /// offset. So a marker holds the place, as the broker itself writes for transactions. It is
    /// shown to nobody.
    pub fn end(mut self, next: u64, records: u64, background: &mut Background) -> Result<()> {
        ensure!(
            self.messages == records,
            "{} holds {} records instead of {records}",
            self.folder.display(),
            self.messages
        );
        if self.next < next {
            // In a segment that the broker finds full, no record would follow the marker, and consumers
            // would never get past it.
            self.roll(next - 1, background)?;
            self.add(&Messages::marker(next - 1)?, background)?;
        }
        self.segment.end(&self.folder, background)?;
        background.run(move || sync(&self.folder))
    }
}

impl Segment {
    fn new(base: u64) -> Self {
        Self {
            base,
            ..Self::default()
        }
    }

    fn path(&self, folder: &Path, kind: &str) -> PathBuf {
        folder.join(format!("{:020}.{kind}", self.base))
    }

    /// Counts and indexes a message that is about to be written.
    fn note(&mut self, offset: u64, bytes: usize) -> Result<()> {
        if self.indexed.is_none_or(|last| self.size - last >= INDEXED) {
            self.index
                .extend(u32::try_from(offset - self.base)?.to_be_bytes());
            self.index.extend(self.size.to_be_bytes());
            self.indexed = Some(self.size);
        }
        self.size += bytes as u64;
        self.messages += 1;
        Ok(())
    }

    fn append(&self, folder: &Path, kind: &str, content: &[u8]) -> Result<File> {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.path(folder, kind))?;
        file.write_all(content)?;
        Ok(file)
    }

    fn write(&mut self, folder: &Path, messages: &[u8]) -> Result<()> {
        if !messages.is_empty() {
            self.checksum.update(messages);
            self.append(folder, "log", messages)?;
        }
        let index = take(&mut self.index);
        if !index.is_empty() {
            self.append(folder, "index", &index)?;
        }
        Ok(())
    }

    /// Syncs it, and reads it back.
    fn end(self, folder: &Path, background: &mut Background) -> Result<()> {
        // An empty segment gets its files here, before its folder is synced.
        let files = [
            self.append(folder, "log", &[])?,
            self.append(folder, "index", &[])?,
        ];
        for file in &files {
            // XFS reserves up to as much again behind a file that was appended to, for minutes.
            file.set_len(file.metadata()?.len())?;
        }
        let path = self.path(folder, "log");
        background.run(move || {
            files.iter().try_for_each(File::sync_all)?;
            ensure!(
                checksum(&path)? == self.checksum.finalize(),
                "{} does not hold what was written to it",
                path.display()
            );
            Ok(())
        })
    }
}

fn checksum(path: &Path) -> Result<u32> {
    let (mut file, mut hasher) = (File::open(path)?, Hasher::new());
    let mut buffer = vec![0; READ_AT_ONCE];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.finalize()),
            read => hasher.update(&buffer[..read]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Record;

    #[test]
    fn a_segment_that_reads_back_differently_fails_the_restore() {
        let (folder, mut background) = (tempfile::tempdir().unwrap(), Background::default());
        let mut log = Log::new(folder.path().into(), &Partition::default(), 1).unwrap();
        let messages = Messages::of(&[Record::default()]).unwrap();
        log.add(&messages, &mut background).unwrap();
        let zeros = vec![0; messages.bytes.len()];
        fs::write(log.segment.path(folder.path(), "log"), zeros).unwrap();
        log.end(1, 1, &mut background).unwrap();
        let error = background.wait(0).unwrap_err();
        assert!(error.to_string().contains("does not hold what was written"));
    }
}
