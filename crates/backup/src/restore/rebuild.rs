//! Writes a new volume for a cluster that has lost its own, and lets it continue the same archive.
//!
//! Consumers may have read records that were not saved yet. If new records got the same offsets, these
//! consumers would skip them. So each partition goes on after a gap.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, Duration, Utc};
use futures::{StreamExt, TryStreamExt};
use rivven_contract::backup::{Lost, RestoredVolume};
use rivven_contract::canary;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::damage::Attempt;
use super::volume::Volume;
use super::{fence, missed, unconfirmed};
use crate::archive::damage::{Mark, Marks};
use crate::archive::generations::Generations;
use crate::archive::journal::{self, Change};
use crate::archive::manifest::{Manifest, Notes};
use crate::archive::missed::{Missed, Summary};
use crate::archive::owner::Identity;
use crate::archive::upload::{Draft, Encoding, FILE, Uploads};
use crate::archive::{Archive, BYTES_AHEAD, Stored, ahead, intact};
use crate::failure::short_list_of_any;
use crate::format::Record;
use crate::format::generation::{BRIDGE_KEY, Gap, Passed};
use crate::format::point::{Partition, Point, rfc3339};
use crate::format::selection::Selection;
use crate::format::topics::{Choice, Chosen, choose};
use crate::state::changes::Changes;
use crate::state::loss;
use crate::state::{History, Moment, PARTITION_AHEAD, Restorable, State};

/// Far more records than a broker, which syncs each one, adds to a partition in a second.
const OFFSETS_PER_SECOND: u64 = 50_000;
/// Added to the time without a backup, because the clocks of two nodes differ.
const MARGIN: Duration = Duration::minutes(2);
const LARGEST_GAP: u64 = 1_000_000_000;
/// A consumer crosses a gap only within one segment, which spans at most 2³² offsets and needs room for
/// new records. A longer way needs a visible record in between.
const LONGEST_JUMP: u64 = 4_000_000_000;
/// The termination message of a container takes 4 KiB.
const LISTED_BYTES: usize = 2800;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rebuilt {
    pub point: String,
    pub records: u64,
    pub until: String,
    pub lost: Vec<Lost>,
    /// The topics that the lost volume had and the new one does not.
    #[serde(default)]
    pub left_out: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<Summary>,
}

impl Rebuilt {
    /// With as many partitions as fit into a termination message.
    pub fn brief(&self) -> RestoredVolume {
        let mut bytes = self
            .missed
            .as_ref()
            .map_or(0, |it| it.offsets.len() + it.damaged.len());
        let listed = self.lost.iter().take_while(|lost| {
            bytes += json!(lost).to_string().len() + 1;
            bytes <= LISTED_BYTES
        });
        let listed: Vec<_> = listed.cloned().collect();
        RestoredVolume {
            point: self.point.clone(),
            records: self.records,
            until: self.until.parse().ok(),
            more: Some(self.lost.len() - listed.len()),
            lost: Some(listed),
            missed: self.missed.clone(),
            left_out: short_list_of_any(&self.left_out),
        }
    }
}

