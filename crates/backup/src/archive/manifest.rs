//! The file of a restore point: the [`Point`], and notes on its run, which a stored file may lack.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use chrono::{DateTime, Duration, Utc};
use futures::TryStreamExt;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};

use super::ahead::{ahead, detached};
use super::files::{Archive, DATA, Fingerprint, intact, path, point_path};
use super::journal::Stamp;
use super::missed::Missed;
use super::runs::{self, Announcement};
use crate::format::canary::Canaries;
use crate::format::point::{self, File, Point};
use crate::format::selection::Selection;

/// A reader fetches as many restore points ahead as fit into so many bytes.
const BYTES_AHEAD: u64 = 2 << 20;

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
    /// The topics that the broker had and `choice` leaves out. `None`: the writer did not note them.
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
    /// The topics that an earlier restore point calls compacted, each with the name of the newest such
    /// point. A broker forgets that setting when it restarts. `None`: the writer did not look for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compacted: Option<BTreeMap<String, String>>,
    /// Set if no schedule saves all topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedules: Option<Schedules>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    /// It is the second restore point of its run, which has repaired files of the first.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_repair: bool,
    /// The topics that were deleted, also if they exist again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted: BTreeMap<String, Deletion>,
    /// How old the volume was that had the saved topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canaries: Option<Canaries>,
}

/// What was saved of a topic when it was deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Deletion {
    /// The last time at which the archive has its records.
    pub until: DateTime<Utc>,
    /// The offset up to which each partition was saved. A new topic of that name continues the old offsets.
    pub ends: Vec<u64>,
}

/// Tells a reader which earlier restore points it needs for the topics of other schedules.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Schedules {
    /// The newest restore point of each schedule, with the name of that schedule.
    pub newest: BTreeMap<String, Option<String>>,
    /// The writer knew all restore points before this name. A slow run can still add a later one,
    pub known_before: String,
    /// so these are the later ones that it knew.
    pub known: BTreeSet<String>,
}

/// Where the next run continues to read the archive back.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rotation {
    /// When the last run chose its share.
    pub time: DateTime<Utc>,
    /// The bytes of older files in all shares of that day, in UTC.
    pub bytes: u64,
    /// The position among files of records and restore points, which are ordered by a hash of their paths.
    pub files: u32,
    pub journal: Stamp,
    /// The bytes that earlier days have set aside for an older file that exceeds the share of one day.
    #[serde(default)]
    pub set_aside: u64,
    #[serde(default)]
    pub newest: Sweep,
}

/// The same for the files of the newest restore point, which are read from the newest to the oldest.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// The timestamp of the last file that was read, and a hash of its path.
    pub last: Option<(i64, u32)>,
    /// Their bytes in all shares of that day.
    pub bytes: u64,
}

impl Notes {
    /// The restore point has the records from before this time.
    pub fn until(&self) -> DateTime<Utc> {
        self.rebuilt_until.or(self.held_since).unwrap_or(self.began)
    }

    pub fn was_compacted(&self, topic: &str) -> bool {
        self.compacted
            .as_ref()
            .is_some_and(|it| it.contains_key(topic))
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
    /// Its file has no notes, so they are assumed.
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

    /// Reads restore points that were listed, several at a time, and returns them in this order.
    pub async fn read_all(
        archive: &Archive,
        names: Vec<String>,
    ) -> BoxStream<'static, (String, Result<Self>)> {
        let (archive, versions) = (archive.clone(), archive.versions().await);
        let reads = names.into_iter().map(move |name| {
            let bytes = versions.get(&name).map_or(BYTES_AHEAD, |it| it.bytes);
            let (archive, wanted) = (archive.clone(), name.clone());
            let read = detached(async move { Self::read(&archive, &wanted).await });
            (bytes, async move { (name, read.await) })
        });
        ahead(BYTES_AHEAD, reads)
    }

    /// Its files of records, each with its partition and epoch.
    pub fn files(&self) -> impl Iterator<Item = ((&str, u32), u32, &File)> {
        self.point
            .partitions()
            .flat_map(|(topic, number, partition)| {
                let files = partition.files.iter();
                files.map(move |file| ((topic, number), partition.epoch, file))
            })
    }

    pub fn paths(&self) -> impl Iterator<Item = String> {
        self.files().map(|(of, epoch, file)| path(of, epoch, file))
    }

    pub fn fingerprints(&self) -> impl Iterator<Item = Fingerprint> {
        self.files()
            .map(|(of, epoch, file)| Fingerprint::of(of, epoch, file))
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
                && known_before.binary_search(&name).is_err()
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
        let mut missing: BTreeSet<_> = self.paths().collect();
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
