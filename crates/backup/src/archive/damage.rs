//! The marks of files that could not be read.
//!
//! A store may refuse to delete or overwrite a damaged file. So a mark `damage/PATH.found` keeps later
//! runs from choosing it, and a second mark says that its repair has ended.

use std::collections::BTreeMap;

use anyhow::Result;
use chrono::{DateTime, Utc};
use futures::TryStreamExt;

use super::files::{Archive, if_allowed, path};
use crate::format::point::File;

const DAMAGE: &str = "damage";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// The next run repairs the file, unless it has a further mark.
    Found,
    /// Another file has the same records, no restore point needs them, or the file is intact and its first mark could
    /// not be deleted.
    Replaced,
    /// It could not be repaired, and a finding reports that.
    Reported,
}

impl Mark {
    const ALL: [Self; 3] = [Self::Found, Self::Replaced, Self::Reported];

    fn extension(self) -> &'static str {
        match self {
            Self::Found => ".found",
            Self::Replaced => ".replaced",
            Self::Reported => ".reported",
        }
    }

    fn path(self, file: &str) -> String {
        format!("{DAMAGE}/{file}{}", self.extension())
    }
}

/// By the path of the damaged file, each with the time at which it was written.
#[derive(Default)]
pub(crate) struct Marks(BTreeMap<String, BTreeMap<Mark, DateTime<Utc>>>);

impl Marks {
    pub async fn list(archive: &Archive) -> Result<Self> {
        let (mut marks, mut files) = (Self::default(), archive.list(DAMAGE));
        while let Some((name, meta)) = files.try_next().await? {
            for mark in Mark::ALL {
                if let Some(path) = name.strip_suffix(mark.extension()) {
                    let of_file = marks.0.entry(path.to_owned()).or_default();
                    of_file.insert(mark, meta.last_modified);
                }
            }
        }
        Ok(marks)
    }

    /// The last mark of a file.
    pub fn get(&self, path: &str) -> Option<Mark> {
        self.0.get(path)?.keys().next_back().copied()
    }

    /// When a file was first found to fail.
    pub fn found_at(&self, path: &str) -> Option<DateTime<Utc>> {
        self.0.get(path)?.get(&Mark::Found).copied()
    }

    /// The last mark of a file of records.
    pub fn of_file(&self, of: (&str, u32), epoch: u32, file: &File) -> Option<Mark> {
        // Most archives have no mark, and very many files.
        if self.0.is_empty() {
            None
        } else {
            self.get(&path(of, epoch, file))
        }
    }

    pub fn paths(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub async fn add(&mut self, archive: &Archive, path: &str, mark: Mark) -> Result<()> {
        if self.get(path) < Some(mark) {
            archive.put(&mark.path(path), "\n".into()).await?;
            let of_file = self.0.entry(path.to_owned()).or_default();
            of_file.insert(mark, Utc::now());
        }
        Ok(())
    }

    /// Deletes the marks of a file that was pruned, or is intact. Returns false if one is locked.
    pub async fn delete(&self, archive: &Archive, path: &str) -> Result<bool> {
        let mut are_gone = true;
        for mark in self.0.get(path).into_iter().flat_map(BTreeMap::keys) {
            are_gone &= if_allowed(archive.delete(&mark.path(path)).await)?;
        }
        Ok(are_gone)
    }
}
