//! Hides the files of the write-ahead log from the broker's next start, and frees their space.
//!
//! At its start the broker reads every `*.wal` into memory. While it runs, it appends through an
//! open descriptor and reads nothing. So a file can be renamed and truncated under it: the broker
//! writes on at its old offset, into a sparse file. Unlike an unlinked file, a renamed one is still
//! found after a restart of this program.
//!
//! A full XFS creates no file, and a broker that cannot open its log does not start. So some empty
//! spare files are kept, and when space is low one of them is linked to the name that the broker opens.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use rivven_contract::disk::{PREALLOCATED, unless_gone};

const LOG: &str = "wal";
const TRIMMED: &str = "trimmed";
const SPARE: &str = "spare";
/// The file that a broker opens at its start, without the extension.
const FIRST: &str = "00000000000000000000";
/// Each start on a full volume uses one, and only a start without writes gives them back.
const SPARE_FILES: usize = 8;
/// The broker has at most two files open: the one that it writes to, and the next one.
const KEPT_FILES: usize = 4;
/// A smaller file is not worth a truncation, which delays the broker's next sync.
const TRUNCATE_FROM: u64 = 1 << 20;
/// With this much free space, no write has failed for lack of it: a request has at most 10 MiB.
const RESERVE: u64 = 32 << 20;
/// With less free space, XFS may refuse to create a file.
const FULL: u64 = 1 << 20;
/// A running proxy renews its figure of preallocated space more often.
const MAX_AGE: Duration = Duration::from_secs(30);

struct LogFile {
    path: PathBuf,
    metadata: Metadata,
}

impl LogFile {
    fn allocated(&self) -> u64 {
        self.metadata.blocks() * 512
    }

    /// Returns true for the file that a broker creates at its start, until its first write. It is
    /// preallocated then, while one that was truncated here has no length.
    fn is_unwritten(&self) -> bool {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(FIRST) && self.metadata.len() > 0 && self.allocated() == 0
    }

    fn is_large(&self) -> bool {
        self.allocated() >= TRUNCATE_FROM
    }

    fn hide(&self) -> Result<bool> {
        // Each start of the broker uses the same name, and replacing a file would free its space.
        let extension = format!("{}.{TRIMMED}", self.metadata.ino());
        self.rename(&self.path.with_extension(extension))
    }

    /// Returns false if the volume has no room for the name.
    fn rename(&self, to: &Path) -> Result<bool> {
        match unless_gone(fs::rename(&self.path, to)) {
            Err(error) if error.kind() == ErrorKind::StorageFull => Ok(false),
            result => result.map(|_| true).context("cannot rename a file"),
        }
    }

    fn truncate(&self) -> Result<()> {
        let opened = File::options().write(true).open(&self.path);
        unless_gone(opened.and_then(|file| file.set_len(0))).context("cannot truncate a file")?;
        Ok(())
    }

    fn delete(&self) -> Result<()> {
        unless_gone(fs::remove_file(&self.path)).context("cannot delete a file")?;
        Ok(())
    }
}

/// Renames new files, and frees as much space as is safe while a broker may run.
pub(crate) fn trim(dir: &Path, reserve: u64, available: impl Fn() -> Result<u64>) -> Result<()> {
    let files = hide(dir)?;
    let available = available()?;
    // Closes the race with a full disk. A broker whose write has failed would append behind a partial
    // record as soon as there is space, and lose these records at its next start.
    if available >= reserve {
        let (closed, kept) = files.split_at(files.len().saturating_sub(KEPT_FILES));
        closed.iter().try_for_each(LogFile::delete)?;
        let mut large = kept.iter().filter(|file| file.is_large());
        large.try_for_each(LogFile::truncate)?;
    } else if let Some((newest, older)) = files.split_last() {
        if newest.is_unwritten() {
            // A broker that has just started has no partial record.
            recycle(dir, older)?;
        } else if available < FULL && newest.is_large() && !older.iter().any(LogFile::is_large) {
            // The kernel frees the space when the broker exits, and no earlier. An older large file
            // would be taken for the open one in the next round, and be freed at once.
            newest.delete()?;
        }
    }
    prepare_start(dir, available);
    Ok(())
}

