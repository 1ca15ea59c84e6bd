//! Closes large last segments when space is short, so that retention can free them.
//!
//! The broker never deletes a partition's last segment, and begins a new one only at a write, which a
//! full disk does not get.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use anyhow::{Context, Result};
use rivven_contract::disk::LARGE_SEGMENT;

use super::partition::Partition;
use super::reader::Reader;
use super::report::Report;
use super::scan::scan;
use super::segment::Segment;
use super::{open_files, write};

/// Twice the proxy's reserve.
const SHORT: u64 = 128 << 20;

/// Call this after the repairs, because no later check reads the end of a closed segment.
pub(super) fn close_large(
    data: &Path,
    partitions: &[Partition],
    file_limit: Option<u64>,
    report: &mut Report,
) -> Result<()> {
    let volume = rustix::fs::statvfs(data)?;
    let [capacity, available] =
        [volume.f_blocks, volume.f_bavail].map(|it| it.saturating_mul(volume.f_frsize));
    if capacity == 0 || available >= SHORT.max(capacity / 5) {
        return Ok(());
    }
    let mut large = Vec::new();
    for partition in partitions.iter().filter(|it| !report.has_failed(&it.name)) {
        if let Some(last) = partition.segments().next_back() {
            let bytes = fs::metadata(&last.log)?.len();
            large.extend((bytes >= LARGE_SEGMENT).then_some((bytes, &partition.name, last)));
        }
    }
    large.sort_by_key(|(bytes, ..)| Reverse(*bytes));
    if let Some(limit) = file_limit {
        // The new segments must not cost a topic its place among the broker's open files.
        let existing = partitions.iter().flat_map(Partition::segments).count();
        let allowed = usize::try_from(open_files::most_segments(limit))?;
        large.truncate(allowed.saturating_sub(existing));
    }
    for (bytes, name, last) in large {
        report.about(name, |_| {
            if close(&last).context("cannot close the last segment")? {
                println!("{name}: closed the last segment, so that its {bytes} bytes can expire");
            } else {
                println!("{name}: the volume is too full to close the last segment");
            }
            Ok(())
        });
    }
    Ok(())
}

/// Begins an empty segment behind `last`. Returns false if the volume has no room for it.
fn close(last: &Segment) -> Result<bool> {
    let (mut log, mut index) = (Reader::open(&last.log)?, last.index()?);
    let entries = index.entries();
    let base = scan(&mut log, &mut index, entries, 0)?.next_offset;
    let next = Segment::new(&last.log.with_file_name(""), base);
    // A killed broker may not have synced its last records.
    File::open(&last.log)?.sync_all()?;
    // The index comes first. The broker ignores one without a log, but drops a topic if it finds a log
    // and cannot create the index.
    let created = create(&next.log.with_extension("index")).and_then(|()| create(&next.log));
    Ok(write::if_room(created)?)
}

fn create(path: &Path) -> io::Result<()> {
    write::at(path, 0, &[])?;
    write::sync_parent(path)
}
