//! Finds in the broker's files where a read can begin again. It reads names and indexes, and no record.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rivven_broker_client::Partition;

/// An offset within the segment in 4 bytes, and its position in 8.
const INDEX_ENTRY: u64 = 12;

/// What follows an offset at which the broker returns nothing.
pub(super) struct After {
    /// The next offset in the segment's index. The broker stops at a damaged record before it.
    pub(super) indexed: Option<u64>,
    pub(super) next_segment: Option<u64>,
    /// A marker takes an offset, and is shown to nobody. A rebuild ends its gap with one.
    pub(super) ends_with_marker: bool,
}

/// `data` is the broker's data directory.
pub(super) fn after(data: &Path, of: &Partition, offset: u64) -> io::Result<After> {
    let folder = data.join(&of.topic).join(format!("partition-{}", of.index));
    let mut bases = Vec::new();
    for entry in fs::read_dir(&folder)? {
        let name = entry?.file_name();
        let base = name.to_str().and_then(|name| name.strip_suffix(".log"));
        bases.extend(base.and_then(|base| base.parse::<u64>().ok()));
    }
    let own = bases.iter().copied().filter(|base| *base <= offset).max();
    let base = own.ok_or(io::ErrorKind::NotFound)?;
    let open = |extension| File::open(folder.join(format!("{base:020}.{extension}")));
    let (_, next) = search(&open("index")?, |it| it.offset > offset - base)?;
    Ok(After {
        indexed: next.map(|it| base + it.offset),
        next_segment: bases.into_iter().filter(|base| *base > offset).min(),
        ends_with_marker: ends_with_marker(&open("log")?)?,
    })
}

#[derive(Clone, Copy)]
pub(super) struct IndexEntry {
    /// Relative to the segment's first offset.
    offset: u64,
    pub(super) position: u64,
}

/// Returns the last entry for which `is_after` is false, and the first for which it is true.
pub(super) fn search(
    index: &File,
    is_after: impl Fn(IndexEntry) -> bool,
) -> io::Result<(Option<IndexEntry>, Option<IndexEntry>)> {
    let mut entries = 0..index.metadata()?.len() / INDEX_ENTRY;
    let (mut before, mut after) = (None, None);
    while !entries.is_empty() {
        let (middle, mut words) = (entries.start.midpoint(entries.end), [[0; 4]; 3]);
        index.read_exact_at(words.as_flattened_mut(), middle * INDEX_ENTRY)?;
        let [offset, high, low] = words.map(u32::from_be_bytes).map(u64::from);
        let entry = IndexEntry {
            offset,
            position: high << 32 | low,
        };
        if is_after(entry) {
            (entries.end, after) = (middle, Some(entry));
        } else {
            (entries.start, before) = (middle + 1, Some(entry));
        }
    }
    Ok((before, after))
}

/// The last fields of a message are its marker, which is optional, and whether it is transactional.
fn ends_with_marker(log: &File) -> io::Result<bool> {
    let mut last = [0; 3];
    if let Some(position) = log.metadata()?.len().checked_sub(3) {
        log.read_exact_at(&mut last, position)?;
    }
    Ok(matches!(last, [1, 0 | 1, 1]))
}