/// Frees the whole log. No broker may run.
pub(crate) fn clear(dir: &Path) -> Result<()> {
    recycle(dir, &hide(dir)?)
}

/// Lets the next broker open its log even if the volume is full by then. Errors are ignored: the
/// file usually exists already, and otherwise the broker tries to create it.
pub(crate) fn prepare_start(dir: &Path, available: u64) {
    let is_empty = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.len() == 0);
    if available >= FULL {
        for spare in spares(dir) {
            let _ = File::create_new(spare);
        }
    }
    if available < RESERVE
        && let Some(spare) = spares(dir).find(is_empty)
    {
        // Not renamed, because a broker deletes this name when it stops.
        let _ = fs::hard_link(spare, dir.join(FIRST).with_extension(LOG));
    }
}

/// Returns the free bytes below which the log is not freed. It is half of what the proxy keeps free,
/// also on a small volume, which the log would otherwise fill for good.
pub(crate) fn reserve(dir: &Path) -> Result<u64> {
    let volume = rustix::fs::statvfs(dir).context("cannot read the volume's size")?;
    Ok(RESERVE.min(volume.f_blocks.saturating_mul(volume.f_frsize) / 8))
}

/// Returns the free bytes of the volume.
pub(crate) fn available(dir: &Path) -> Result<u64> {
    let volume = rustix::fs::statvfs(dir).context("cannot read the free space")?;
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Returns the bytes that XFS has only preallocated, and that the proxy therefore counts as free.
pub(crate) fn preallocated(dir: &Path) -> u64 {
    let read = || {
        let file = File::open(dir.join(PREALLOCATED)).ok()?;
        let age = file.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        let bytes = io::read_to_string(file).ok()?.parse().ok()?;
        (age < MAX_AGE).then_some(bytes)
    };
    read().unwrap_or(0)
}

/// Renames the files that a broker has used, and returns them, the one that was written last at the end.
fn hide(dir: &Path) -> Result<Vec<LogFile>> {
    let is_used = |file: &LogFile| file.metadata.len() > 0;
    // Listed before the spares, so that a file stops being a spare before it can be truncated.
    let logs = list(dir, LOG)?;
    for spare in list(dir, SPARE)?.into_iter().filter(is_used) {
        if spare.metadata.nlink() > 1 {
            spare.delete()?;
        } else {
            spare.hide()?;
        }
    }
    let mut files = Vec::new();
    for log in logs.into_iter().filter(is_used) {
        if !log.hide()? {
            files.push(log);
        }
    }
    files.extend(list(dir, TRIMMED)?);
    files.sort_by_cached_key(|file| (file.metadata.modified().ok(), file.path.clone()));
    Ok(files)
}

/// Frees files that no broker has open. They replace missing spares, which a full volume cannot create.
fn recycle(dir: &Path, closed: &[LogFile]) -> Result<()> {
    for file in closed {
        file.truncate()?;
        match spares(dir).find(|spare| !spare.exists()) {
            Some(spare) => _ = file.rename(&spare)?,
            None => file.delete()?,
        }
    }
    Ok(())
}

/// With these long names, XFS gives the folder a block, which has room for more names. It keeps a short
/// list in the inode instead, and cannot extend that on a full volume.
fn spares(dir: &Path) -> impl Iterator<Item = PathBuf> {
    (0..SPARE_FILES).map(move |number| {
        dir.join(format!(
            "empty-log-for-a-start-on-a-full-volume-{number}.{SPARE}"
        ))
    })
}

/// Returns true if the file system would fill the gap in a truncated file with zeros, at each write.
/// A probe that fails proves nothing, because the disk may be full.
pub(crate) fn lacks_sparse_files(dir: &Path) -> bool {
    const LENGTH: u64 = 8 << 20;
    let path = dir.join(".sparse");
    let probe = File::create(&path).and_then(|file| {
        file.set_len(LENGTH)?;
        file.metadata()
    });
    let _ = fs::remove_file(path);
    probe.is_ok_and(|probe| probe.blocks() * 512 >= LENGTH)
}

/// Returns the files with this extension.
fn list(dir: &Path, extension: &str) -> Result<Vec<LogFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).context("cannot list the folder")? {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == extension)
            && let Some(metadata) = unless_gone(fs::symlink_metadata(&path))?
            && metadata.is_file()
        {
            files.push(LogFile { path, metadata });
        }
    }
    Ok(files)
}

