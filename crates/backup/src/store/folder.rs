//! A folder, on any volume. `object_store` publishes a file by a hard link or a rename. Where the
//! volume refuses that, the file is written with an [`undo`] file, which all reads respect.

use std::collections::HashSet;
use std::future::ready;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::Extensions;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use rivven_bucket::find;
use tokio::task::spawn_blocking;

use super::undo::{self, Undo, Writer, is_unsupported};

/// A journal may have hundreds of thousands of files, of which a reader needs the last few.
const LISTED_AT_ONCE: usize = 1024;

#[derive(Clone, Debug)]
pub(super) struct Folder {
    inner: LocalFileSystem,
    no_renames: Arc<AtomicBool>,
}

impl Folder {
    pub fn new() -> Self {
        Self {
            inner: LocalFileSystem::new().with_fsync(true),
            no_renames: Arc::default(),
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        path: &Path,
        work: impl FnOnce(&std::path::Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let file = self.inner.path_to_filesystem(path)?;
        spawn_blocking(move || work(&file))
            .await?
            .map_err(|error| store_error(path, error))
    }

    async fn put_with_undo(&self, path: &Path, content: Bytes, overwrite: bool) -> Result<()> {
        let began = Instant::now();
        loop {
            let (content, no_renames) = (content.clone(), self.no_renames.clone());
            let written = self.blocking(path, move |file| {
                Writer {
                    file,
                    content: &content,
                    overwrite,
                    no_renames: &no_renames,
                }
                .try_write(began.elapsed())
            });
            if written.await? {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Puts the previous state in the place of each uncommitted file.
    async fn committed(&self, listed: Vec<ObjectMeta>) -> Result<Vec<ObjectMeta>> {
        let this = self.clone();
        spawn_blocking(move || {
            let files = listed
                .into_iter()
                .filter_map(|meta| this.committed_entry(meta).transpose());
            let mut files = files.collect::<Result<Vec<_>>>()?;
            files.sort_unstable_by(|a, b| a.location.cmp(&b.location));
            files.dedup_by(|a, b| a.location == b.location);
            Ok(files)
        })
        .await?
    }

    fn committed_entry(&self, mut meta: ObjectMeta) -> Result<Option<ObjectMeta>> {
        // While a file is replaced, only its undo file may be listed.
        if let Some(path) = meta.location.as_ref().strip_suffix(undo::SUFFIX) {
            meta.location = Path::parse(path)?;
        }
        let file = self.inner.path_to_filesystem(&meta.location)?;
        // A listing is no snapshot: it can have an incomplete file and miss its undo file.
        let state = undo::committed(&file).map_err(|error| store_error(&meta.location, error))?;
        Ok(state.map(|(size, time)| ObjectMeta {
            size,
            last_modified: time.into(),
            ..meta
        }))
    }

    async fn delete_file(self, path: Path) -> Result<Path> {
        match self.blocking(&path, Undo::read).await? {
            None => self.inner.delete(&path).await?,
            // Its writer may be alive, and must not go on without the undo file.
            Some(Undo { previous: None, .. }) => {
                return Err(store_error(&path, io::ErrorKind::NotFound.into()));
            }
            Some(_) => self.blocking(&path, undo::delete).await?,
        }
        Ok(path)
    }
}

fn store_error(path: &Path, error: io::Error) -> Error {
    let (kind, path, source) = (error.kind(), path.to_string(), error.into());
    match kind {
        io::ErrorKind::AlreadyExists => Error::AlreadyExists { path, source },
        io::ErrorKind::NotFound => Error::NotFound { path, source },
        _ => Error::Generic {
            store: "folder",
            source,
        },
    }
}

async fn get_previous(path: &Path, undo: Undo, options: GetOptions) -> Result<GetResult> {
    let memory = InMemory::new();
    if let Some(content) = undo.previous {
        memory.put(path, content.into()).await?;
    }
    let mut found = memory.get_opts(path, options).await?;
    found.meta.last_modified = undo.began.into();
    Ok(found)
}

#[async_trait]
impl ObjectStore for Folder {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let overwrite = match options.mode {
            PutMode::Overwrite => true,
            PutMode::Create => false,
            PutMode::Update(_) => return self.inner.put_opts(path, payload, options).await,
        };
        // An undo file that is left would hide what is written without regard to it.
        if !self.no_renames.load(Ordering::Relaxed)
            && self.blocking(path, Undo::read).await?.is_none()
        {
            match self.inner.put_opts(path, payload.clone(), options).await {
                Err(error) if find(&error).is_some_and(is_unsupported) => {}
                // Linux reports an existing name even without hard links, and it may be uncommitted.
                Err(Error::AlreadyExists { .. })
                    if self.blocking(path, Undo::read).await?.is_some() => {}
                outcome => return outcome,
            }
        }
        self.put_with_undo(path, payload.into(), overwrite).await?;
        Ok(PutResult {
            e_tag: None,
            version: None,
            extensions: Extensions::new(),
        })
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        loop {
            let found = self.inner.get_opts(path, options.clone()).await;
            if let Some(undo) = self.blocking(path, Undo::read).await? {
                return get_previous(path, undo, options).await;
            }
            let size = match &found {
                Ok(found) => Some(found.meta.size),
                Err(Error::NotFound { .. }) => None,
                Err(_) => return found,
            };
            // Otherwise the file was opened during a write that has been committed since.
            if size
                == self
                    .blocking(path, undo::committed)
                    .await?
                    .map(|(size, _)| size)
            {
                return found;
            }
        }
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        paths
            .and_then(move |path| this.clone().delete_file(path))
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (this, listed) = (self.clone(), self.inner.list(prefix));
        // A file and its undo file may be in different batches. Their paths would take too much memory.
        let (hasher, mut seen) = (RandomState::new(), HashSet::new());
        listed
            .chunks(LISTED_AT_ONCE)
            .then(move |batch| {
                let this = this.clone();
                async move {
                    this.committed(batch.into_iter().collect::<Result<_>>()?)
                        .await
                }
            })
            .map_ok(|files| stream::iter(files).map(Ok))
            .try_flatten()
            .try_filter(move |meta| ready(seen.insert(hasher.hash_one(&meta.location))))
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let mut listed = self.inner.list_with_delimiter(prefix).await?;
        listed.objects = self.committed(listed.objects).await?;
        Ok(listed)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::future::join_all;
    use tempfile::{TempDir, tempdir};

    use super::*;

    /// The path is that of `file` in the directory.
    fn without_renames() -> (Folder, TempDir, Path) {
        let (store, dir) = (Folder::new(), tempdir().unwrap());
        store.no_renames.store(true, Ordering::Relaxed);
        let path = Path::from_absolute_path(dir.path().join("file")).unwrap();
        (store, dir, path)
    }

    async fn read(store: &Folder, path: &Path) -> Option<Bytes> {
        match store.get(path).await {
            Err(Error::NotFound { .. }) => None,
            found => Some(found.unwrap().bytes().await.unwrap()),
        }
    }

    #[tokio::test]
    async fn a_killed_writer_has_changed_nothing() {
        for previous in [None, Some(""), Some("previous")] {
            for written in [None, Some(""), Some("ne"), Some("new")] {
                let (store, dir, path) = without_renames();
                if let Some(previous) = previous {
                    store.put(&path, previous.into()).await.unwrap();
                }
                undo::interrupt(&dir.path().join("file"), written, Duration::from_hours(1));

                let store = Folder::new();
                assert_eq!(read(&store, &path).await, previous.map(Bytes::from));
                let sizes = store.list(path.parent().as_ref()).map_ok(|meta| meta.size);
                let expected = Vec::from_iter(previous.map(|text| text.len() as u64));
                assert_eq!(sizes.try_collect::<Vec<_>>().await.unwrap(), expected);
                let created = store.put_opts(&path, "created".into(), PutMode::Create.into());
                assert_eq!(created.await.is_ok(), previous.is_none());
                assert_eq!(
                    read(&store, &path).await.unwrap(),
                    previous.unwrap_or("created")
                );
                store.put(&path, "last".into()).await.unwrap();
                assert_eq!(read(&store, &path).await.unwrap(), "last");
                assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
            }
        }
    }

    #[tokio::test]
    async fn only_one_writer_creates_a_file() {
        for after_a_kill in [false, true] {
            let (store, dir, path) = without_renames();
            if after_a_kill {
                undo::interrupt(
                    &dir.path().join("file"),
                    Some("ne"),
                    Duration::from_hours(1),
                );
            }
            let create =
                |number| store.put_opts(&path, vec![number].into(), PutMode::Create.into());
            let outcomes = join_all((0..8).map(create)).await;
            let winner = usize::from(read(&store, &path).await.unwrap()[0]);
            for (number, outcome) in outcomes.iter().enumerate() {
                assert_eq!(
                    matches!(outcome, Err(Error::AlreadyExists { .. })),
                    number != winner
                );
            }
        }
    }

    #[tokio::test]
    async fn a_long_listing_has_each_file_once() {
        let (store, dir, path) = without_renames();
        for name in 0..LISTED_AT_ONCE {
            let file = dir.path().join(name.to_string());
            fs::write(&file, "previous").unwrap();
            if name % 16 == 0 {
                undo::interrupt(&file, Some("ne"), Duration::from_hours(1));
            }
        }
        let sizes = store.list(path.parent().as_ref()).map_ok(|meta| meta.size);
        assert_eq!(
            sizes.try_collect::<Vec<_>>().await.unwrap(),
            [8; LISTED_AT_ONCE]
        );
    }

    #[tokio::test]
    async fn only_old_leftovers_are_deleted() {
        let (store, dir, path) = without_renames();
        fs::write(dir.path().join("replaced"), "previous").unwrap();
        for (name, hours) in [("old", 25), ("recent", 1), ("replaced", 25)] {
            undo::interrupt(
                &dir.path().join(name),
                Some("ne"),
                Duration::from_hours(hours),
            );
        }
        store.put(&path, "new".into()).await.unwrap();
        assert!(!dir.path().join("old").exists());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 5);
        let replaced = path.parent().unwrap().join("replaced");
        store.delete(&replaced).await.unwrap();
        assert_eq!(read(&store, &replaced).await, None);
    }
}