pub(crate) async fn rebuild(
    archive: &Archive,
    identity: &Identity,
    moment: Moment<'_>,
    choice: &Choice,
    (folder, version): (&Path, &str),
    attempt: Attempt<'_>,
) -> Result<Rebuilt> {
    archive.some_points().await?;
    let generations = identity.claim(archive).await?;
    let volume = Volume::open(folder, version)?;
    let request = json!({ "rebuild": moment, "choice": choice });
    if let Some(rebuilt) = volume.resume(&request)? {
        return Ok(rebuilt);
    }
    volume.ensure_empty()?;
    if moment == Moment::Newest {
        unconfirmed::refuse_loss(archive, choice).await?;
    }
    let choice = &Selection::with_checkpoints(choice);
    let mut generation = fence::next_generation(archive, &generations).await?;
    let archive = &archive.in_generation(generation.clone());
    let mut source = Restorable::load(archive, moment).await?;
    // An earlier state is copied to a new restore point with all its topics.
    let is_read = |topic: &str| choice.has(topic) || moment != Moment::Newest;
    attempt.pass_damage(archive, &mut source, is_read).await?;
    let (point, until) = (source.name.clone(), source.state.complete_until(choice));
    let lacks = missed::of_restore(archive, &source, |topic| choice.has(topic)).await?;
    let backup = identity
        .backup_name
        .clone()
        .or_else(|| source.state.bases.first()?.notes.backup.clone());
    let mut lost = lost_offsets(archive, &generations, &source, moment).await?;
    // A rebuild that cannot succeed must not supersede a backup.
    select(source.outline(), choice)?;
    for lost in lost.iter().filter(|lost| choice.has(&lost.topic)) {
        let history = source.state.partition((&lost.topic, lost.partition));
        let gap = Gap {
            last: history.and_then(|it| it.last),
            from: lost.from,
            to: lost.to,
        };
        let gaps = generation.gaps.entry(lost.topic.clone()).or_default();
        gaps.insert(lost.partition, gap);
    }
    generation.passed = passed(&source, &lacks.unsaved);
    Generations::begin(archive, &generation).await?;
    // The backups of the new broker must not build on these files.
    for path in &source.passed.paths {
        Marks::default().add(archive, path, Mark::Found).await?;
    }
    if moment != Moment::Newest {
        make_newest(archive, &source, backup.clone()).await?;
        source = Restorable::load(archive, Moment::Newest).await?;
    }

    // The archive first: if the new volume is lost too, the next gap must begin after this one.
    let mut changes = Changes::default();
    for lost in &lost {
        let history = source.state.partition((&lost.topic, lost.partition));
        skip(&mut changes, history.context(CHANGED)?, lost)?;
    }
    changes.seal(&source.state);
    source
        .add(
            changes.write(archive, backup.as_deref()).await?,
            &changes.step,
        )
        .await?;

    let chosen = select(source.outline(), choice)?;
    lost.retain(|lost| choice.has(&lost.topic));
    let rebuilt = Rebuilt {
        point,
        records: chosen.records(),
        until: rfc3339(until),
        lost,
        missed: lacks.summary,
        left_out: left_out(&source.state, &chosen),
    };
    volume.write(&source, &chosen, &request, &rebuilt).await?;
    Ok(rebuilt)
}

const CHANGED: &str = "another run changed the archive during the rebuild: run it again";

/// The holes of the new volume. Its backups would otherwise report them again, as a loss of the broker.
fn passed(source: &Restorable, unsaved: &[Missed]) -> Passed {
    let is_counted = |missed: &&Missed| {
        let history = source.state.partition(missed.of());
        history.is_some_and(|it| it.start < missed.offsets.end)
            && !source.state.is_compacted(&missed.topic)
    };
    // After a loss, the offsets of an unconfirmed gap can have new records. The next backup looks for the
    // last record to detect a loss, so that one must never count as a hole.
    let has_last_record = |missed: &Missed| {
        let last = source.state.partition(missed.of()).and_then(|it| it.last);
        last.is_some_and(|last| missed.offsets.contains(&last.offset))
    };
    let unsaved = unsaved.iter().filter(is_counted);
    let unsaved = unsaved.filter(|missed| !has_last_record(missed));
    let missed = source.passed.missed.iter().chain(unsaved).cloned();
    Passed {
        paths: source.passed.paths.clone(),
        offsets: missed
            .map(|it| (it.topic, it.partition, it.offsets))
            .collect(),
    }
}

/// The offsets to skip in each partition.
async fn lost_offsets(
    archive: &Archive,
    generations: &Generations,
    source: &Restorable,
    moment: Moment<'_>,
) -> Result<Vec<Lost>> {
    let mut highest = match moment {
        Moment::Newest => HashMap::new(),
        _ => highest_offsets(archive, source).await?,
    };
    // A broker may have run on the volume of a rebuild that seemed abandoned.
    for number in generations.pending() {
        for (topic, gaps) in generations.read(archive, number).await?.gaps {
            for (partition, gap) in gaps {
                let end = highest.entry((topic.clone(), partition)).or_default();
                *end = gap.to.max(*end);
            }
        }
    }
    let mut lost = Vec::new();
    for ((topic, partition), history) in source.state.partitions() {
        let known_until = source.state.until_of(topic).max(source.state.rebuilt);
        let gap = gap_since(known_until.unwrap_or_default());
        let open_gap = history.gaps.last().filter(|gap| gap.end == history.end);
        let highest = highest
            .get(&(topic.to_owned(), partition))
            .map_or(history.end, |end| history.end.max(*end));
        let (from, to) = (
            open_gap.map_or(history.end, |gap| gap.start),
            highest.saturating_add(gap),
        );
        lost.push(Lost {
            topic: topic.to_owned(),
            partition,
            from,
            to,
        });
    }
    Ok(lost)
}

