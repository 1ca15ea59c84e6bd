//! Opens an archive, and names, lists, reads and writes its files.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;

use super::buffer::download;
use super::cache::Cache;
use crate::format::avro::Blocks;
use crate::format::generation::Generation;
use crate::format::point::{File, sha256};
use crate::store::{self, Fault, Location, Patience, plain};

pub(crate) const DATA: &str = "data";
pub(super) const POINTS: &str = "points";
/// The largest file that is read into memory. A file of records has less than 30 MiB, and a restore
/// point of this size would name some 4 TiB of them.
pub(crate) const LARGEST_FILE: u64 = 64 << 20;
/// Each read takes a connection or an open file, and a process may be limited to 256 of them.
const MOST_READS: usize = 48;
const CACHED_BYTES: usize = 6 << 20;

/// An archive, which need not exist yet.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    /// The same store with short retries, if those of `store` take minutes.
    impatient: Option<Arc<dyn ObjectStore>>,
    pub(super) failing: Arc<Mutex<Failing>>,
    pages: Option<Arc<dyn PaginatedListStore>>,
    reads: Arc<Semaphore>,
    root: Path,
    pub(super) url: String,
    pub(super) folder: Option<PathBuf>,
    /// The generation whose files it lists and writes. `None`: the current one at each call.
    pub(super) pinned: Option<Arc<Generation>>,
    pub(super) writers: Arc<Mutex<Writers>>,
    /// The files of restore points in the last listing.
    pub(super) versions: Arc<Mutex<Arc<Versions>>>,
    pub(super) cache: Arc<Mutex<Cache>>,
    pub(super) caches_journal: bool,
}

/// The generations that wrote restore points, by the name and the time of their files.
pub(super) type Writers = HashMap<(String, DateTime<Utc>), u32>;

/// Tells a restore point from a later one that got its name after it was pruned.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Version {
    pub bytes: u64,
    pub(super) tag: Option<String>,
    /// Only without a tag, because a date can change while the content stays.
    pub(super) written: Option<DateTime<Utc>>,
}

/// By the name of the restore point.
pub(crate) type Versions = HashMap<String, Version>;

/// The files of records that a command has failed to read.
#[derive(Default)]
pub(super) struct Failing {
    /// Those whose last read has failed, and that no earlier run has marked.
    pub new: BTreeSet<String>,
    /// Those that have failed again after another file was read, with the part that was asked for.
    pub unreadable: BTreeMap<String, Part>,
    /// Those of the unreadable ones that the command does not wait for, or has waited for in vain.
    pub given_up: BTreeSet<String>,
    /// Those that could be read again while the command waited for them.
    pub returned: BTreeSet<String>,
}

/// How much of a file is read.
#[derive(Clone)]
pub(super) enum Part {
    Whole,
    /// The whole file, which the command will read again.
    Cached,
    Range(Range<u64>),
}

/// Files by their path in a folder.
type Listing = BoxStream<'static, Result<(String, ObjectMeta)>>;

/// A file that is missing, has changed, is in cold storage, or that the store cannot read.
#[derive(Debug)]
pub(crate) struct Damaged {
    message: String,
    pub(crate) path: String,
    pub(crate) harm: Harm,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    Missing,
    Changed,
    Cold,
    Unreadable,
}

impl Harm {
    /// `None`: the error says nothing about a file, as in an outage of the store.
    pub fn of(error: &anyhow::Error) -> Option<Self> {
        let cold = (Fault::of(error) == Some(Fault::Cold)).then_some(Self::Cold);
        error.downcast_ref::<Damaged>().map(|it| it.harm).or(cold)
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "is missing",
            Self::Changed => "is damaged",
            Self::Cold => "is in cold storage",
            Self::Unreadable => "cannot be read by the store",
        })
    }
}

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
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

/// Returns false in place of the error if the keys may not delete, or the file is still locked.
pub(crate) fn if_allowed(deleted: Result<()>) -> Result<bool> {
    match deleted {
        Err(error) if Fault::of(&error) == Some(Fault::Forbidden) => Ok(false),
        deleted => deleted.map(|()| true),
    }
}

