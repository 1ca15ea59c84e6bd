//! The folder `owners`: whose archive it is, and which [`Generation`] is the current one.
//!
//! Each owner and each rebuild adds a file `NUMBER-UID.owner`, and the highest number counts. So
//! neither needs an overwrite or a delete. From the first rebuild on, the uid ends with
//! `@GENERATION`.
//!
//! A rebuild then writes `NUMBER.generation`. It cannot know whether a broker will ever run on its
//! volume, so later backups add a [`Mark`].
//!
//! A rebuild can fail, and leave the old broker in service. So until the rebuilt broker's first backup, either of these
//! signs marks the rebuild as abandoned, and restores use the old broker's uploads again:
//!
//! - A new backup connects to the old broker.
//! - The old continuous backup still runs five minutes after the rebuild began.
//!
//! If the rebuilt broker is backed up within three days after all, restores switch to its records. Nothing is pruned or
//! merged during those three days.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use chrono::{DateTime, Duration, Utc};
use futures::TryStreamExt;

use super::files::{Archive, intact};
use super::runs::LONGEST_RUN;
use crate::format::generation::Generation;
use crate::format::point::{seal, unseal};

const OWNERS: &str = "owners";
/// A follower whose broker still runs so long after a rebuild began, with no sign of the rebuilt
/// one, takes the rebuild for abandoned. If that is wrong, the rebuilt broker's backup corrects it.
const START_WITHIN: Duration = Duration::minutes(5);

/// A file `NUMBER.MARK`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// The file of the generation itself.
    Begun,
    /// A backup has found the broker on the rebuilt volume. This is final.
    Started,
    /// A backup has found it on an earlier volume. That may be a broker that outlives the rebuild,
    /// so the generation can still start,
    Abandoned,
    /// until the files that it builds on may be pruned.
    Expired,
    /// A person has returned to the volume that this generation replaced, and has taken the archive over.
    Reverted,
}

impl Mark {
    const ALL: [Self; 5] = [
        Self::Begun,
        Self::Started,
        Self::Abandoned,
        Self::Expired,
        Self::Reverted,
    ];

    fn extension(self) -> &'static str {
        match self {
            Self::Begun => "generation",
            Self::Started => "started",
            Self::Abandoned => "abandoned",
            Self::Expired => "expired",
            Self::Reverted => "reverted",
        }
    }

    fn parse(name: &str) -> Option<(u32, Self)> {
        let (number, extension) = name.split_once('.')?;
        let mark = Self::ALL.into_iter().find(|it| it.extension() == extension);
        number.parse().ok().zip(mark)
    }

    fn path(self, number: u32) -> String {
        format!("{OWNERS}/{number}.{}", self.extension())
    }
}

/// `NAME@GENERATION`, or the name alone before the first rebuild.
pub(crate) fn with_generation(name: &str, generation: u32) -> String {
    match generation {
        0 => name.to_owned(),
        _ => format!("{name}@{generation}"),
    }
}

/// The inverse of [`with_generation`].
pub(super) fn split_generation(text: &str) -> (&str, u32) {
    let parts = text.split_once('@');
    let parts = parts.and_then(|(name, number)| Some((name, number.parse().ok()?)));
    parts.unwrap_or((text, 0))
}

pub(crate) struct Owner {
    number: u32,
    /// Empty after a rebuild of an archive that belongs to no cluster.
    pub uid: String,
    /// The number of the last rebuild.
    generation: u32,
    since: DateTime<Utc>,
}

impl Owner {
    fn parse(name: &str, since: DateTime<Utc>) -> Option<Self> {
        let (number, rest) = name.strip_suffix(".owner")?.split_once('-')?;
        let (uid, generation) = split_generation(rest);
        Some(Self {
            number: number.parse().ok()?,
            uid: uid.to_owned(),
            generation,
            since,
        })
    }

    pub async fn name(&self, archive: &Archive) -> Result<String> {
        let path = owner_path(self.number, &self.uid, self.generation);
        let text = archive.get(&path).await?;
        let text = String::from_utf8_lossy(&text);
        Ok(text.lines().next().unwrap_or_default().to_owned())
    }
}

fn owner_path(number: u32, uid: &str, generation: u32) -> String {
    let uid = with_generation(uid, generation);
    format!("{OWNERS}/{number}-{uid}.owner")
}

