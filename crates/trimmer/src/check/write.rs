//! Changes to files, which are on the disk when the function returns.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(super) fn truncate(path: &Path, length: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all()
}

pub(super) fn at(path: &Path, position: u64, bytes: &[u8]) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all_at(bytes, position)?;
    file.sync_all()
}

/// Creates or replaces a file atomically.
pub(super) fn replace(path: &Path, mut content: impl Read) -> io::Result<()> {
    let temporary = path.with_file_name(".check.tmp");
    let written = File::create(&temporary).and_then(|mut file| {
        io::copy(&mut content, &mut file)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    });
    if written.is_err() {
        let _ = fs::remove_file(temporary);
    }
    written.and_then(|()| sync_parent(path))
}

/// Creates or replaces `to` with a part of `from`, which may be the same file.
pub(super) fn copy(from: &Path, part: Range<u64>, to: &Path) -> io::Result<()> {
    let mut file = File::open(from)?;
    file.seek(SeekFrom::Start(part.start))?;
    replace(to, file.take(part.end - part.start))
}

pub(super) fn create_parents(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        create_parents(parent)?;
        fs::create_dir(parent)?;
        sync_parent(parent)?;
    }
    Ok(())
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Returns false if there was no room for a change that the repair can do without.
pub(super) fn if_room(change: io::Result<()>) -> io::Result<bool> {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match change {
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => Ok(false),
        change => change.map(|()| true),
    }
}
