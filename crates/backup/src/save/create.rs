//! Adds to an archive what a broker has and the archive does not.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context, Result, bail};
use chrono::Utc;
use serde::Serialize;

use super::chain::Candidates;
use super::partition::{Run, Target};
use super::{admission, compacted, gaps, held};
use crate::archive::damage::{Mark, Marks};
use crate::archive::manifest::{Manifest, Notes};
use crate::archive::missed::{Findings, Missed};
use crate::archive::owner::Identity;
use crate::archive::{Archive, Damaged, Harm, parse_full_path, runs};
use crate::broker::live::{self, Live, is_compacted, keeps_newest};
use crate::broker::{Broker, canary};
use crate::format::point::{Partition, Topic};
use crate::format::selection::Selection;
use crate::format::topics::Choice;
use crate::maintain::keep::Keep;
use crate::maintain::prune::Pruned;
use crate::maintain::share::Share;
use crate::progress::Progress;
use crate::state::State;
use crate::state::loss;
use crate::state::loss::Loss;

/// So often a backup begins if concurrent prunes delete files that it builds on.
const ATTEMPTS: u32 = 5;
/// A partition can have thousands of earlier versions of its last file, and all of them can be in cold storage.
/// After so many damaged files, a run tries no further version.
const MOST_DAMAGED: u32 = 4;

/// What a run did.
#[derive(Debug, Serialize)]
pub(crate) struct Created {
    /// The restore point.
    pub point: String,
    /// Records that it leads to,
    pub records: u64,
    /// and those of them that are new.
    pub new_records: u64,
    /// Size of their files.
    pub bytes: u64,
    /// Offsets that have no record on the broker, by topic.
    pub missing: BTreeMap<String, u64>,
    /// So many of them are of topics that are not compacted. It also counts the offsets that the broker
    /// deleted before they were saved, until a person confirms that.
    #[serde(skip)]
    pub gaps: u64,
    /// What could not be read, and why.
    pub errors: Vec<String>,
    /// What was deleted afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pruned: Option<Pruned>,
}

#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    pub choice: &'a Choice,
    /// Of the compression, from 0 to 9.
    pub level: u32,
    pub identity: &'a Identity,
    /// Only noted in the restore point.
    pub keep: Keep,
    /// The most bytes that the runs of a day read back. 0: none.
    pub read_back: u64,
    /// The broker is known to have lost records, or to have a damaged volume.
    pub is_broker_damaged: bool,
    pub follows_repair: bool,
    /// The protected restore points and the gaps whose loss a person has confirmed.
    pub confirmed: &'a [String],
}

impl<'a> Options<'a> {
    pub fn new(identity: &'a Identity, choice: &'a Choice, level: u32) -> Self {
        Self {
            choice,
            level,
            identity,
            keep: Keep::default(),
            read_back: 0,
            is_broker_damaged: false,
            follows_repair: false,
            confirmed: &[],
        }
    }
}

pub(crate) struct Outcome {
    /// In the generation of the restore point.
    pub archive: Archive,
    pub created: Created,
    /// What is missing, and another run could not save either.
    pub incomplete: Vec<String>,
    /// The topics that the broker has and the archive does not.
    pub left_out: Vec<String>,
    pub manifest: Manifest,
    /// The files to read back, unless that is turned off.
    pub share: Option<Result<Share>>,
}

pub(crate) async fn run(
    broker: &mut Broker,
    archive: &Archive,
    options: &Options<'_>,
) -> Result<Outcome> {
    options.identity.claim(archive).await?;
    for number in 1..=ATTEMPTS {
        let choice = Selection::with_checkpoints(options.choice);
        let archive =
            &admission::enter(archive, &options.identity.voucher, broker, &choice).await?;
        match attempt(broker, archive, options).await {
            Ok(Some(outcome)) => return Ok(outcome),
            Err(error) if !error.is::<Damaged>() || number == ATTEMPTS => return Err(error),
            _ => {}
        }
    }
    bail!(
        "the archive changed during each of {ATTEMPTS} attempts: check what else writes or deletes there"
    )
}