fn select(mut outline: Point, choice: &Selection) -> Result<Chosen> {
    // A cluster without topics needs a volume too.
    if outline.topics.is_empty() {
        return Ok(Chosen::default());
    }
    // It fails for a name that matches no topic.
    choose(outline.clone(), &choice.chosen, &[])?;
    outline.topics.retain(|name, _| choice.has(name));
    for topics in outline.groups.values_mut() {
        topics.retain(|name, _| choice.has(name));
    }
    choose(outline, &Choice::default(), &[])
}

fn left_out(state: &State, chosen: &Chosen) -> Vec<String> {
    let names = known_topics(state).filter(|name| !chosen.topics.contains_key(*name));
    let names: BTreeSet<_> = names.cloned().collect();
    let is_partial = !state
        .bases
        .iter()
        .any(|base| base.notes.choice.is_everything());
    let unknown = (is_partial && state.unselected.is_none())
        .then(|| "any topic that the backup did not select".to_owned());
    names.into_iter().chain(unknown).collect()
}

/// The topics that the broker had, saved or not.
fn known_topics(state: &State) -> impl Iterator<Item = &String> {
    let names = state.topics.keys().chain(state.unsaved_topics());
    names.filter(|name| !canary::is_reserved(name))
}

/// More offsets than a partition can have given out since a time.
fn gap_since(time: DateTime<Utc>) -> u64 {
    let seconds = ((Utc::now() - time).abs() + MARGIN)
        .num_seconds()
        .unsigned_abs();
    seconds.saturating_mul(OFFSETS_PER_SECOND).min(LARGEST_GAP)
}

fn skip(changes: &mut Changes, history: &History, offsets: &Lost) -> Result<()> {
    let Lost {
        ref topic,
        partition,
        to,
        ..
    } = *offsets;
    let (mut last, mut next) = (history.last, history.next().max(history.start));
    while to.saturating_sub(next) > LONGEST_JUMP {
        let offset = (next + LONGEST_JUMP).max(history.end);
        let bridge = Record {
            offset,
            timestamp: Utc::now().timestamp_millis(),
            key: Some(BRIDGE_KEY.into()),
            ..Record::default()
        };
        let chunk = changes.body.add(partition, (last, offset), vec![bridge])?;
        (last, next) = (Some(chunk.last), chunk.last.next());
        changes.step.add(
            topic,
            Change::Gap {
                partition,
                to: offset,
            },
        );
        changes.step.add(topic, Change::Records(chunk));
    }
    changes.step.add(topic, Change::Gap { partition, to });
    Ok(())
}

/// The highest end that each partition has had since a state, in any epoch.
async fn highest_offsets(
    archive: &Archive,
    since: &Restorable,
) -> Result<HashMap<(String, u32), u64>> {
    let mut highest = HashMap::new();
    let mut note = |topic: &str, partition: u32, end: u64| {
        let known = highest.entry((topic.to_owned(), partition)).or_insert(end);
        *known = end.max(*known);
    };
    let mut names = archive.points().await?;
    names.retain(|name| *name >= since.name);
    let mut manifests = Manifest::read_all(archive, names).await;
    while let Some((_, read)) = manifests.next().await {
        if let Some(Manifest { point, .. }) = intact(read)? {
            point
                .partitions()
                .for_each(|(topic, number, partition)| note(topic, number, partition.end));
        }
    }
    let in_points = since
        .state
        .bases
        .last()
        .map_or(0, |base| base.notes.journal);
    journal::changes_after(archive, in_points, |topic, change| match change {
        Change::Records(chunk) => note(topic, chunk.partition, chunk.last.next()),
        Change::Gap { partition, to } => note(topic, *partition, *to),
        _ => {}
    })
    .await?;
    Ok(highest)
}