// They count the blocks of sparse files, as the file systems of Linux allocate them.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::Write;
    use std::time::UNIX_EPOCH;

    use tempfile::TempDir;

    use super::*;

    /// Creates a file as the broker does.
    fn create(dir: &TempDir, lsn: u64) -> File {
        let file = File::create(dir.path().join(format!("{lsn:020}.wal"))).unwrap();
        file.set_len(64 << 20).unwrap();
        file
    }

    fn write(mut file: &File, second: u64) {
        file.write_all(&vec![1; 2 << 20]).unwrap();
        file.sync_all().unwrap();
        let time = UNIX_EPOCH + Duration::from_secs(second);
        file.set_modified(time).unwrap();
    }

    fn allocated(file: &File) -> u64 {
        file.metadata().unwrap().blocks() * 512
    }

    #[test]
    fn an_open_file_stays_empty_and_the_next_start_finds_no_log() {
        let dir = TempDir::new().unwrap();
        let marker = dir.path().join(".last_replayed_lsn");
        fs::write(&marker, "7").unwrap();
        let file = create(&dir, 0);
        for second in 0..3 {
            write(&file, second);
            trim(dir.path(), RESERVE, || Ok(RESERVE)).unwrap();
            assert_eq!(allocated(&file), 0);
        }
        assert!(list(dir.path(), LOG).unwrap().is_empty());
        assert_eq!(fs::read_to_string(marker).unwrap(), "7");
    }

    #[test]
    fn old_files_are_deleted_and_the_open_one_is_kept() {
        let dir = TempDir::new().unwrap();
        // The name of the last file sorts first, as after a restart of the broker.
        let files: Vec<File> = (0..9).rev().map(|lsn| create(&dir, lsn)).collect();
        for (second, file) in (0..).zip(&files) {
            write(file, second);
        }
        trim(dir.path(), RESERVE, || Ok(RESERVE)).unwrap();
        let links = |file: &File| file.metadata().unwrap().nlink();
        let links: Vec<u64> = files.iter().map(links).collect();
        assert_eq!(links, [0, 0, 0, 0, 0, 1, 1, 1, 1]);
    }

    #[test]
    fn a_full_disk_gets_no_space_until_the_broker_has_restarted() {
        let dir = TempDir::new().unwrap();
        let file = create(&dir, 0);
        write(&file, 0);
        trim(dir.path(), RESERVE, || Ok(RESERVE - 1)).unwrap();
        assert!(allocated(&file) >= TRUNCATE_FROM);
        let logs = list(dir.path(), LOG).unwrap();
        assert!(logs.iter().all(|log| log.metadata.len() == 0));

        let restarted = create(&dir, 0);
        trim(dir.path(), RESERVE, || Ok(0)).unwrap();
        assert_eq!(allocated(&file), 0);

        write(&restarted, 1 << 32);
        trim(dir.path(), RESERVE, || Ok(0)).unwrap();
        assert!(allocated(&restarted) >= TRUNCATE_FROM);
    }

    #[test]
    fn a_full_disk_does_not_get_the_space_of_an_earlier_brokers_file() {
        let dir = TempDir::new().unwrap();
        let earlier = create(&dir, 0);
        write(&earlier, 0);
        trim(dir.path(), RESERVE, || Ok(FULL)).unwrap();
        write(&create(&dir, 0), 1);
        for _ in 0..3 {
            trim(dir.path(), RESERVE, || Ok(0)).unwrap();
        }
        assert_eq!(earlier.metadata().unwrap().nlink(), 1);
        assert!(allocated(&earlier) >= TRUNCATE_FROM);
    }
}