/// One listing of the folder.
pub(crate) struct Generations {
    /// The present one first.
    owners: Vec<Owner>,
    marks: BTreeMap<(u32, Mark), DateTime<Utc>>,
}

impl Generations {
    pub async fn list(archive: &Archive) -> Result<Self> {
        let (mut owners, mut marks) = (Vec::new(), BTreeMap::new());
        let mut files = archive.list(OWNERS);
        while let Some((name, meta)) = files.try_next().await? {
            owners.extend(Owner::parse(&name, meta.last_modified));
            marks.extend(Mark::parse(&name).map(|mark| (mark, meta.last_modified)));
        }
        // If two clusters claimed the same number, the first one wins.
        owners.sort_by_key(|owner| (Reverse(owner.number), owner.since, owner.uid.clone()));
        // An owner without a generation has built on all files, even if it took the archive over after a rebuild.
        if let Some(last) = owners.iter().position(|owner| owner.generation == 0) {
            marks.retain(|(number, _), _| *number > owners[last].number);
            owners.truncate(last + 1);
        }
        Ok(Self { owners, marks })
    }

    pub fn owner(&self) -> Option<&Owner> {
        self.owners.first().filter(|owner| !owner.uid.is_empty())
    }

    pub fn owned_since(&self) -> Option<DateTime<Utc>> {
        let uid = &self.owner()?.uid;
        let same = self.owners.iter().take_while(|owner| owner.uid == *uid);
        same.last().map(|owner| owner.since)
    }

    /// The uid of the cluster that a generation was rebuilt for, unless another has taken over since.
    pub fn rebuilt_for(&self, number: u32) -> Option<&str> {
        let uid = &self.owners.iter().find(|it| it.number == number)?.uid;
        (*uid == self.owners[0].uid).then_some(uid)
    }

    fn next_number(&self) -> u32 {
        let marked = self.marks.keys().map(|(number, _)| *number);
        let highest = marked.chain(self.owners.first().map(|it| it.number)).max();
        highest.map_or(0, |number| number.saturating_add(1))
    }

    pub async fn add_owner(&self, archive: &Archive, uid: &str, name: &str) -> Result<()> {
        let generation = self
            .owners
            .first()
            .map_or(self.current(), |it| it.generation);
        let path = owner_path(self.next_number(), uid, generation);
        archive.put(&path, format!("{name}\n").into()).await
    }

    /// Announces a rebuild, and returns the number of its generation.
    pub async fn announce(&self, archive: &Archive) -> Result<u32> {
        let number = self.next_number().max(1);
        let (uid, name) = match self.owner() {
            Some(owner) => (owner.uid.as_str(), owner.name(archive).await?),
            None => ("", String::new()),
        };
        let text = format!("{name}\n");
        let path = owner_path(number, uid, number);
        archive.put(&path, text.into()).await.map(|()| number)
    }

    /// Makes an announced generation the current one.
    pub async fn begin(archive: &Archive, generation: &Generation) -> Result<()> {
        let path = Mark::Begun.path(generation.number);
        let text = seal(generation)?;
        // If the response to a write is lost, its repetition finds the name taken.
        ensure!(
            archive.create(&path, text.clone()).await? || archive.get(&path).await? == text,
            "another rebuild from this archive began at the same time: run only one"
        );
        Ok(())
    }

    pub fn has(&self, number: u32, mark: Mark) -> bool {
        self.marks.contains_key(&(number, mark))
    }

    pub async fn mark(&mut self, archive: &Archive, number: u32, mark: Mark) -> Result<()> {
        if !self.has(number, mark) {
            archive.put(&mark.path(number), "\n".into()).await?;
            self.marks.insert((number, mark), Utc::now());
        }
        Ok(())
    }

    /// The generations of all rebuilds, the newest first.
    pub fn numbers(&self) -> Vec<u32> {
        let marks = self.marks.keys().rev();
        let known = marks.filter(|(_, mark)| *mark != Mark::Expired);
        let mut numbers: Vec<_> = known.map(|(number, _)| *number).collect();
        numbers.dedup();
        numbers
    }

    pub fn is_started(&self, number: u32) -> bool {
        number == 0 || self.has(number, Mark::Started)
    }

