//! Repairs a segment, so that its log is an unbroken row of records and its index points only to them.
//!
//! The broker relies on both. It reads from the last index entry, cuts the log at the first bytes
//! that are no record, and continues at the segment's first offset if it has found none.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::index::{ENTRY, Index};
use super::reader::Reader;
use super::records::{self, HEADER};
use super::removed::{Removed, remark};
use super::report::Report;
use super::scan::{Hole, Scan, scan};
use super::write;

/// The extension of the note that holds a [`NewHeader`] while it is written.
const NEW_HEADER: &str = "header";

pub(super) struct Segment {
    pub log: PathBuf,
    pub base: u64,
}

#[derive(Serialize, Deserialize)]
struct NewHeader {
    start: u64,
    end: u64,
    checksum: u32,
}

impl Segment {
    pub fn new(folder: &Path, base: u64) -> Self {
        let log = folder.join(format!("{base:020}.log"));
        Self { log, base }
    }

    pub fn index(&self) -> Result<Index> {
        Index::open(&self.log.with_extension("index"), self.base)
    }

    /// Reads a file that an earlier check has left beside the segment.
    pub fn note<T: DeserializeOwned>(&self, extension: &str) -> Option<T> {
        serde_json::from_slice(&fs::read(self.log.with_extension(extension)).ok()?).ok()
    }

    /// Writes such a file, unless the volume is full.
    pub fn write_note(&self, extension: &str, note: &impl Serialize) -> Result<()> {
        let path = self.log.with_extension(extension);
        write::if_room(write::replace(&path, &serde_json::to_vec(note)?[..]))?;
        Ok(())
    }

    /// After a power cut, XFS no longer takes back the space that it had allocated behind the end of a
    /// file. The proxy would still count it as free.
    pub fn free_preallocation(&self) -> Result<()> {
        let file = fs::metadata(&self.log)?;
        if file.blocks() * 512 > file.len() + file.len() / 256 + 2 * file.blksize() {
            let log = fs::File::options().write(true).open(&self.log)?;
            write::if_room(log.set_len(file.len()))?;
        }
        Ok(())
    }

    /// Repairs the part that [`scan`] reads for `entries` and `depth`.
    pub fn repair(
        &self,
        entries: u64,
        depth: u64,
        removed: &Removed,
        report: &mut Report,
    ) -> Result<Scan> {
        if let Some(header) = self.note(NEW_HEADER) {
            self.write_header(&header)?;
        }
        let (mut log, mut index) = (Reader::open(&self.log)?, self.index()?);
        let scan = scan(&mut log, &mut index, entries, depth)?;
        // Holes come first: with a shorter index, the broker would cut off the records behind them.
        for hole in &scan.holes {
            let end = hole.next.start;
            if let Some(previous) = hole.previous {
                self.extend_record(previous.start, end)?;
                report.repaired(self.describe(hole));
            } else if removed.keep(&self.log, 0..end)?
                && write::if_room(write::copy(&self.log, end..log.len, &self.log))?
            {
                report.repaired(self.describe(hole));
                return self.repair(0, depth, removed, report);
            } else {
                let offset = hole.next.offset;
                report.failed(format!(
                    "the volume is too full to remove the unreadable bytes before offset {offset}"
                ));
            }
        }
        if scan.valid_entries * ENTRY < index.file.len || !scan.holes.is_empty() {
            self.rewrite_index(&scan, index.file.len, removed, report)?;
        }
        if scan.end < log.len {
            // Also without a copy, because the broker would cut these bytes off anyway.
            let remark = remark(removed.keep(&self.log, scan.end..log.len)?);
            write::truncate(&self.log, scan.end)?;
            let (bytes, offset) = (log.len - scan.end, scan.next_offset);
            report.repaired(format!(
                "removed {bytes} bytes of incomplete records from offset {offset} on{remark}"
            ));
        }
        Ok(scan)
    }

    /// Makes a hole a part of the record before it, where the broker ignores it. This moves no record
    /// and needs no space.
    fn extend_record(&self, start: u64, end: u64) -> Result<()> {
        let checksum = Reader::open(&self.log)?.checksum(start + HEADER..end)?;
        let header = NewHeader {
            start,
            end,
            checksum,
        };
        // A header can lie in two sectors, and another power cut could change only one of them.
        self.write_note(NEW_HEADER, &header)?;
        self.write_header(&header)
    }

    fn write_header(
        &self,
        &NewHeader {
            start,
            end,
            checksum,
        }: &NewHeader,
    ) -> Result<()> {
        let mut log = Reader::open(&self.log)?;
        // A broker may have changed the log since an interrupted check left its note.
        if end <= log.len && log.checksum(start + HEADER..end)? == checksum {
            write::at(
                &self.log,
                start,
                &records::header(checksum, end - start - HEADER)?,
            )?;
        }
        let _ = fs::remove_file(self.log.with_extension(NEW_HEADER));
        Ok(())
    }

    fn rewrite_index(
        &self,
        scan: &Scan,
        length: u64,
        removed: &Removed,
        report: &mut Report,
    ) -> Result<()> {
        let (path, valid) = (self.log.with_extension("index"), scan.valid_entries * ENTRY);
        let is_kept = valid == length || removed.keep(&path, valid..length)?;
        // The new entries only make reads faster, so a full volume can do without them.
        let is_written = write::if_room(write::at(&path, valid, &scan.new_entries))?;
        let added = if is_written {
            scan.new_entries.len()
        } else {
            0
        };
        write::truncate(&path, valid + added as u64)?;
        if valid < length {
            report.repaired(format!(
                "corrected the index of segment {}{}",
                self.base,
                remark(is_kept)
            ));
        }
        Ok(())
    }

    fn describe(&self, Hole { previous, next }: &Hole) -> String {
        let (start, first) =
            previous.map_or((0, self.base), |record| (record.end, record.offset + 1));
        let (bytes, offset) = (next.start - start, next.offset);
        if first < offset {
            format!(
                "skipped {bytes} unreadable bytes in place of offsets {first} to {}",
                offset - 1
            )
        } else {
            format!("skipped {bytes} unreadable bytes before offset {offset}")
        }
    }
}