/// The variables of this process.
fn environment() -> impl Iterator<Item = (String, String)> {
    // What is no text is none of ours.
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// A file as it lies in an archive.
#[derive(Clone, Debug)]
pub struct Stored {
    /// What its name says.
    pub file: File,
    /// Its size.
    pub bytes: u64,
}

impl Archive {
    /// Opens a folder, or a URL that begins with `file://`, `s3://`, `gs://` or `az://`.
    /// Credentials are taken from the environment.
    pub fn open(place: &str) -> Result<Self> {
        Self::open_with(place, environment())
    }

    /// The same with a cache. That is only for a command that ends, because it hides later damage.
    pub(crate) fn for_command(place: &str, patience: Patience) -> Result<Self> {
        let location = store::open(place, environment(), patience)?;
        let mut archive = Self::at(location, Cache::new(CACHED_BYTES));
        if matches!(patience, Patience::Minutes) {
            archive.impatient = Some(store::open(place, environment(), Patience::Seconds)?.store);
        }
        Ok(archive)
    }

    /// The same archive with short retries. `None`: it has them already.
    pub(super) fn impatient(&self) -> Option<Self> {
        Some(Self {
            store: self.impatient.clone()?,
            impatient: None,
            ..self.clone()
        })
    }

    /// The same with these variables.
    pub fn open_with(
        place: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self> {
        let location = store::open(place, variables, Patience::Seconds)?;
        Ok(Self::at(location, Cache::default()))
    }

    fn at(location: Location, cache: Cache) -> Self {
        Self {
            store: location.store,
            impatient: None,
            failing: Arc::default(),
            pages: location.pages,
            reads: Semaphore::new(MOST_READS).into(),
            root: location.root,
            url: location.url,
            folder: location.folder,
            pinned: None,
            writers: Arc::default(),
            versions: Arc::default(),
            cache: Mutex::new(cache).into(),
            caches_journal: false,
        }
    }

    /// Also caches the small files of the journal, which a restore reads for each partition.
    pub(crate) fn caching_journal(mut self) -> Self {
        self.caches_journal = true;
        self
    }

    pub(crate) fn in_generation(&self, generation: impl Into<Arc<Generation>>) -> Self {
        Self {
            pinned: Some(generation.into()),
            ..self.clone()
        }
    }

    /// Passes on each file of records with its partition and its epoch.
    /// An old archive has too many for a list in memory.
    pub async fn for_each_file(&self, take: impl FnMut((&str, u32), u32, Stored)) -> Result<()> {
        self.for_each_file_of(None, take).await
    }

    /// The same for one partition, if it is given.
    pub(crate) async fn for_each_file_of(
        &self,
        partition: Option<(&str, u32)>,
        mut take: impl FnMut((&str, u32), u32, Stored),
    ) -> Result<()> {
        let folder = partition.map_or_else(
            || DATA.to_owned(),
            |(topic, number)| format!("{DATA}/{topic}/{number}"),
        );
        let mut list = self.relative(DATA, self.store.list(Some(&self.path(&folder))));
        while let Some((path, meta)) = list.try_next().await? {
            // What else lies there is none of ours.
            if let Some((of, epoch, file)) = parse_path(&path) {
                take(
                    of,
                    epoch,
                    Stored {
                        file,
                        bytes: meta.size,
                    },
                );
            }
        }
        Ok(())
    }

    /// What lies under a folder, by its path there.
    pub(crate) fn list(&self, folder: &str) -> Listing {
        self.relative(folder, self.store.list(Some(&self.path(folder))))
    }

    /// The same without the names up to `name`. Some stores return those too.
    pub(super) fn list_after(&self, folder: &str, name: &str) -> Listing {
        let (prefix, offset) = (self.path(folder), self.path(folder).join(name));
        self.relative(folder, self.store.list_with_offset(Some(&prefix), &offset))
    }

    /// The same for the names that begin with one of `prefixes`. `None`: this store cannot list so.
    pub(super) fn list_prefixes(&self, folder: &str, prefixes: Vec<String>) -> Option<Listing> {
        let (store, path) = (self.pages.clone()?, self.path(folder));
        let files = stream::iter(prefixes)
            .flat_map(move |prefix| list_pages(store.clone(), format!("{path}/{prefix}")));
        Some(self.relative(folder, files.boxed()))
    }

    fn relative(
        &self,
        folder: &str,
        list: BoxStream<'static, object_store::Result<ObjectMeta>>,
    ) -> Listing {
        let begins = self.path(folder).as_ref().len() + 1;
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
        .boxed()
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

    /// The same for a file that the command will read again.
    pub(super) async fn get_cached(&self, path: &str) -> Result<Bytes> {
        if let Some(content) = self.cache.lock().await.get(path) {
            return Ok(content);
        }
        let content = self.get(path).await?;
        self.cache.lock().await.add(path, &content);
        Ok(content)
    }

    pub(crate) async fn get_range(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let failed = |error| match error {
            object_store::Error::NotFound { .. } => self.harmed(path, Harm::Missing, "is missing"),
            error => plain(error).context(format!("{}/{path} cannot be read", self.url)),
        };
        let _turn = self.reads.acquire().await?;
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
        self.harmed(path, Harm::Changed, how)
    }

    pub(super) fn harmed(&self, path: &str, harm: Harm, how: &str) -> anyhow::Error {
        let message = format!("{}/{path} {how}", self.url);
        let path = path.to_owned();
        Damaged {
            message,
            path,
            harm,
        }
        .into()
    }

    /// The records of a file, if it is as it was written, or if a repair has saved them again.
    pub async fn read(&self, of: (&str, u32), epoch: u32, file: &File) -> Result<Blocks> {
        match self.read_exactly(of, epoch, file).await {
            Err(error) if error.is::<Damaged>() => {
                let blocks = self.read_replacement(of, epoch, file).await?.ok_or(error)?;
                self.do_without(&path(of, epoch, file)).await;
                Ok(blocks)
            }
            read => read,
        }
    }

    /// Reads an intact file with the same records, if there is one. Restore points never change, so those
    /// from before a repair still name the damaged file.
    pub(crate) async fn read_replacement(
        &self,
        of: (&str, u32),
        epoch: u32,
        file: &File,
    ) -> Result<Option<Blocks>> {
        let mut names = self.list(&format!("{DATA}/{}/{}/{epoch}", of.0, of.1));
        while let Some((name, _)) = names.try_next().await? {
            if let Ok(other) = name.parse::<File>()
                && other != *file
                && other.contents() == file.contents()
                && let Some(blocks) = intact(self.read_exactly(of, epoch, &other).await)?
            {
                return Ok(Some(blocks));
            }
        }
        Ok(None)
    }

    /// Reads this very file, and no replacement.
    pub(crate) async fn read_exactly(
        &self,
        of: (&str, u32),
        epoch: u32,
        file: &File,
    ) -> Result<Blocks> {
        let path = path(of, epoch, file);
        let content = self.get_records(&path, Part::Whole).await?;
        let hashed = content.clone();
        if spawn_blocking(move || sha256(&hashed)).await? != file.sha256 {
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

    /// Whether the store confirms that a file does not exist.
    pub(crate) async fn is_gone(&self, path: &str) -> bool {
        let found = self.store.head(&self.path(path)).await;
        matches!(found, Err(object_store::Error::NotFound { .. }))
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

    /// The archives in the folders of this one, as somebody has them who begins one each day.
    pub(crate) async fn below(&self) -> Result<Vec<String>> {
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

fn list_pages(
    store: Arc<dyn PaginatedListStore>,
    prefix: String,
) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
    let first = PaginatedListOptions::default();
    let pages = stream::try_unfold(Some(first), move |options| {
        let (store, prefix) = (store.clone(), prefix.clone());
        async move {
            let Some(options) = options else {
                return object_store::Result::<_>::Ok(None);
            };
            let page = store.list_paginated(Some(&prefix), options).await?;
            let token = page.page_token.filter(|token| !token.is_empty());
            let next = token.map(|token| PaginatedListOptions {
                page_token: Some(token),
                ..PaginatedListOptions::default()
            });
            Ok(Some((stream::iter(page.result.objects).map(Ok), next)))
        }
    });
    pages.try_flatten().boxed()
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

/// The same for a path that begins with [`DATA`].
pub(crate) fn parse_full_path(path: &str) -> Option<((&str, u32), u32, File)> {
    parse_path(path.strip_prefix(DATA)?.strip_prefix('/')?)
}

/// Stands for the records of a file, and is the same for its replacement. The paths of all files of an old
/// archive would not fit into memory.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    pub fn of(of: (&str, u32), epoch: u32, file: &File) -> Self {
        let mut hasher = DefaultHasher::new();
        (of, epoch, file.contents()).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// The restore point in a file below [`POINTS`]. `None`: no backup wrote this file.
pub(super) fn point_name(below: &str) -> Option<&str> {
    below
        .strip_suffix(".json")
        .filter(|name| crate::format::point::is_name(name))
}

/// Where restore points lie, by name.
pub(crate) fn point_path(name: &str) -> String {
    format!("{POINTS}/{name}.json")
}

/// The inverse of [`point_path`].
pub(crate) fn parse_point_path(path: &str) -> Option<&str> {
    point_name(path.strip_prefix(POINTS)?.strip_prefix('/')?)
}
