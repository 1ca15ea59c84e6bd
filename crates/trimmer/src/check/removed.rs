//! Keeps what a repair removes, under the same path in a folder of the volume.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rivven_contract::disk::COMPACTING;

use super::reader::Reader;
use super::write;

/// The broker takes no folder with such a name for a topic.
pub(super) const FOLDER: &str = ".removed";

pub(super) struct Removed<'a> {
    data: &'a Path,
}

impl<'a> Removed<'a> {
    pub fn new(data: &'a Path) -> Self {
        Self { data }
    }

    /// Copies a part of a file. Returns false if the volume has no room for it.
    pub fn keep(&self, file: &Path, part: Range<u64>) -> Result<bool> {
        // With this name, a repeated run adds no copy, and a later repair replaces none.
        let checksum = Reader::open(file)?.checksum(part.clone())?;
        let to = self.path(file, &format!("{}-{checksum:08x}", part.start))?;
        let copied = write::create_parents(&to).and_then(|()| write::copy(file, part, &to));
        write::if_room(copied).with_context(|| format!("cannot write {}", to.display()))
    }

    /// Deletes the copies of a partition's unfinished compactions, which a volume can still have in this folder.
    pub fn delete_copies(&self, partition: &Path) -> Result<()> {
        let folder = self.path(partition, "")?;
        for entry in fs::read_dir(folder).into_iter().flatten() {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(COMPACTING) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    fn path(&self, original: &Path, suffix: &str) -> Result<PathBuf> {
        let path = self
            .data
            .join(FOLDER)
            .join(original.strip_prefix(self.data)?);
        Ok(path.with_added_extension(suffix))
    }
}

/// Returns what a message adds about a copy.
pub(super) fn remark(is_kept: bool) -> &'static str {
    if is_kept { "" } else { " (no room for a copy)" }
}
