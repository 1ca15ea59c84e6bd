//! Chooses what to read of a partition, and reports offsets that were given out twice.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result};
use rivven_contract::disk::COMPACTING;
use serde::{Deserialize, Serialize};

use super::removed::Removed;
use super::report::Report;
use super::scan::{Reused, Scan};
use super::segment::Segment;
use super::{records, write};

/// How far before a segment's end holes are searched: three of the largest requests.
const DEPTH: u64 = 32 << 20;
/// The same after the budget is spent.
const LEAST_DEPTH: u64 = 1 << 20;
/// The extension of the note that holds a segment's [`Damage`].
const DAMAGE: &str = "damaged";

/// The bytes that are left to read, so that a start does not take longer as the data grows.
pub(super) struct Budget {
    records: u64,
    indexes: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            records: 256 << 20,
            indexes: 64 << 20,
        }
    }
}

/// Lets later checks report the same, although they read other parts.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Damage {
    reused: Reused,
    checked_bytes: u64,
}

pub(super) struct Partition {
    pub name: String,
    folder: PathBuf,
    /// The first offset of each segment, in rising order.
    bases: Vec<u64>,
}

impl Partition {
    pub fn open(name: String, folder: PathBuf) -> Result<Self> {
        let bases = bases(&folder, "log")?;
        Ok(Self {
            name,
            folder,
            bases,
        })
    }

    pub fn segments(&self) -> impl DoubleEndedIterator<Item = Segment> {
        self.bases
            .iter()
            .map(|base| Segment::new(&self.folder, *base))
    }

    pub fn modified(&self) -> Option<SystemTime> {
        let last = self.segments().next_back()?;
        fs::metadata(last.log).ok()?.modified().ok()
    }

    pub fn check(&self, budget: &mut Budget, removed: &Removed, report: &mut Report) -> Result<()> {
        let (mut next_base, mut last, mut damage) = (None, None, Vec::new());
        for &base in self.bases.iter().rev() {
            let segment = Segment::new(&self.folder, base);
            let mut known = segment.note(DAMAGE);
            match check_segment(&segment, next_base, &mut known, budget, removed, report) {
                Ok(Some(scan)) if next_base.is_none() => last = Some((segment, scan)),
                Ok(_) => {}
                Err(error) => report.failed(format!("segment {base}: {error:#}")),
            }
            damage.extend(known.map(|known| known.reused));
            next_base = Some(base);
        }
        for Reused { first, last } in damage.iter().rev() {
            report.damaged(format!(
                "the broker went back from offset {last} to {first} and gave out offsets twice"
            ));
        }
        // Otherwise it would go on giving out offsets that consumers have already passed.
        if let Some(highest) = damage.iter().map(|reused| reused.last).max()
            && let Some((segment, scan)) = last
            && scan.next_offset <= highest
        {
            write::at(&segment.log, scan.end, &records::marker(highest)?)
                .context("cannot move the next offset past the reused ones")?;
            report.repaired(format!(
                "moved the next offset from {} to {}",
                scan.next_offset,
                highest + 1
            ));
        }
        Ok(())
    }

    /// Deletes the copy of an unfinished compaction. The next one would append to it, and then replace
    /// a segment with it.
    pub fn delete_copy(&self, removed: &Removed, report: &mut Report) -> Result<()> {
        let folder = self.folder.join(COMPACTING);
        if !folder.try_exists()? || fs::read_dir(&folder)?.next().is_none() {
            return Ok(());
        }
        let logs = bases(&folder, "log")?;
        for base in bases(&folder, "index")? {
            // The broker renames the log and then the index. In between, the new log has the old index.
            if !logs.contains(&base) && self.bases.contains(&base) {
                Segment::new(&self.folder, base).repair(0, 0, removed, report)?;
            }
        }
        // The segments still have each of its records.
        fs::remove_dir_all(&folder)?;
        write::sync_parent(&folder)?;
        report.repaired("removed the files of an unfinished compaction".to_owned());
        Ok(())
    }

    /// Frees the space that holds no record.
    pub fn free_space(&self, removed: &Removed, report: &mut Report) -> Result<()> {
        self.delete_copy(removed, report).context(COMPACTING)?;
        removed.delete_copies(&self.folder)?;
        self.segments().try_for_each(|it| it.free_preallocation())
    }
}

/// The broker syncs a segment before it begins the next, so a power cut breaks only the last one. The
/// records of the others are read only if their index shows the damage of an earlier start.
fn check_segment(
    segment: &Segment,
    next_base: Option<u64>,
    damage: &mut Option<Damage>,
    budget: &mut Budget,
    removed: &Removed,
    report: &mut Report,
) -> Result<Option<Scan>> {
    let (mut index, length) = (segment.index()?, fs::metadata(&segment.log)?.len());
    let mut suspect = None;
    // A small file costs a whole read too.
    if let Some(left) = budget.indexes.checked_sub(index.file.len.max(16 << 10)) {
        budget.indexes = left;
        let checked = damage.map_or(0, |damage| damage.checked_bytes);
        suspect = index.first_out_of_order(checked..length, next_base.unwrap_or(u64::MAX))?;
    }
    if next_base.is_some() && suspect.is_none() {
        return Ok(None);
    }
    let depth = budget.records.clamp(LEAST_DEPTH, DEPTH);
    budget.records = budget.records.saturating_sub(depth.min(length));
    let scan = segment.repair(suspect.unwrap_or(index.entries()), depth, removed, report)?;
    let known = damage.map(|damage| damage.reused);
    if let Some(reused) = scan.reused.map(|reused| reused.merge(known))
        && (known != Some(reused) || suspect.is_some())
    {
        let checked_bytes = scan.end;
        segment.write_note(
            DAMAGE,
            damage.insert(Damage {
                reused,
                checked_bytes,
            }),
        )?;
    }
    Ok(Some(scan))
}

/// Returns the sorted numbers in the names of the files with this extension.
pub(super) fn bases(folder: &Path, extension: &str) -> Result<Vec<u64>> {
    let mut bases = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Some((stem, found)) = entry.file_name().to_string_lossy().split_once('.')
            && found == extension
            && !entry.file_type()?.is_dir()
        {
            bases.extend(stem.parse::<u64>());
        }
    }
    bases.sort_unstable();
    Ok(bases)
}
