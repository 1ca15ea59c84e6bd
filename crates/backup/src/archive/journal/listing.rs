//! Lists the journal, or a period of it.
//!
//! A follower writes thousands of files a day. A locked bucket keeps them, and a versioned one keeps a
//! delete marker for each, which a listing must pass too. So backups list only the periods that they need.

use std::cmp::Reverse;
use std::future::ready;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::Result;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};

use super::files::{Change, Entry, JOURNAL, Stamp, UNNAMED, steps};
use crate::archive::files::{Archive, intact};
use crate::archive::generations::{Generations, split_generation};
use crate::format::generation::Generation;

/// Selects files by their first step, with which their names begin.
pub(crate) type Span = RangeInclusive<Stamp>;

pub(crate) const ALL: Span = 0..=Stamp::MAX;
pub(crate) const DAY: Stamp = 86_400_000_000;
/// The stamps from 2001 to 2286 have 16 digits, so their names sort as they do.
const SORTED: Span = 10_i64.pow(15)..=10_i64.pow(16) - 1;
/// A span that would take more requests is listed up to the end of the journal.
const MOST_PREFIXES: Stamp = 128;

pub(crate) fn after(stamp: Stamp) -> Span {
    stamp.saturating_add(1)..=Stamp::MAX
}

/// The folders of the journal: one for each backup and generation.
pub(crate) struct Folders<'a> {
    archive: &'a Archive,
    generation: Arc<Generation>,
    names: Vec<String>,
}

impl<'a> Folders<'a> {
    pub async fn all(archive: &'a Archive) -> Result<Self> {
        Ok(Self {
            archive,
            generation: archive.generation().await?,
            names: archive.folders(&archive.path(JOURNAL)).await?,
        })
    }

    pub async fn of(archive: &'a Archive, backup: Option<&str>) -> Result<Self> {
        let mut folders = Self::all(archive).await?;
        folders.names.retain(|name| backup_of(name) == backup);
        Ok(folders)
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The files of the generation, in no particular order. `span` gets the name of each backup.
    pub fn stream(&self, span: impl Fn(Option<&str>) -> Span) -> BoxStream<'static, Result<Entry>> {
        let listings = self
            .names
            .iter()
            .map(|name| entries(self.archive, name, span(backup_of(name))));
        let generation = self.generation.clone();
        stream::iter(listings.collect::<Vec<_>>())
            .flatten()
            .try_filter(move |entry| ready(entry.counts_in(&generation)))
            .boxed()
    }

    /// Those of them that are `wanted`, the oldest first.
    pub async fn list(
        &self,
        span: impl Fn(Option<&str>) -> Span,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Vec<Entry>> {
        let (mut listed, mut entries) = (self.stream(span), Vec::new());
        while let Some(entry) = listed.try_next().await? {
            entries.extend(Some(entry).filter(&wanted));
        }
        entries.sort_unstable_by_key(|entry| (entry.first, Reverse(entry.last), entry.hash));
        Ok(entries)
    }
}

fn backup_of(folder: &str) -> Option<&str> {
    Some(split_generation(folder).0).filter(|backup| *backup != UNNAMED)
}

fn entries(archive: &Archive, folder: &str, span: Span) -> BoxStream<'static, Result<Entry>> {
    if span.is_empty() {
        return stream::empty().boxed();
    }
    let (path, folder) = (format!("{JOURNAL}/{folder}"), folder.to_owned());
    let files = match prefixes(&span).and_then(|it| archive.list_prefixes(&path, it)) {
        Some(files) => files,
        None if SORTED.contains(span.start()) => {
            archive.list_after(&path, &span.start().to_string())
        }
        None => archive.list(&path),
    };
    let entries = files.try_filter_map(move |(name, meta)| {
        let entry = Entry::parse(&format!("{folder}/{name}"), meta.size);
        ready(Ok(entry.filter(|entry| span.contains(&entry.first))))
    });
    entries.boxed()
}

/// The first digits of the stamps in a span. Only a prefix tells a store where a listing ends.
fn prefixes(span: &Span) -> Option<Vec<String>> {
    let (first, last) = (*span.start(), *span.end());
    if !SORTED.contains(&first) || !SORTED.contains(&last) {
        return None;
    }
    // A prefix stands for almost three hours, or for 28 hours.
    let width = 10_i64.pow(if last - first < DAY / 2 { 10 } else { 11 });
    let (first, last) = (first / width, last / width);
    (last - first < MOST_PREFIXES).then(|| (first..=last).map(|it| it.to_string()).collect())
}

/// The files of the generation in a span, the oldest first.
pub(crate) async fn list(archive: &Archive, span: Span) -> Result<Vec<Entry>> {
    Folders::all(archive)
        .await?
        .list(|_| span.clone(), |_| true)
        .await
}

/// The files that are no part of the generation, the oldest first.
pub(in crate::archive) async fn left_out(archive: &Archive) -> Result<Vec<Entry>> {
    let Folders {
        generation,
        mut names,
        ..
    } = Folders::all(archive).await?;
    names.retain(|folder| !generation.accepts(split_generation(folder).1));
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let (all, mut late) = (Generations::list(archive).await?, Vec::new());
    for folder in names {
        let writer = split_generation(&folder).1;
        let successor = all.numbers().into_iter().rfind(|number| *number > writer);
        let inherited = match successor {
            Some(number) if number == generation.number => generation.last_inherited_step(),
            Some(number) => all.read(archive, number).await?.last_inherited_step(),
            None => None,
        };
        // The upload of one follower may have been stalled while another one went on.
        let span = inherited.map_or(ALL, |last| after(last.saturating_sub(DAY)));
        let mut listed = entries(archive, &folder, span);
        while let Some(entry) = listed.try_next().await? {
            late.extend(Some(entry).filter(|entry| !entry.counts_in(&generation)));
        }
    }
    late.sort_unstable_by_key(|entry| entry.first);
    Ok(late)
}

/// Passes on each change in the intact files after a step, with its topic.
pub(crate) async fn changes_after(
    archive: &Archive,
    stamp: Stamp,
    mut take: impl FnMut(&str, &Change),
) -> Result<()> {
    // A merged file of another schedule can begin long before that step.
    let entries = Folders::all(archive)
        .await?
        .list(|_| ALL, |entry| entry.last > stamp)
        .await?;
    let mut headers = steps(archive, &entries);
    while let Some(steps) = headers.next().await {
        for step in intact(steps)?
            .iter()
            .flatten()
            .filter(|step| step.stamp > stamp)
        {
            for (topic, changes) in &step.topics {
                for change in changes {
                    take(topic, change);
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_prefix_has_each_stamp_of_a_span() {
        let first = 1_799_999_999_999_999;
        for length in [0, 1, DAY / 3, DAY, 90 * DAY] {
            let prefixes = prefixes(&(first..=first + length)).unwrap();
            for stamp in [first, first + length / 2, first + length] {
                let matching = prefixes
                    .iter()
                    .filter(|it| stamp.to_string().starts_with(*it));
                assert_eq!(matching.count(), 1, "{stamp}");
            }
        }
        assert_eq!(
            [prefixes(&(0..=first)), prefixes(&after(first))],
            [None, None]
        );
    }
}