/// `None`: another run interfered, and it must be repeated.
async fn attempt(
    broker: &mut Broker,
    archive: &Archive,
    options: &Options<'_>,
) -> Result<Option<Outcome>> {
    let Options {
        choice,
        identity,
        keep,
        ..
    } = *options;
    let choice = &Selection::with_checkpoints(choice);
    let points = archive.points().await?;
    let mut saved = State::newest(archive).await?;
    // The records of a later generation would look lost.
    if !archive.is_current().await? {
        return Ok(None);
    }
    let mut avoided = runs::being_deleted(archive).await?;
    avoided.extend(Marks::list(archive).await?.paths().cloned());
    // Before the ends of partitions, or the files of a concurrent run could reach beyond them.
    let candidates = Candidates::list(archive, None, &saved, &avoided).await?;
    let mut manifest = saved.successor(Notes {
        backup: identity.backup_name.clone(),
        keep_last: keep.keep_last,
        keep_days: keep.keep_days,
        began: Utc::now(),
        broker: Some(broker.address().to_owned()),
        choice: choice.clone(),
        compacted: Some(compacted::topics(archive, &points).await?),
        follows_repair: options.follows_repair,
        ..Notes::default()
    });
    let mut incomplete = Vec::from_iter(live::hidden(broker, choice).await?);
    // Before the ends of partitions: what groups have committed is then never beyond what is saved.
    manifest.point.groups = live::groups(broker, choice, &saved.groups, &mut incomplete).await?;
    let live = Live::read(broker, choice, saved.topics.keys().collect()).await?;
    manifest.notes.canaries = canary::read(broker, &live).await?;
    let reused = saved.reused_on(broker, &live).await?;
    saved.deletions.forget_offsets_of(&reused);
    note_absent_topics(&mut manifest.notes, &saved, &live);
    let held = held::oldest(&mut broker.unfiltered().await?, &live, manifest.notes.began).await?;
    manifest.notes.held_since = held.map(|held| held.since);

    let Some(losses) = record_losses(broker, archive, options, (&saved, &live)).await? else {
        return Ok(None);
    };

    let total = live.partitions().map(|(_, (start, end))| end - start).sum();
    let has_loss = options.is_broker_damaged || !loss::protected(archive).await?.is_empty();
    let mut run = Run {
        broker,
        archive,
        level: options.level,
        avoided,
        has_loss,
        progress: Progress::new("saving", total),
        new_records: 0,
        began: manifest.notes.began,
        expired: Vec::new(),
        incomplete,
    };
    save_topics(
        &mut run,
        &mut manifest,
        (&saved, &losses),
        &live,
        candidates,
    )
    .await?;
    let has_unread = manifest.point.partitions().any(|it| it.2.error.is_some());
    manifest.notes.failed = has_unread || live.unmatched(choice).is_some();
    if has_unread && losses.is_empty() {
        // The journal may have the records that could not be read now.
        manifest.notes.journal = saved.bases.last().map_or(0, |base| base.notes.journal);
    }
    let share = choose_share(archive, &saved, &mut manifest, options.read_back).await;
    // The archive may have been handed over during a long run.
    identity.check(archive).await?;
    // A run that outlasted a rebuild knows nothing of its gaps, and may have records from within them.
    if !archive.is_current().await? {
        return Ok(None);
    }
    // Before the restore point, which would hide them from the next run.
    note_missed(
        archive,
        options,
        (&saved, &losses),
        (&live, &reused),
        &run.expired,
    )
    .await?;
    manifest.notes.expired = run.expired;
    if !manifest.commit(archive).await?
        || !manifest.is_in_order(archive, &points).await?
        || !archive.is_current().await?
    {
        return Ok(None);
    }
    let mut created = summary(&manifest, run.new_records);
    created.errors.extend(live.unmatched(choice));
    let left_out = manifest.notes.unselected.iter().flatten().cloned();
    let has_other_schedule = |name: &str| {
        saved.topics.contains_key(name)
            && saved
                .base_of(name)
                .is_some_and(|base| base.notes.backup != manifest.notes.backup)
    };
    Ok(Some(Outcome {
        archive: archive.clone(),
        created,
        left_out: left_out.filter(|name| !has_other_schedule(name)).collect(),
        incomplete: run.incomplete,
        manifest,
        share,
    }))
}

