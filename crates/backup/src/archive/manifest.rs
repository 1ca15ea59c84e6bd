//! The file of a restore point: the [`Point`], and notes on its run that earlier releases ignore.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use chrono::{DateTime, Duration, Utc};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::files::{Archive, DATA, intact, path, point_path};
use super::journal::Stamp;
use super::missed::Missed;
use super::runs::{self, Announcement};
use crate::format::point::{self, Point};
use crate::format::selection::Selection;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    /// The schedule that the restore point belongs to.
    pub backup: Option<String>,
    pub keep_last: Option<usize>,
    pub keep_days: Option<u32>,
    /// The time of the point is later if its name was taken.
    pub began: DateTime<Utc>,
    /// The address of the broker. `None`: a rebuild wrote the point.
    pub broker: Option<String>,
    pub choice: Selection,
    /// The topics that the broker had and `choice` leaves out. Earlier releases did not note them.
    pub unselected: Option<BTreeSet<String>>,
    /// The run failed, because a topic was missing or a partition unreadable.
    pub failed: bool,
    /// The last step of the journal before the run began. The clocks of two pods could not tell.
    pub journal: Stamp,
    /// Offsets that rebuilds skipped, by topic and partition.
    pub gaps: BTreeMap<String, BTreeMap<u32, Vec<Range<u64>>>>,
    /// Offsets that the broker deleted during the run, before it could read them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expired: Vec<Missed>,
    /// The time of the earlier state that a rebuild made the newest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebuilt_until: Option<DateTime<Utc>>,
    /// The time of the oldest record that an open transaction held back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_since: Option<DateTime<Utc>>,
}

impl Notes {
    /// The restore point has the records from before this time.
    pub fn until(&self) -> DateTime<Utc> {
        self.rebuilt_until.or(self.held_since).unwrap_or(self.began)
    }

    pub fn gaps_of(&self, (topic, number): (&str, u32)) -> &[Range<u64>] {
        self.gaps
            .get(topic)
            .and_then(|topic| topic.get(&number))
            .map_or(&[], Vec::as_slice)
    }

    /// Notes those of the gaps that a partition with these bounds has.
    pub fn add_gaps(
        &mut self,
        (topic, number): (&str, u32),
        gaps: &[Range<u64>],
        (start, end): (u64, u64),
    ) {
        for gap in gaps.iter().filter(|gap| start < gap.end && gap.end <= end) {
            let topic = self.gaps.entry(topic.to_owned()).or_default();
            topic.entry(number).or_default().push(gap.clone());
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Manifest {
    #[serde(flatten)]
    pub point: Point,
    pub notes: Notes,
    /// An earlier release wrote it, so the notes are assumed.
    #[serde(skip)]
    pub legacy: bool,
}

impl Manifest {
    pub fn new(notes: Notes) -> Self {
        let point = Point {
            time: notes.began,
            topics: BTreeMap::new(),
            groups: BTreeMap::new(),
        };
        Self {
            point,
            notes,
            legacy: false,
        }
    }

    pub async fn read(archive: &Archive, name: &str) -> Result<Self> {
        #[derive(Deserialize)]
        struct Added {
            notes: Option<Notes>,
        }
        let parse = |file: &[u8]| Point::read(file).zip(point::unseal::<Added>(file));
        let (point, Added { notes }) = archive.parse_point(name, parse).await?;
        let legacy = notes.is_none();
        let notes = notes.unwrap_or_else(|| Notes {
            began: point.time,
            journal: point.time.timestamp_micros(),
            ..Notes::default()
        });
        Ok(Self {
            point,
            notes,
            legacy,
        })
    }

    /// `None` if it is damaged or gone.
    pub async fn read_intact(archive: &Archive, name: &str) -> Result<Option<Self>> {
        intact(Self::read(archive, name).await)
    }

    /// The paths of its files of records.
    pub fn files(&self) -> impl Iterator<Item = String> {
        self.point
            .partitions()
            .flat_map(|(topic, number, partition)| {
                partition
                    .files
                    .iter()
                    .map(move |file| path((topic, number), partition.epoch, file))
            })
    }

    /// Writes it under the first free name from its time on.
    pub async fn write(&mut self, archive: &Archive) -> Result<()> {
        loop {
            if let Some(reserved) = Announcement::naming(archive, self.point.time).await? {
                let written = archive.create_point(&self.point.name(), self).await?;
                reserved.withdraw(archive).await;
                if written {
                    return Ok(());
                }
            } else if runs::random().is_multiple_of(2) {
                // Both runs may have given way, and must not meet again at each later name.
                continue;
            }
            self.point.time += Duration::seconds(1);
        }
    }

    /// Writes it, unless a concurrent prune deletes one of its files. Says whether it did.
    pub async fn commit(&mut self, archive: &Archive) -> Result<bool> {
        if !self.is_whole(archive).await? {
            return Ok(false);
        }
        self.write(archive).await?;
        let is_whole = self.is_whole(archive).await?;
        if !is_whole {
            archive.delete(&point_path(&self.point.name())).await?;
        }
        Ok(is_whole)
    }

    /// Whether it sorts among the restore points of concurrent runs as its place in the journal does.
    /// Otherwise the newest point may need records that were dropped from the journal for an older one.
    pub async fn is_in_order(&self, archive: &Archive, known_before: &[String]) -> Result<bool> {
        let own = self.point.name();
        for name in archive.points().await? {
            if name != own
                && !known_before.contains(&name)
                && let Some(other) = Self::read_intact(archive, &name).await?
                && other.notes.journal.cmp(&self.notes.journal) == own.cmp(&name)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether all its files exist, and none is about to be deleted.
    pub async fn is_whole(&self, archive: &Archive) -> Result<bool> {
        let mut missing: BTreeSet<_> = self.files().collect();
        // Before the listing: a prune withdraws its announcement when the files are gone.
        if !missing.is_disjoint(&runs::being_deleted(archive).await?) {
            return Ok(false);
        }
        let mut files = archive.list(DATA);
        while let Some((path, _)) = files.try_next().await? {
            missing.remove(&format!("{DATA}/{path}"));
        }
        Ok(missing.is_empty())
    }
}
