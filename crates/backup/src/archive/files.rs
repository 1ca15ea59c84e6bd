//! Opens an archive, and names, lists, reads and writes its files.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fmt, fs};

use anyhow::{Context, Result};
use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures::{Stream, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use tokio::sync::Mutex;

use super::buffer::download;
use crate::format::avro::Blocks;
use crate::format::generation::Generation;
use crate::format::point::File;
pub use crate::format::point::sha256;
use crate::store::{self, Location, plain};

pub(crate) const DATA: &str = "data";
pub(super) const POINTS: &str = "points";
/// The largest file that is read into memory. A file of records has less than 30 MiB, and a restore
/// point of this size would name some 4 TiB of them.
pub(crate) const LARGEST_FILE: u64 = 64 << 20;

/// An archive, which need not exist yet.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    root: Path,
    pub(super) url: String,
    folder: Option<PathBuf>,
    /// The generation whose files it lists and writes. `None`: the current one at each call.
    pub(super) pinned: Option<Arc<Generation>>,
    pub(super) writers: Arc<Mutex<Writers>>,
}

/// The generations that wrote restore points, by the name and the time of their files.
pub(super) type Writers = HashMap<(String, DateTime<Utc>), u32>;

/// A file that is missing, or has changed.
#[derive(Debug)]
pub struct Damaged(String);

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Damaged {}

/// `None` in place of the error for a file that is damaged or gone.
pub(crate) fn intact<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if error.is::<Damaged>() => Ok(None),
        read => read.map(Some),
    }
}

/// Runs a request in its own task. One that is fetched ahead would time out while nobody polls it.
pub(crate) async fn detached<T: Send + 'static>(
    request: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    tokio::spawn(request).await?
}

/// A file as it lies in an archive.
#[derive(Clone, Debug)]
pub struct Stored {
    /// What its name says.
    pub file: File,
    /// Its size.
    pub bytes: u64,
}

/// The files of a partition, by epoch.
pub type Epochs = BTreeMap<u32, Vec<Stored>>;

impl Archive {
    /// Opens a folder, or a URL that begins with `file://`, `s3://`, `gs://` or `az://`.
    /// Credentials are taken from the environment.
    pub fn open(place: &str) -> Result<Self> {
        // What is no text is none of ours.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::open_with(place, variables)
    }

    /// The same with these variables.
    pub fn open_with(
        place: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self> {
        let Location {
            store,
            root,
            url,
            folder,
        } = store::open(place, variables)?;
        Ok(Self {
            store,
            root,
            url,
            folder,
            pinned: None,
            writers: Arc::default(),
        })
    }

    pub(crate) fn in_generation(&self, generation: impl Into<Arc<Generation>>) -> Self {
        Self {
            pinned: Some(generation.into()),
            ..self.clone()
        }
    }

    /// The files of every partition.
    pub async fn files(&self) -> Result<HashMap<(String, u32), Epochs>> {
        let mut files: HashMap<_, Epochs> = HashMap::new();
        let mut list = self.list(DATA);
        while let Some((path, meta)) = list.try_next().await? {
            // What else lies there is none of ours.
            let Some(((topic, partition), epoch, file)) = parse_path(&path) else {
                continue;
            };
            let epochs = files.entry((topic.to_owned(), partition)).or_default();
            epochs.entry(epoch).or_default().push(Stored {
                file,
                bytes: meta.size,
            });
        }
        // A folder is listed in no particular order.
        for epoch in files.values_mut().flat_map(Epochs::values_mut) {
            epoch.sort_by_cached_key(|stored| stored.file.to_string());
        }
        Ok(files)
    }

    /// What lies under a folder, by its path there.
    pub(crate) fn list(
        &self,
        folder: &str,
    ) -> impl Stream<Item = Result<(String, ObjectMeta)>> + Unpin {
        let folder = self.path(folder);
        let list = self.store.list(Some(&folder));
        let begins = folder.as_ref().len() + 1;
        let url = self.url.clone();
        list.map(move |meta| {
            let meta = meta
                .map_err(plain)
                .with_context(|| format!("{url} cannot be listed"))?;
            Ok((
                meta.location
                    .as_ref()
                    .get(begins..)
                    .unwrap_or_default()
                    .to_owned(),
                meta,
            ))
        })
    }

    /// Saves a file of records, which is there as a whole or not at all.
    pub async fn save(
        &self,
        of: (&str, u32),
        epoch: u32,
        file: &File,
        content: Bytes,
    ) -> Result<()> {
        self.put(&path(of, epoch, file), content.into()).await
    }

    pub(crate) async fn put(&self, path: &str, content: PutPayload) -> Result<()> {
        let (location, size) = (self.path(path), content.content_length() as u64);
        let Err(error) = self.store.put(&location, content).await else {
            return Ok(());
        };
        // Another run may have written the same file, in a store that refuses overwrites.
        let is_refusal = !matches!(error, object_store::Error::Generic { .. });
        if is_refusal
            && self
                .store
                .head(&location)
                .await
                .is_ok_and(|meta| meta.size == size)
        {
            return Ok(());
        }
        Err(plain(error).context(format!("{}/{path} cannot be written", self.url)))
    }

    /// The content of a file that must be there.
    pub(crate) async fn get(&self, path: &str) -> Result<Bytes> {
        self.get_range(path, None).await
    }

    pub(crate) async fn get_range(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let failed = |error| match error {
            object_store::Error::NotFound { .. } => self.damaged(path, "is missing"),
            error => plain(error).context(format!("{}/{path} cannot be read", self.url)),
        };
        let options = GetOptions::new().with_range(range);
        let found = self
            .store
            .get_opts(&self.path(path), options)
            .await
            .map_err(failed)?;
        if found.meta.size > LARGEST_FILE {
            let how = format!("is damaged: it is larger than {} MiB", LARGEST_FILE >> 20);
            return Err(self.damaged(path, &how));
        }
        download(found)
            .await
            .with_context(|| format!("{}/{path} cannot be read", self.url))
    }

    pub(crate) fn damaged(&self, path: &str, how: &str) -> anyhow::Error {
        Damaged(format!("{}/{path} {how}", self.url)).into()
    }

    /// The records of a file, if it is as it was written.
    pub async fn read(&self, of: (&str, u32), epoch: u32, file: &File) -> Result<Blocks> {
        let path = path(of, epoch, file);
        let content = self.get(&path).await?;
        if sha256(&content) != file.sha256 {
            return Err(self.damaged(&path, "is damaged: its content has changed"));
        }
        Blocks::new(content).with_context(|| format!("{}/{path}", self.url))
    }

    /// Returns false if the name is taken.
    pub(crate) async fn create(&self, path: &str, text: String) -> Result<bool> {
        match self
            .store
            .put_opts(&self.path(path), text.into(), PutMode::Create.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            // Keys that may not overwrite.
            Err(object_store::Error::PermissionDenied { .. })
                if self.store.head(&self.path(path)).await.is_ok() =>
            {
                Ok(false)
            }
            Err(error) => {
                Err(plain(error).context(format!("{}/{path} cannot be written", self.url)))
            }
        }
    }

    /// When a restore point was written, by the clock that dates the other files too.
    pub(crate) async fn written(&self, point: &str) -> Result<DateTime<Utc>> {
        let path = point_path(point);
        let meta = self.store.head(&self.path(&path)).await;
        Ok(meta
            .map_err(plain)
            .with_context(|| format!("{}/{path} cannot be read", self.url))?
            .last_modified)
    }

    /// Deletes what lies at this path in the archive.
    pub(crate) async fn delete(&self, path: &str) -> Result<()> {
        match self.store.delete(&self.path(path)).await {
            // Somebody else was faster.
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => deleted
                .map_err(plain)
                .with_context(|| format!("{}/{path} cannot be deleted", self.url)),
        }
    }

    /// Deletes what runs that were killed have left of a file in a folder. A bucket takes files as
    /// a whole only.
    pub(crate) fn sweep(&self, before: DateTime<Utc>) -> Result<()> {
        self.sweep_folder(DATA, before, |below| parse_path(below).is_some())?;
        self.sweep_folder(POINTS, before, |below| point_name(below).is_some())
    }

    pub(crate) fn sweep_folder(
        &self,
        folder: &str,
        before: DateTime<Utc>,
        is_ours: fn(&str) -> bool,
    ) -> Result<()> {
        let Some(root) = self.folder.as_ref().map(|root| root.join(folder)) else {
            return Ok(());
        };
        let mut folders = vec![root.clone()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).into_iter().flatten() {
                let entry = entry?;
                // Another run may have renamed it since.
                let Ok(meta) = entry.metadata() else { continue };
                let unfinished = entry
                    .path()
                    .strip_prefix(&root)?
                    .to_str()
                    .and_then(final_path)
                    .is_some_and(is_ours);
                if meta.is_dir() {
                    folders.push(entry.path());
                } else if unfinished && meta.modified()? < SystemTime::from(before) {
                    fs::remove_file(entry.path())?;
                }
            }
        }
        Ok(())
    }