/// Notes the topics that the run leaves out, and those that were deleted since the `saved` state.
fn note_absent_topics(notes: &mut Notes, saved: &State, live: &Live) {
    notes.unselected = Some(live.unselected(&notes.choice));
    let mut deletions = saved.deletions.clone();
    for (name, topic) in &saved.topics {
        if notes.choice.has(name) && !live.names.contains(name) {
            deletions.add(name, &topic.partitions, notes.began);
        }
    }
    notes.deleted = deletions.by_topic;
}

async fn save_topics(
    run: &mut Run<'_>,
    manifest: &mut Manifest,
    (saved, losses): (&State, &[Loss]),
    live: &Live,
    mut candidates: HashMap<(String, u32), Candidates>,
) -> Result<()> {
    for (name, topic) in &live.topics {
        let is_compacted = is_compacted(&topic.config)
            || manifest.notes.was_compacted(name)
            || saved
                .topics
                .get(name)
                .is_some_and(|saved| is_compacted(&saved.config));
        let mut partitions = Vec::new();
        for (number, &(start, end)) in (0..).zip(&topic.bounds) {
            let of = (name.as_str(), number);
            let is_lost = losses
                .iter()
                .any(|loss| (loss.topic.as_str(), loss.partition) == of);
            if let Some(history) = saved.partition(of).filter(|_| !is_lost) {
                manifest.notes.add_gaps(of, &history.gaps, (start, end));
            }
            let target = Target {
                of,
                start,
                end,
                gaps: manifest.notes.gaps_of(of),
                is_compacted,
            };
            let files = candidates
                .remove(&(name.clone(), number))
                .unwrap_or_default();
            let partition = save_partition(run, saved, target, files).await;
            partitions.push(
                partition
                    .with_context(|| format!("partition {number} of {name} could not be saved"))?,
            );
        }
        let config = topic.config.clone();
        manifest
            .point
            .topics
            .insert(name.clone(), Topic { config, partitions });
    }
    gaps::recognize(run.broker, run.archive, manifest).await
}

/// Saves a partition. If it meets a damaged file, it begins again without that one.
async fn save_partition(
    run: &mut Run<'_>,
    saved: &State,
    target: Target<'_>,
    mut files: Candidates,
) -> Result<Partition> {
    let mut damaged_files = 0;
    loop {
        let (new_records, expired) = (run.new_records, run.expired.len());
        let damaged = match try_save_partition(run, target, &files).await {
            Err(error) if damaged_files < MOST_DAMAGED => error.downcast::<Damaged>()?,
            saved => return saved,
        };
        damaged_files += 1;
        // A missing one may just have been pruned, and an unreadable one may be the first of an outage.
        if !matches!(damaged.harm, Harm::Missing | Harm::Unreadable) {
            Marks::default()
                .add(run.archive, &damaged.path, Mark::Found)
                .await?;
        }
        let damaged_from = parse_full_path(&damaged.path).map_or(0, |(.., file)| file.from);
        run.avoided.insert(damaged.path);
        run.new_records = new_records;
        run.expired.truncate(expired);
        let listed = Candidates::list(run.archive, Some(target.of), saved, &run.avoided).await?;
        files = listed.into_values().next().unwrap_or_default();
        if damaged_files == MOST_DAMAGED {
            files.discard_from(damaged_from);
        }
    }
}

async fn try_save_partition(
    run: &mut Run<'_>,
    target: Target<'_>,
    files: &Candidates,
) -> Result<Partition> {
    let chain = run.reuse(target, files).await?;
    run.progress.skip(chain.end(target.start) - target.start);
    let (chain, end) = if target.is_compacted && chain.error.is_none() {
        compacted::save(run, target, chain, files).await?
    } else {
        (run.append(target, chain).await?, target.end)
    };
    let partition = chain
        .partition(run.archive, target.of, (target.start, end))
        .await?;
    run.progress.end(target.end - target.start);
    Ok(partition)
}

/// Chooses the files to read back, and notes where the next run continues. A failure here must not fail
/// the backup.
async fn choose_share(
    archive: &Archive,
    saved: &State,
    manifest: &mut Manifest,
    bytes_per_day: u64,
) -> Option<Result<Share>> {
    if bytes_per_day == 0 || manifest.notes.failed {
        return None;
    }
    let journal_end = saved.bases.first().map_or(0, |base| base.notes.journal);
    let share = Share::choose(archive, manifest, saved, journal_end, bytes_per_day).await;
    if let Ok(share) = &share {
        manifest.notes.rotation = Some(share.rotation);
    }
    Some(share)
}

