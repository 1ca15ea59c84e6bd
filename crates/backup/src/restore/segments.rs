//! The files in which the broker keeps a partition.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::mem::take;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, SecondsFormat};

use crate::format::Record;
use crate::format::avro::put_varint;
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

/// What was created or renamed in a folder is then there after a power cut.
pub(crate) fn sync(folder: &Path) -> Result<()> {
    Ok(File::open(folder)?.sync_all()?)
}

/// The segments of a partition. No file stays open, because thousands are written in turns.
pub(crate) struct Log {
    folder: PathBuf,
    next: u64,
    /// The number of records that a segment should have.
    share: u64,
    segment: Segment,
    /// Messages in the segments that were ended and read back.
    verified: u64,
}

/// `[crc32][length][message]` for each record, and an index of offsets and places.
#[derive(Default)]
struct Segment {
    base: u64,
    size: u64,
    messages: u64,
    indexed: Option<u64>,
    /// What is not written yet of the two files.
    records: Vec<u8>,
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
            verified: 0,
        })
    }

    pub fn add(&mut self, records: &[Record]) -> Result<()> {
        for record in records {
            ensure!(
                record.offset >= self.next,
                "the saved offset {} is out of order",
                record.offset
            );
            let Segment {
                base,
                size,
                messages,
                ..
            } = self.segment;
            let is_full = size >= LARGEST || size >= SMALLEST && messages >= self.share;
            if is_full || record.offset - base > SPAN {
                self.roll(record.offset)?;
            }
            self.segment.add(record.offset, &message(record)?)?;
            self.next = record.offset + 1;
        }
        self.segment.flush(&self.folder).map(drop)
    }

    /// Begins a segment for an offset. It begins at the next offset, whether that has a record or not: the
    /// broker never reads beyond a segment.
    fn roll(&mut self, offset: u64) -> Result<()> {
        let base = self.next.max(offset.saturating_sub(SPAN));
        if base > self.segment.base {
            self.verified +=
                std::mem::replace(&mut self.segment, Segment::new(base)).end(&self.folder)?;
        }
        Ok(())
    }

    /// The broker goes on after the last record that it finds, and the next one may need a higher
    /// offset. So a marker holds the place, as the broker itself writes for transactions. It is
    /// shown to nobody.
    pub fn end(mut self, next: u64, records: u64) -> Result<()> {
        let needs_marker = self.next < next;
        if needs_marker {
            // In a segment that the broker finds full, no record would follow the marker, and consumers
            // would never get past it.
            self.roll(next - 1)?;
            self.segment.add(next - 1, &marker(next - 1))?;
        }
        let found =
            (self.verified + self.segment.end(&self.folder)?).saturating_sub(needs_marker.into());
        ensure!(
            found == records,
            "{} holds {found} records instead of {records}",
            self.folder.display()
        );
        sync(&self.folder)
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

    fn add(&mut self, offset: u64, message: &[u8]) -> Result<()> {
        if self.indexed.is_none_or(|last| self.size - last >= INDEXED) {
            self.index
                .extend(u32::try_from(offset - self.base)?.to_be_bytes());
            self.index.extend(self.size.to_be_bytes());
            self.indexed = Some(self.size);
        }
        self.records.extend(crc32fast::hash(message).to_be_bytes());
        self.records
            .extend(u32::try_from(message.len())?.to_be_bytes());
        self.records.extend_from_slice(message);
        self.size += 8 + message.len() as u64;
        self.messages += 1;
        Ok(())
    }

    fn flush(&mut self, folder: &Path) -> Result<[File; 2]> {
        let (records, index) = (take(&mut self.records), take(&mut self.index));
        let append = |kind, content: &[u8]| {
            let mut file = File::options()
                .create(true)
                .append(true)
                .open(self.path(folder, kind))?;
            file.write_all(content).map(|()| file)
        };
        Ok([append("log", &records)?, append("index", &index)?])
    }

    /// Syncs it, reads it back, and returns the number of its messages.
    fn end(mut self, folder: &Path) -> Result<u64> {
        for file in self.flush(folder)? {
            // XFS reserves up to as much again behind a file that was appended to, for minutes.
            file.set_len(file.metadata()?.len())?;
            file.sync_all()?;
        }
        let path = self.path(folder, "log");
        let mut file = BufReader::new(File::open(&path)?);
        let (mut count, mut head, mut message) = (0, [[0; 4]; 2], Vec::new());
        while !file.fill_buf()?.is_empty() {
            file.read_exact(head.as_flattened_mut())?;
            let [crc32, length] = head.map(u32::from_be_bytes);
            message.clear();
            file.by_ref()
                .take(length.into())
                .read_to_end(&mut message)?;
            ensure!(
                crc32fast::hash(&message) == crc32,
                "{} does not hold what was written to it",
                path.display()
            );
            count += 1;
        }
        Ok(count)
    }
}

/// Offset, key, value, timestamp, headers; then four fields of transactions, all empty.
fn message(record: &Record) -> Result<Vec<u8>> {
    let Record {
        offset,
        timestamp,
        key,
        value,
        headers,
    } = record;
    let time = DateTime::from_timestamp_millis(*timestamp)
        .with_context(|| format!("no time: {timestamp}"))?;
    let mut message = Vec::with_capacity(value.len() + 64);
    put_varint(&mut message, *offset);
    message.push(key.is_some().into());
    if let Some(key) = key {
        put(&mut message, key);
    }
    put(&mut message, value);
    put(
        &mut message,
        time.to_rfc3339_opts(SecondsFormat::Millis, true).as_bytes(),
    );
    put_varint(&mut message, headers.len() as u64);
    for (name, value) in headers {
        put(&mut message, name.as_bytes());
        put(&mut message, value);
    }
    message.extend([0; 4]);
    Ok(message)
}

/// The end of a transaction that was committed: no key, no value, no headers, no producer.
fn marker(offset: u64) -> Vec<u8> {
    let mut message = Vec::new();
    put_varint(&mut message, offset);
    message.extend([0, 0]);
    put(&mut message, b"1970-01-01T00:00:00Z");
    message.extend([0, 0, 0, 1, 0, 1]);
    message
}

fn put(to: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(to, bytes.len() as u64);
    to.extend_from_slice(bytes);
}
