//! Writes a file atomically on a volume without hard links or renames.
//!
//! A writer first creates `NAME.rivven-undo`, which holds what `NAME` was before and keeps other
//! writers out. It then writes `NAME`, and commits by deleting the undo file. Until then readers see
//! the previous state, so a killed writer has changed nothing.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use sha2::{Digest, Sha256};

pub(super) const SUFFIX: &str = ".rivven-undo";
/// A writer that has changed nothing for so long counts as killed.
const ABANDONED: Duration = Duration::from_mins(2);
/// What a killed writer has left is deleted after this time, if nobody needs the name.
const EXPIRED: Duration = Duration::from_hours(24);

/// A write that is not committed. Its file has a SHA-256 of the rest, one byte that says whether
/// there is a previous content, and that content.
pub(super) struct Undo {
    pub previous: Option<Bytes>,
    pub began: SystemTime,
}

impl Undo {
    /// An incomplete undo file counts as none: its writer has not touched `file` yet.
    pub fn read(file: &Path) -> io::Result<Option<Self>> {
        let path = undo_path(file);
        let Some(meta) = optional(fs::metadata(&path))? else {
            return Ok(None);
        };
        let content = Bytes::from(optional(fs::read(path))?.unwrap_or_default());
        Ok(match content.split_at_checked(Sha256::output_size()) {
            Some((hash, rest @ [existed, previous @ ..])) if *hash == Sha256::digest(rest)[..] => {
                Some(Self {
                    previous: (*existed == 1).then(|| content.slice_ref(previous)),
                    began: meta.modified()?,
                })
            }
            _ => None,
        })
    }

    fn encode(previous: Option<&[u8]>) -> Vec<u8> {
        let rest = [
            &[u8::from(previous.is_some())],
            previous.unwrap_or_default(),
        ]
        .concat();
        [&Sha256::digest(&rest)[..], &rest].concat()
    }
}

/// The size and time of a file as readers see it. `None`: it does not exist for them.
pub(super) fn committed(file: &Path) -> io::Result<Option<(u64, SystemTime)>> {
    let state = || {
        let meta = optional(fs::metadata(file))?.filter(|meta| !meta.is_dir());
        meta.map(|meta| io::Result::Ok((meta.len(), meta.modified()?)))
            .transpose()
    };
    let size = |state: Option<(u64, _)>| state.map(|(size, _)| size);
    loop {
        let before = state()?;
        if let Some(Undo { previous, began }) = Undo::read(file)? {
            return Ok(previous.map(|content| (content.len() as u64, began)));
        }
        // Otherwise a write ended just before the undo file was looked for, or began just after.
        if size(before) == size(state()?) {
            return Ok(before);
        }
    }
}

pub(super) struct Writer<'a> {
    pub file: &'a Path,
    pub content: &'a [u8],
    pub overwrite: bool,
    /// Set when a rename is refused, so that later files are written only once.
    pub no_renames: &'a AtomicBool,
}

impl Writer<'_> {
    /// Returns `false` while another writer has the file. `waited` is for how long that has been so.
    pub fn try_write(&self, waited: Duration) -> io::Result<bool> {
        let (file, undo) = (self.file, undo_path(self.file));
        let folder = file.parent().ok_or(ErrorKind::InvalidInput)?;
        create_folder(folder)?;
        if let Some(lock) = create_if_absent(&undo)? {
            let existed = self
                .begin(lock)
                .inspect_err(|_| drop(fs::remove_file(&undo)))?;
            return self.commit(folder, existed).map(|()| true);
        }
        // The time waited decides where the volume's clock is ahead of ours.
        let is_abandoned = || idle(file).map(|idle| idle > ABANDONED || waited > ABANDONED * 3);
        if !is_abandoned()? {
            return Ok(false);
        }
        let claim = Claim::take(file)?;
        if claim.is_none() || !is_abandoned()? {
            return Ok(false);
        }
        let Some(Undo { previous, .. }) = Undo::read(file)? else {
            return optional(fs::remove_file(undo)).map(|_| false);
        };
        // The undo file stays, because it may have the only copy of the previous content.
        self.check_mode(previous.is_some())?;
        self.commit(folder, previous.is_some()).map(|()| true)
    }

    fn commit(&self, folder: &Path, existed: bool) -> io::Result<()> {
        let written = sync_folder(folder).and_then(|()| self.replace());
        if written.is_err() && !existed {
            // Frees the space, and spares the next run the wait.
            let _ = delete(self.file);
        }
        written?;
        sync_folder(folder)?;
        fs::remove_file(undo_path(self.file))?;
        sync_folder(folder)?;
        // Leftovers only take space, which is no reason to fail.
        let _ = delete_expired(folder);
        Ok(())
    }

    /// Fills the undo file, and returns whether the file existed.
    fn begin(&self, mut undo: File) -> io::Result<bool> {
        let previous = optional(fs::read(self.file))?;
        self.check_mode(previous.is_some())?;
        undo.write_all(&Undo::encode(previous.as_deref()))?;
        undo.sync_all()?;
        Ok(previous.is_some())
    }

    fn check_mode(&self, exists: bool) -> io::Result<()> {
        if exists && !self.overwrite {
            return Err(ErrorKind::AlreadyExists.into());
        }
        Ok(())
    }

    /// Prefers a rename, which also protects readers that know no undo files.
    fn replace(&self) -> io::Result<()> {
        if !self.no_renames.load(Ordering::Relaxed) {
            // Named like the temporary files of `object_store`, which counts from 1.
            let staged = with_suffix(self.file, "#0");
            let Err(error) = self
                .write_new(&staged)
                .and_then(|()| fs::rename(&staged, self.file))
            else {
                return Ok(());
            };
            optional(fs::remove_file(staged))?;
            if !is_unsupported(&error) {
                return Err(error);
            }
            self.no_renames.store(true, Ordering::Relaxed);
        }
        self.write_new(self.file)
    }

    /// Never truncates: a reader may have the file open, and Mountpoint for S3 refuses it.
    fn write_new(&self, path: &Path) -> io::Result<()> {
        optional(fs::remove_file(path))?;
        let mut file = File::create_new(path)?;
        file.write_all(self.content)?;
        file.sync_all()
    }
}