/// Protects the restore points whose records the broker has lost. `None`: the attempt must be repeated.
async fn record_losses(
    broker: &mut Broker,
    archive: &Archive,
    options: &Options<'_>,
    (saved, live): (&State, &Live),
) -> Result<Option<Vec<Loss>>> {
    let identity = options.identity;
    let choice = &Selection::with_checkpoints(options.choice);
    admission::refuse_replaced(archive, identity, broker, (saved, live)).await?;
    let mut losses = loss::find(archive, broker, saved, live).await?;
    // Another schedule reports on its own topics.
    losses.retain(|loss| saved.bases.len() == 1 || choice.has(&loss.topic));
    loss::check_cluster(archive, identity, broker, saved, &losses).await?;
    if !admission::refuse_copy(&identity.voucher, choice, (saved, live), &losses).await? {
        return Ok(None);
    }
    // Only now, because the backup of another cluster must confirm nothing.
    if !options.confirmed.is_empty() {
        loss::confirm_all(archive, options.confirmed).await?;
        Findings::list(archive)
            .await?
            .confirm_all(options.confirmed)
            .await?;
    }
    loss::protect(archive, saved, &losses).await?;
    Ok(Some(losses))
}

fn summary(Manifest { point, notes, .. }: &Manifest, new_records: u64) -> Created {
    let mut created = Created {
        point: point.name(),
        records: 0,
        bytes: 0,
        new_records,
        missing: BTreeMap::new(),
        gaps: 0,
        errors: Vec::new(),
        pruned: None,
    };
    let mut expired = BTreeMap::<_, u64>::new();
    for missed in &notes.expired {
        *expired.entry(missed.of()).or_default() += missed.records();
    }
    for (topic, number, partition) in point.partitions() {
        created.records += partition.records;
        created.bytes += partition.bytes;
        // The broker may well have what could not be read.
        let unread = partition
            .error
            .as_ref()
            .map_or(0, |_| partition.end - partition.saved_end());
        let expired = expired.get(&(topic, number)).unwrap_or(&0);
        let missing =
            gaps::unexplained(notes, (topic, number), partition).saturating_sub(unread + expired);
        if missing > 0 {
            *created.missing.entry(topic.to_owned()).or_default() += missing;
            if !is_compacted(&point.topics[topic].config) && !notes.was_compacted(topic) {
                created.gaps += missing;
            }
        }
        created.errors.extend(
            partition
                .error
                .iter()
                .map(|error| format!("{topic}/{number}: {error}")),
        );
    }
    created
}

/// Notes what the broker deleted before this run could read it, and no other run has saved.
async fn note_missed(
    archive: &Archive,
    options: &Options<'_>,
    (saved, losses): (&State, &[Loss]),
    (live, reused): (&Live, &[(String, u32)]),
    expired: &[Missed],
) -> Result<()> {
    let find = |saved: &State| -> Vec<Missed> {
        let before = live.partitions().map(|(of, (start, _))| (of, 0..start));
        let during = expired.iter().map(|it| (it.of(), it.offsets.clone()));
        before
            .chain(during)
            .filter(|(of, _)| !keeps_newest(&live.topics[of.0].config))
            .filter_map(|(of, deleted)| saved.missed(of, deleted, live.bounds(of)?.1))
            // Their offsets have begun again, and the loss is reported already.
            .filter(|it| {
                !losses
                    .iter()
                    .any(|loss| (loss.topic.as_str(), loss.partition) == it.of())
            })
            .collect()
    };
    if find(saved).is_empty() {
        return Ok(());
    }
    // A follower may have saved them since the run began.
    let missed = loop {
        let mut newest = State::newest(archive).await?;
        newest.deletions.forget_offsets_of(reused);
        let missed = find(&newest);
        // They may be in a file of the journal that fails only for a moment.
        if missed.is_empty() || newest.broken.is_none() || !archive.wait_for_unreadable().await? {
            break missed;
        }
    };
    if !missed.is_empty() {
        options
            .identity
            .voucher
            .require("record that unsaved records were deleted")
            .await?;
    }
    Findings::note(archive, &missed).await
}