    fn is_abandoned(&self, number: u32) -> bool {
        self.has(number, Mark::Abandoned) && !self.is_started(number)
    }

    /// The generation that restores read.
    pub fn current(&self) -> u32 {
        let mut numbers = self.numbers().into_iter();
        numbers.find(|it| !self.is_abandoned(*it)).unwrap_or(0)
    }

    /// The generations that can still start, the newest first.
    pub fn pending(&self) -> Vec<u32> {
        let numbers = self.numbers().into_iter();
        let newer = numbers.take_while(|number| !self.is_started(*number));
        newer.filter(|it| !self.has(*it, Mark::Expired)).collect()
    }

    /// The time after which only this generation has written restore points. A run of another one
    /// does not outlast the last rebuild or hand-over by more than [`LONGEST_RUN`].
    pub(super) fn sole_writer_since(&self, number: u32) -> Option<DateTime<Utc>> {
        let times = self
            .owners
            .iter()
            .map(|it| &it.since)
            .chain(self.marks.values());
        let changed = *times.max()?;
        (self.current() == number && self.is_started(number)).then_some(changed + LONGEST_RUN)
    }

    /// Whether a rebuild has replaced the volume of a generation, or is about to.
    pub fn supersedes(&self, number: u32) -> bool {
        let current = self.current();
        let begun = self.marks.get(&(current, Mark::Begun));
        let is_recent = begun.is_some_and(|begun| Utc::now() - *begun < START_WITHIN);
        current > number && (self.is_started(current) || is_recent)
    }

    pub async fn read(&self, archive: &Archive, number: u32) -> Result<Generation> {
        if number > 0 {
            let path = Mark::Begun.path(number);
            if let Some(found) = intact(archive.get(&path).await)?.and_then(|it| unseal(&it)) {
                return Ok(found);
            }
            // That must stop neither a backup nor a restore.
            eprintln!(
                "warning: {path} is missing or damaged, so late uploads from before that rebuild are not left out"
            );
        }
        let numbers = self.numbers().into_iter();
        Ok(Generation {
            number,
            abandoned: numbers.filter(|it| self.is_abandoned(*it)).collect(),
            ..Generation::default()
        })
    }

    /// The archive as the current generation sees it, whatever rebuild follows.
    pub async fn enter(&self, archive: &Archive) -> Result<Archive> {
        // A follower enters again at each check, and the file does not change.
        let pinned = archive.pinned.as_ref();
        if pinned.is_some_and(|it| it.number == self.current() && it.inherited.is_some()) {
            return Ok(archive.clone());
        }
        let current = self.read(archive, self.current()).await?;
        Ok(archive.in_generation(current))
    }
}

impl Archive {
    /// The generation that it is pinned to, or else the current one.
    pub(crate) async fn generation(&self) -> Result<Arc<Generation>> {
        if let Some(pinned) = &self.pinned {
            return Ok(pinned.clone());
        }
        let all = Generations::list(self).await?;
        Ok(all.read(self, all.current()).await?.into())
    }

    pub(crate) async fn pin(&self) -> Result<Self> {
        Ok(self.in_generation(self.generation().await?))
    }

    pub(crate) async fn is_current(&self) -> Result<bool> {
        Ok(self.generation().await?.number == Generations::list(self).await?.current())
    }

    /// Whether no other generation may need the files that these restore points replace.
    ///
    /// List them first. A rebuild is announced before it lists them, so either this sees the rebuild,
    /// or the rebuild inherits all of them.
    pub(crate) async fn may_delete(&self, points: &[String]) -> Result<bool> {
        let own = self.generation().await?.number;
        let mut all = Generations::list(self).await?;
        let later = all.owners.iter().filter(|it| {
            it.number > own && it.number == it.generation && !all.has(it.number, Mark::Expired)
        });
        let later: Vec<_> = later.map(|it| (it.number, it.since)).collect();
        if all.current() != own || !all.is_started(own) {
            return Ok(false);
        }
        for (number, since) in later {
            // By the clock of the store: that of this node may be wrong.
            match points.last() {
                Some(newest) if self.written(newest).await? - since > LONGEST_RUN => {
                    all.mark(self, number, Mark::Expired).await?;
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }
}