/// The right to take over from a killed writer, whom all that wait give up at the same moment. Its
/// holder must check again that the write is abandoned: the previous holder may have finished it.
struct Claim(PathBuf);

impl Claim {
    fn take(file: &Path) -> io::Result<Option<Self>> {
        // Named like a temporary file. That of a killed holder is passed over, because two who
        // delete it could delete each other's.
        let mut path = with_suffix(file, "#00");
        while create_if_absent(&path)?.is_none() {
            if age(modified(&path)?) < ABANDONED {
                return Ok(None);
            }
            path = with_suffix(&path, "0");
        }
        Ok(Some(Self(path)))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn create_if_absent(path: &Path) -> io::Result<Option<File>> {
    match File::create_new(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(None),
        created => created.map(Some),
    }
}

/// Deletes a file and then its undo file. The other order would commit what is incomplete.
pub(super) fn delete(file: &Path) -> io::Result<()> {
    optional(fs::remove_file(file))?;
    file.parent().map_or(Ok(()), sync_folder)?;
    optional(fs::remove_file(undo_path(file))).map(drop)
}

fn delete_expired(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if let Some(file) = path
            .to_str()
            .and_then(|path| path.strip_suffix(SUFFIX))
            .map(Path::new)
            && idle(file)? > EXPIRED
            && let Some(_claim) = Claim::take(file)?
            && idle(file)? > EXPIRED
            && Undo::read(file)?.is_some_and(|undo| undo.previous.is_none())
        {
            delete(file)?;
        }
    }
    Ok(())
}

/// For how long an uncommitted write has made no progress. Zero if it has been committed meanwhile.
fn idle(file: &Path) -> io::Result<Duration> {
    let (written, began) = (modified(file)?, modified(&undo_path(file))?);
    Ok(age(began.and(began.max(written))))
}

fn modified(path: &Path) -> io::Result<Option<SystemTime>> {
    optional(fs::metadata(path).and_then(|meta| meta.modified()))
}

fn age(time: Option<SystemTime>) -> Duration {
    time.and_then(|time| time.elapsed().ok())
        .unwrap_or_default()
}

/// File systems report a missing operation as EOPNOTSUPP, ENOSYS, EPERM, EINVAL or EXDEV.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Unsupported
            | ErrorKind::PermissionDenied
            | ErrorKind::InvalidInput
            | ErrorKind::CrossesDevices
    )
}

fn create_folder(folder: &Path) -> io::Result<()> {
    let missing = folder.ancestors().take_while(|path| !path.exists()).count();
    fs::create_dir_all(folder)?;
    folder
        .ancestors()
        .skip(1)
        .take(missing)
        .try_for_each(sync_folder)
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    match File::open(folder)?.sync_all() {
        Err(error) if is_unsupported(&error) => Ok(()),
        synced => synced,
    }
}

fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        // A name can be too long for the suffix, and then has no undo file.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::InvalidFilename
            ) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn undo_path(file: &Path) -> PathBuf {
    with_suffix(file, SUFFIX)
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Leaves what a writer leaves that was killed so long ago.
#[cfg(test)]
pub(super) fn interrupt(file: &Path, written: Option<&str>, ago: Duration) {
    let previous = fs::read(file).ok();
    let write = |path: &Path, content: &[u8]| {
        fs::write(path, content).unwrap();
        File::open(path)
            .unwrap()
            .set_modified(SystemTime::now() - ago)
            .unwrap();
    };
    write(&undo_path(file), &Undo::encode(previous.as_deref()));
    optional(fs::remove_file(file)).unwrap();
    if let Some(written) = written {
        write(file, written.as_bytes());
    }
}