/// Protects the newest state like one that the broker has lost, if it has records that the earlier
/// one lacks. Otherwise a second rebuild would take the earlier state for all that was saved.
async fn protect_replaced(archive: &Archive, newest: &State, earlier: &State) -> Result<()> {
    let time = earlier.wanted.or(earlier.until).unwrap_or_default();
    let replaced = newest.partitions().filter(|(of, history)| {
        let Some(last) = history.last.filter(|_| history.has_records()) else {
            return false;
        };
        // By its time too, because another epoch may have the same offset.
        !earlier.partition(*of).is_some_and(|kept| {
            last.offset < kept.end
                && (kept.last == Some(last) || last.timestamp <= time.timestamp_millis())
        })
    });
    let what = format!("a rebuild went back to {}", rfc3339(time));
    let causes = replaced.map(|((topic, _), _)| (topic, what.as_str()));
    loss::protect_topics(archive, newest, causes).await
}

/// Writes an earlier state as the newest restore point, so that backups continue from it.
async fn make_newest(archive: &Archive, source: &Restorable, backup: Option<String>) -> Result<()> {
    let newest = State::newest(archive).await?;
    protect_replaced(archive, &newest, &source.state).await?;
    // The lost volume also had the topics that were created after the earlier state.
    let unselected = known_topics(&newest).filter(|name| !source.state.topics.contains_key(*name));
    let mut manifest = newest.successor(Notes {
        backup,
        unselected: Some(unselected.cloned().collect()),
        began: Utc::now(),
        rebuilt_until: Some(source.state.complete_until(&Selection::default())),
        ..Notes::default()
    });
    let mut partitions = files_for(archive, source).await?.into_iter();
    let mut outline = source.outline();
    for topic in outline.topics.values_mut() {
        topic.partitions = partitions.by_ref().take(topic.partitions.len()).collect();
    }
    for (of, history) in source.state.partitions() {
        manifest
            .notes
            .add_gaps(of, &history.gaps, (history.start, history.end));
    }
    (manifest.point.topics, manifest.point.groups) = (outline.topics, outline.groups);
    ensure!(manifest.commit(archive).await?, CHANGED);
    let newest = archive.find(None).await?;
    ensure!(
        newest == manifest.point.name(),
        "restore point {newest} is newer than this rebuild: stop other backups, check the clocks, and run it again"
    );
    Ok(())
}

/// Copies each partition into a new epoch, unless the newest one holds exactly its records.
async fn files_for(archive: &Archive, source: &Restorable) -> Result<Vec<Partition>> {
    let marks = Marks::list(archive).await?;
    // Of each partition: the newest epoch with its end, and how many of the state's files are usable.
    let mut stored = HashMap::<_, ((u32, u64), usize)>::new();
    archive
        .for_each_file(|of, epoch, Stored { file, .. }| {
            let (newest, usable) = stored.entry((of.0.to_owned(), of.1)).or_default();
            *newest = (epoch, file.next).max(*newest);
            let base = source.state.partition(of).map(|history| &history.base);
            let is_named = base.is_some_and(|it| it.epoch == epoch && it.files.contains(&file));
            *usable += usize::from(is_named && marks.of_file(of, epoch, &file).is_none());
        })
        .await?;
    let mut jobs = Vec::new();
    for (of, history) in source.state.partitions() {
        let (base, stored) = (&history.base, stored.remove(&(of.0.to_owned(), of.1)));
        let is_newest = stored.is_some_and(|((epoch, end), usable)| {
            epoch == base.epoch && end <= base.end && usable == base.files.len()
        });
        let has_hole = source.passed.missed.iter().any(|missed| missed.of() == of);
        let job = async move {
            if is_newest && !has_hole && base.records == history.records() {
                return Ok(Partition {
                    end: history.end,
                    error: None,
                    ..base.clone()
                });
            }
            let epoch = stored.map_or(0, |((epoch, _), _)| epoch + 1);
            copy(archive, source, of, history, epoch).await
        };
        // A copy holds a file that it reads, one that it fills, and one that it uploads.
        jobs.push((PARTITION_AHEAD + 3 * history.bytes().min(FILE as u64), job));
    }
    ahead(2 * BYTES_AHEAD, jobs.into_iter()).try_collect().await
}

async fn copy(
    archive: &Archive,
    source: &Restorable,
    of: (&str, u32),
    history: &History,
    epoch: u32,
) -> Result<Partition> {
    let mut uploads = Uploads::new(archive, of, epoch, Vec::new());
    let mut draft = Draft::new(of, history.start, Encoding::unique(1));
    let mut blocks = source.records(of, 0)?;
    while let Some(block) = blocks.try_next().await? {
        draft.add(&block)?;
        draft = uploads.add_if_full(draft).await?;
    }
    uploads.finish(draft, (history.start, history.end)).await
}