    /// The archives in the folders of this one, as somebody has them who begins one each day.
    pub async fn below(&self) -> Result<Vec<String>> {
        let names = self.folders(&self.root).await?.into_iter();
        Ok(names.map(|name| format!("{}/{name}", self.url)).collect())
    }

    pub(super) async fn folders(&self, parent: &Path) -> Result<Vec<String>> {
        let list = self.store.list_with_delimiter(Some(parent)).await;
        let list = list
            .map_err(plain)
            .with_context(|| format!("{} cannot be listed", self.url))?;
        Ok(list
            .common_prefixes
            .iter()
            .filter_map(|folder| folder.filename().map(str::to_owned))
            .collect())
    }

    pub(super) fn path(&self, path: &str) -> Path {
        path.split('/').fold(self.root.clone(), Path::join)
    }
}

/// Where a file of records lies.
pub(crate) fn path((topic, partition): (&str, u32), epoch: u32, file: &File) -> String {
    format!("{DATA}/{topic}/{partition}/{epoch}/{file}")
}

/// The inverse of [`path`], for a path below [`DATA`]. `None`: no backup wrote this file.
pub(crate) fn parse_path(below: &str) -> Option<((&str, u32), u32, File)> {
    let parts: Vec<&str> = below.split('/').collect();
    let [topic, partition, epoch, name] = parts[..] else {
        return None;
    };
    let (of, epoch) = ((topic, partition.parse().ok()?), epoch.parse().ok()?);
    let file: File = name.parse().ok()?;
    let is_hash =
        file.sha256.len() == 64 && file.sha256.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_hash && path(of, epoch, &file) == format!("{DATA}/{below}")).then_some((of, epoch, file))
}

/// The restore point in a file below [`POINTS`]. `None`: no backup wrote this file.
pub(super) fn point_name(below: &str) -> Option<&str> {
    below
        .strip_suffix(".json")
        .filter(|name| crate::format::point::is_name(name))
}

/// The store writes a file of the archive as `PATH#NUMBER`, and renames it when it is complete.
fn final_path(unfinished: &str) -> Option<&str> {
    let (path, number) = unfinished.rsplit_once('#')?;
    number.parse::<u64>().is_ok().then_some(path)
}

/// Where restore points lie, by name.
pub(crate) fn point_path(name: &str) -> String {
    format!("{POINTS}/{name}.json")
}
