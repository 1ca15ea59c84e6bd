//! Protects the last restore point from before the broker lost records, until a person confirms the
//! loss.
//!
//! A marker file records each loss: the broker's offsets catch up and the restore points in between
//! expire, so a later run could not detect it again.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use rivven_fsm::cluster::canary;

use crate::archive::Archive;
use crate::broker::{Broker, Refused};
use crate::point::{Partition, Point};

const LOSSES: &str = "losses";
const LOST: &str = "lost";
const CONFIRMED: &str = "confirmed";

/// The marker files of an archive.
pub(crate) struct Markers(BTreeSet<String>);

impl Markers {
    pub(crate) async fn read(archive: &Archive) -> Result<Self> {
        let names = archive.list(LOSSES).map_ok(|(name, _)| name);
        Ok(Self(names.try_collect().await?))
    }

    fn has(&self, point: &str, marker: &str) -> bool {
        self.0.contains(&format!("{point}.{marker}"))
    }

    pub(crate) fn protects(&self, point: &str) -> bool {
        self.has(point, LOST) && !self.has(point, CONFIRMED)
    }

    /// Protects a restore point if the next of the `later` ones shows a loss, and says whether it did.
    /// Earlier releases wrote no markers.
    pub(crate) async fn detect(
        &self,
        archive: &Archive,
        point: &str,
        later: &[String],
    ) -> Result<bool> {
        if self.has(point, CONFIRMED) {
            return Ok(false);
        }
        let before = archive.read_intact_point(point).await?;
        let (Some(before), Some(after)) = (before, first_intact(archive, later).await?) else {
            return Ok(false);
        };
        // A later backup may have chosen other topics, so only one without any shows that all are gone.
        let Some(loss) = compare(&before, &after, |_| !after.topics.is_empty()) else {
            return Ok(false);
        };
        mark(archive, point, LOST, &loss).await?;
        Ok(true)
    }

    /// Deletes the markers of a restore point that was deleted.
    pub(crate) async fn delete(&self, archive: &Archive, point: &str) -> Result<()> {
        for marker in [LOST, CONFIRMED] {
            if self.has(point, marker) {
                archive.delete(&path(point, marker)).await?;
            }
        }
        Ok(())
    }
}

/// The restore points whose loss nobody has confirmed, the oldest first.
pub async fn protected(archive: &Archive) -> Result<Vec<String>> {
    let markers = Markers::read(archive).await?;
    let mut points = archive.points().await?;
    points.retain(|point| markers.protects(point));
    Ok(points)
}

/// Lets a protected restore point expire like any other.
pub async fn confirm(archive: &Archive, point: &str) -> Result<()> {
    ensure!(
        Markers::read(archive).await?.has(point, LOST),
        "restore point {point} is not protected: `rivven-backup list` shows those that are"
    );
    mark(archive, point, CONFIRMED, "a person confirmed the loss").await
}

/// Protects the newest restore point if the broker has lost its records. It runs before `new` is
/// written, so that a run that is killed in between cannot hide the loss.
pub(crate) async fn detect(broker: &mut Broker, archive: &Archive, new: &Point) -> Result<()> {
    let mut names = archive.points().await?;
    names.reverse();
    let Some(before) = first_intact(archive, &names).await? else {
        return Ok(());
    };
    let topics: BTreeSet<String> = broker.topics().await?.into_iter().collect();
    let loss = match compare(&before, new, |topic| topics.contains(topic)) {
        None => overwritten(broker, &before, new).await?,
        loss => loss,
    };
    match loss {
        Some(loss) => mark(archive, &before.name(), LOST, &loss).await,
        None => Ok(()),
    }
}

/// What was lost between two restore points. Fewer records or topics alone are no loss: records
/// expire, and people delete topics.
fn compare(before: &Point, after: &Point, exists: impl Fn(&str) -> bool) -> Option<String> {
    with_records(before).next()?;
    if !with_records(before).any(|(topic, ..)| exists(topic)) {
        return Some("none of the saved topics exists any more".to_owned());
    }
    with_records(before).find_map(|(topic, number, partition)| {
        let saved = partition.files.last()?.next;
        let now = after.topics.get(topic)?.partitions.get(number as usize);
        let end = now.map_or(0, |now| now.end);
        (end < saved)
            .then(|| format!("{topic}/{number} ends at offset {end}, and was saved up to {saved}"))
    })
}

/// Producers may have filled an empty broker beyond the saved offsets before the next backup runs.
async fn overwritten(broker: &mut Broker, before: &Point, after: &Point) -> Result<Option<String>> {
    for (topic, number, partition) in with_records(before) {
        let now = after
            .topics
            .get(topic)
            .and_then(|topic| topic.partitions.get(number as usize));
        let began_anew = now.is_some_and(|now| now.epoch != partition.epoch);
        let Some(last) = partition.files.last().filter(|_| began_anew) else {
            continue;
        };
        let offset = last.next - 1;
        let found = match broker.consume(topic, number, offset, 1).await {
            Err(error) if error.is::<Refused>() => continue,
            found => found?,
        };
        if found
            .iter()
            .any(|record| record.offset == offset && record.timestamp != last.timestamp)
        {
            return Ok(Some(format!(
                "{topic}/{number} has another record at offset {offset}"
            )));
        }
    }
    Ok(None)
}

fn with_records(point: &Point) -> impl Iterator<Item = (&str, u32, &Partition)> {
    point
        .partitions()
        .filter(|(topic, _, partition)| partition.records > 0 && !canary::is_reserved(topic))
}

async fn first_intact(archive: &Archive, names: &[String]) -> Result<Option<Point>> {
    for name in names {
        if let Some(point) = archive.read_intact_point(name).await? {
            return Ok(Some(point));
        }
    }
    Ok(None)
}

/// The text is for people who find the file.
async fn mark(archive: &Archive, point: &str, marker: &str, text: &str) -> Result<()> {
    archive
        .put(&path(point, marker), format!("{text}\n").into())
        .await
}

fn path(point: &str, marker: &str) -> String {
    format!("{LOSSES}/{point}.{marker}")
}
