//! Protects the last restore point from before the broker lost records, until a person confirms the
//! loss.
//!
//! A marker file records each loss: the broker's offsets catch up and the restore points in between
//! expire, so a later run could not detect it again.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use chrono::{DateTime, SubsecRound, Utc};
use futures::TryStreamExt;
use rivven_contract::backup::Times;
use rivven_contract::canary;
use rivven_contract::checkpoint::is_checkpoint;

use super::replay::State;
use crate::archive::manifest::Manifest;
use crate::archive::owner::Identity;
use crate::archive::{Archive, if_allowed};
use crate::broker::Broker;
use crate::broker::live::{self, Live, is_compacted};
use crate::failure::{NotOwner, one_line};
use crate::format::point::{Partition, Point, RecordId, rfc3339};

const ALL_GONE: &str = "none of the saved topics exists any more";
const LOSSES: &str = "losses";
const LOST: &str = "lost";
const CONFIRMED: &str = "confirmed";
/// In the marker of a loss, these words precede its time. They are part of the format.
const UNTIL: &str = "a restore until ";
/// These words precede the time at which it was noticed, which ends the marker. A stored marker may lack both.
const NOTICED: &str = "; it was noticed at ";
/// How many losses go into a termination message, which takes 4 KiB.
pub(crate) const MOST_REPORTED: usize = 20;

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

    /// Whether a loss, confirmed or not, happened between two restore points.
    pub(crate) fn any_between(&self, from: &str, to: &str) -> bool {
        self.0
            .iter()
            .any(|marker| (from..to).contains(&marker.as_str()))
    }

    /// Protects a restore point if the next intact one shows a loss, and says whether it did. The run of a
    /// restore point without notes has written no marker.
    pub(crate) async fn detect(
        &self,
        archive: &Archive,
        point: &str,
        before: Option<&Manifest>,
        after: Option<&Manifest>,
    ) -> Result<bool> {
        if self.has(point, CONFIRMED) {
            return Ok(false);
        }
        let (Some(before), Some(after)) = (before, after) else {
            return Ok(false);
        };
        // Its run has looked for a loss itself. Of two concurrent runs, the later may have less.
        if !after.legacy {
            return Ok(false);
        }
        let after = &after.point;
        // A later backup may have chosen other topics, so only one without any shows that all are gone.
        let Some(loss) = compare(&before.point, after, |_| !after.topics.is_empty()) else {
            return Ok(false);
        };
        mark(archive, point, LOST, &loss).await?;
        Ok(true)
    }

    /// Deletes the markers of a restore point that was deleted.
    pub(crate) async fn delete(&self, archive: &Archive, point: &str) -> Result<()> {
        for marker in [LOST, CONFIRMED] {
            if self.has(point, marker) {
                // A confirmation is younger than its restore point, and may still be locked.
                if !if_allowed(archive.delete(&path(point, marker)).await)? {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// The restore points whose loss nobody has confirmed, the oldest first.
pub async fn protected(archive: &Archive) -> Result<Vec<String>> {
    let markers = Markers::read(archive).await?;
    if markers.0.is_empty() {
        return Ok(Vec::new());
    }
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

/// Confirms those of the restore points that are still protected.
pub(crate) async fn confirm_all(archive: &Archive, points: &[String]) -> Result<()> {
    if points.is_empty() {
        return Ok(());
    }
    for point in protected(archive).await? {
        if points.contains(&point) {
            confirm(archive, &point).await?;
        }
    }
    Ok(())
}

/// Describes the losses that nobody has confirmed, the newest first, and how to accept them.
pub(crate) async fn unconfirmed(archive: &Archive) -> Result<Option<String>> {
    let points = protected(archive).await?;
    let losses = describe(archive, &points).await?;
    Ok(losses.map(|losses| {
        format!(
            "{losses}. To accept the loss, annotate the RivvenBackup rivven.io/confirm-loss={} (without the operator: `rivven-backup confirm-loss`)",
            points.join(",")
        )
    }))
}

/// Describes the losses of these protected restore points, the newest first.
pub(crate) async fn describe(archive: &Archive, protected: &[String]) -> Result<Option<String>> {
    let mut causes = Vec::new();
    for point in protected.iter().rev().take(MOST_REPORTED) {
        causes.push(format!(
            "after restore point {point}: {}",
            cause(archive, point).await?
        ));
    }
    let losses = causes.join(". It also lost records ");
    Ok((!causes.is_empty()).then(|| format!("the broker lost records {losses}")))
}

/// The times of the newest of these protected restore points.
pub(crate) async fn times(archive: &Archive, protected: &[String]) -> Result<Times> {
    let mut times = Times::default();
    for point in protected.iter().rev().take(MOST_REPORTED) {
        let (cause, noticed) = read_marker(archive, point).await?;
        let of_point = |time| (point.clone(), time);
        times.loss_times.extend(time_in(&cause).map(of_point));
        times.noticed_times.extend(noticed.map(of_point));
    }
    Ok(times)
}

/// Completes the refusal by another owner with the times that the operator needs to rank this archive among the copies.
pub(crate) async fn describe_archive(archive: &Archive, refusal: &mut NotOwner) -> Result<()> {
    refusal.times = Some(times(archive, &protected(archive).await?).await?);
    // Damage must not hide the refusal.
    let until = State::newest(archive).await.ok().and_then(|it| it.until);
    refusal.owner.until = until.map(|it| it.trunc_subsecs(3));
    Ok(())
}

/// The time up to which a restore has all that was saved before a loss. A loss from before the journal has none.
pub(crate) async fn until(archive: &Archive, point: &str) -> Result<Option<DateTime<Utc>>> {
    Ok(time_in(&cause(archive, point).await?))
}

fn time_in(cause: &str) -> Option<DateTime<Utc>> {
    cause.rsplit_once(UNTIL)?.1.split(' ').next()?.parse().ok()
}

/// Why a restore point is protected.
pub(crate) async fn cause(archive: &Archive, point: &str) -> Result<String> {
    Ok(read_marker(archive, point).await?.0)
}

/// The cause of a loss, and when it was noticed.
async fn read_marker(archive: &Archive, point: &str) -> Result<(String, Option<DateTime<Utc>>)> {
    let content = archive.get(&path(point, LOST)).await?;
    let text = String::from_utf8_lossy(&content);
    let (cause, noticed) = text.rsplit_once(NOTICED).unwrap_or((&text, ""));
    Ok((one_line(&[cause.to_owned()]), noticed.trim().parse().ok()))
}

/// A partition whose saved records the broker does not have.
pub(crate) struct Loss {
    pub topic: String,
    pub partition: u32,
    pub last: RecordId,
    what: String,
    /// The broker is not just empty there.
    has_other_records: bool,
}

/// `saved` must be loaded before `live` is read: what a concurrent run saves later would look lost.
pub(crate) async fn find(
    archive: &Archive,
    broker: &mut Broker,
    saved: &State,
    live: &Live,
) -> Result<Vec<Loss>> {
    let with_records: Vec<_> = saved
        .partitions()
        .filter(|(of, history)| history.has_records() && !canary::is_reserved(of.0))
        .map(|(of, _)| of.0)
        // A checkpoint that is left must not hide that all other topics are gone.
        .filter(|topic| !is_checkpoint(topic))
        .collect();
    let all_gone =
        !with_records.is_empty() && !with_records.iter().any(|topic| live.names.contains(*topic));
    let is_missing = |topic: &str| !live.names.contains(topic);
    let newer_than_volume = saved.ahead_of(broker, live, is_missing).await?;
    let (generation, mut losses) = (archive.generation().await?, Vec::new());
    for (of, history) in saved.partitions().collect::<Vec<_>>() {
        let (bounds, now) = (live.bounds(of).unwrap_or_default(), live.topics.get(of.0));
        // A partition whose records have all expired can begin again at 0, too.
        let expired = history.next().checked_sub(1).map(|offset| RecordId {
            offset,
            timestamp: 0,
        });
        let Some(last) = history
            .last
            .or(expired.filter(|last| bounds.1 <= last.offset))
        else {
            continue;
        };
        let what = match now {
            Some(now) => {
                // The broker forgets the settings of topics when it restarts.
                let compacted =
                    is_compacted(&now.config) || is_compacted(&saved.topics[of.0].config);
                let may_be_gone = compacted || generation.passed.contains(of, last.offset);
                live::difference(broker, of, bounds, last, may_be_gone).await?
            }
            None if all_gone => Some(ALL_GONE.to_owned()),
            None => (history.has_records() && newer_than_volume.contains(of.0)).then(|| {
                format!(
                    "the volume has gone back in time, and lacks the topic {}",
                    of.0
                )
            }),
        };
        let has_other_records = match now {
            Some(_) => bounds.1 > 0,
            None => live
                .topics
                .values()
                .flat_map(|topic| &topic.bounds)
                .any(|(_, end)| *end > 0),
        };
        losses.extend(what.map(|what| Loss {
            topic: of.0.to_owned(),
            partition: of.1,
            last,
            what,
            has_other_records,
        }));
    }
    Ok(losses)
}

/// Fails if the losses rather show that the broker is another cluster's.
pub(crate) async fn check_cluster(
    archive: &Archive,
    identity: &Identity,
    broker: &Broker,
    saved: &State,
    losses: &[Loss],
) -> Result<()> {
    if losses.is_empty() {
        return Ok(());
    }
    let address = saved
        .bases
        .first()
        .and_then(|base| base.notes.broker.as_deref());
    let is_in_use = losses.iter().any(|loss| loss.has_other_records);
    identity
        .check_anonymous(
            archive,
            address.filter(|address| is_in_use && *address != broker.address()),
        )
        .await
}

/// Protects the restore points with the lost records. It runs before anything newer is written, so that
/// a run that is killed in between cannot hide the loss.
pub(crate) async fn protect(archive: &Archive, saved: &State, losses: &[Loss]) -> Result<()> {
    let causes = losses.iter().map(|loss| (&*loss.topic, &*loss.what));
    protect_topics(archive, saved, causes).await
}

/// The same for topics, each with the cause of its loss.
pub(crate) async fn protect_topics(
    archive: &Archive,
    saved: &State,
    causes: impl Iterator<Item = (&str, &str)>,
) -> Result<()> {
    let until = rfc3339(saved.last_time().unwrap_or_default());
    let mut done = BTreeSet::new();
    for (topic, what) in causes {
        let base = saved.base_of(topic).or(saved.bases.first());
        let Some(base) = base.filter(|base| done.insert(base.time)) else {
            continue;
        };
        let (markers, mut point) = (Markers::read(archive).await?, base.name());
        let last = saved.partitions().filter(|(of, _)| of.0 == topic);
        let last = last
            .filter_map(|(_, history)| Some(history.last?.timestamp))
            .max();
        let is_after_marked_loss = markers.protects(&point)
            && self::until(archive, &point)
                .await?
                .is_some_and(|it| Some(it.timestamp_millis()) < last);
        if markers.has(&point, CONFIRMED) || is_after_marked_loss {
            // A run that was killed after it had marked the loss leaves it to be found again.
            let known = cause(archive, &point).await.unwrap_or_default();
            if known.contains(&format!("until {until}"))
                && known.split(' ').next() == what.split(' ').next()
            {
                continue;
            }
            // That was for an earlier loss. This one gets a copy of the restore point.
            let mut copy = Manifest::read(archive, &point).await?;
            copy.write(archive).await?;
            point = copy.point.name();
        }
        if !markers.has(&point, LOST) {
            let now = rfc3339(Utc::now());
            let text = format!("{what}; {UNTIL}{until} has all that was saved{NOTICED}{now}");
            mark(archive, &point, LOST, &text).await?;
        }
    }
    Ok(())
}

/// What was lost between two restore points. Fewer records or topics alone are no loss: records
/// expire, and people delete topics.
fn compare(before: &Point, after: &Point, exists: impl Fn(&str) -> bool) -> Option<String> {
    with_records(before).next()?;
    if !with_records(before).any(|(topic, ..)| exists(topic)) {
        return Some(ALL_GONE.to_owned());
    }
    with_records(before).find_map(|(topic, number, partition)| {
        let saved = partition.files.last()?.next;
        let now = after.topics.get(topic)?.partitions.get(number as usize);
        let end = now.map_or(0, |now| now.end);
        (end < saved)
            .then(|| format!("{topic}/{number} ends at offset {end}, and was saved up to {saved}"))
    })
}

fn with_records(point: &Point) -> impl Iterator<Item = (&str, u32, &Partition)> {
    point
        .partitions()
        .filter(|(topic, _, partition)| partition.records > 0 && !canary::is_reserved(topic))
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
