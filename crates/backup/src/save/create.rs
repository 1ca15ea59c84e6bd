//! Adds to an archive what a broker has and the archive does not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, bail};
use chrono::{DateTime, Utc};
use rivven_broker_client::Denied;
use serde::Serialize;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::{admission, held};
use crate::archive::manifest::{Manifest, Notes};
use crate::archive::missed::{Findings, Missed};
use crate::archive::owner::Identity;
use crate::archive::runs;
use crate::archive::upload::{Draft, Encoding, Uploads};
use crate::archive::voucher::Voucher;
use crate::archive::{Archive, Damaged, Epochs, Stored, path};
use crate::broker::live::{self, Live, is_compacted, keeps_newest};
use crate::broker::reader::Reader;
use crate::broker::{Broker, Refused};
use crate::format::Record;
use crate::format::point::{File, Partition, RecordId, Topic};
use crate::format::selection::Selection;
use crate::format::topics::Choice;
use crate::maintain::prune::{Keep, Pruned};
use crate::progress::Progress;
use crate::state::State;
use crate::state::loss;
use crate::state::loss::Loss;

/// So often a backup begins if concurrent prunes delete files that it builds on.
const ATTEMPTS: u32 = 5;
/// A last file that is smaller is written again with what follows, so that many runs do not make
/// many small files.
const SHORT: u64 = 1 << 20;

/// What a run did.
#[derive(Debug, Serialize)]
pub struct Created {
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

impl Created {
    /// The figures in one line of JSON, which is short however many topics there are: the status of
    /// a container takes 4 KiB.
    pub fn brief(&self) -> String {
        let Self {
            point,
            records,
            bytes,
            gaps,
            ..
        } = self;
        json!({ "point": point, "records": records, "bytes": bytes, "gaps": gaps }).to_string()
    }
}

/// Saves the chosen topics and writes a restore point. `level` is that of the compression, from 0
/// to 9.
pub async fn create(
    broker: &mut Broker,
    archive: &Archive,
    choice: &Choice,
    level: u32,
) -> Result<Created> {
    let options = Options::new(choice, level);
    let mut created = run(broker, archive, &options).await?.created;
    let missed = Findings::list(archive).await?.summary().await?;
    created.gaps += missed.map_or(0, |missed| missed.records);
    Ok(created)
}

pub(crate) struct Options<'a> {
    pub choice: &'a Choice,
    pub level: u32,
    /// Without it, the owner of the archive is not checked.
    pub identity: Option<&'a Identity>,
    /// Only noted in the restore point.
    pub keep: Keep,
}

impl<'a> Options<'a> {
    pub fn new(choice: &'a Choice, level: u32) -> Self {
        Self {
            choice,
            level,
            identity: None,
            keep: Keep::default(),
        }
    }

    fn voucher(&self) -> Voucher {
        self.identity
            .map(|it| it.voucher.clone())
            .unwrap_or_default()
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
    /// An open transaction has held back records from this time on.
    pub held_since: Option<DateTime<Utc>>,
}

pub(crate) async fn run(
    broker: &mut Broker,
    archive: &Archive,
    options: &Options<'_>,
) -> Result<Outcome> {
    if let Some(identity) = options.identity {
        identity.claim(archive).await?;
    }
    for number in 1..=ATTEMPTS {
        let choice = Selection::with_checkpoints(options.choice);
        let archive = &admission::enter(archive, &options.voucher(), broker, &choice).await?;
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
        level,
        identity,
        keep,
    } = *options;
    let choice = &Selection::with_checkpoints(choice);
    let points = archive.points().await?;
    let saved = State::newest(archive).await?;
    // The records of a later generation would look lost.
    if !archive.is_current().await? {
        return Ok(None);
    }
    let being_deleted = runs::being_deleted(archive).await?;
    let mut stored = archive.files().await?;
    let mut manifest = saved.successor(Notes {
        backup: identity.and_then(|identity| identity.backup_name.clone()),
        keep_last: keep.keep_last,
        keep_days: keep.keep_days,
        began: Utc::now(),
        broker: Some(broker.address().to_owned()),
        choice: choice.clone(),
        ..Notes::default()
    });
    let mut incomplete = Vec::from_iter(live::hidden(broker, choice).await?);
    // Before the ends of partitions: what groups have committed is then never beyond what is saved.
    manifest.point.groups = live::groups(broker, choice, &saved.groups, &mut incomplete).await?;
    let live = Live::read(broker, choice, saved.topics.keys().collect()).await?;
    manifest.notes.unselected = Some(live.unselected(choice));
    let held = held::oldest(&mut broker.unfiltered().await?, &live, manifest.notes.began).await?;
    manifest.notes.held_since = held.map(|held| held.since);

    let Some(losses) = record_losses(broker, archive, options, (&saved, &live)).await? else {
        return Ok(None);
    };

    let total = live
        .topics
        .values()
        .flat_map(|topic| &topic.bounds)
        .map(|(start, end)| end - start)
        .sum();
    let encoding = if being_deleted.is_empty() {
        Encoding::repeatable(level)
    } else {
        Encoding::unique(level)
    };
    let mut run = Run {
        broker,
        archive,
        encoding,
        being_deleted,
        progress: Progress::new("saving", total),
        new_records: 0,
        began: manifest.notes.began,
        expired: Vec::new(),
        incomplete,
    };
    for (name, topic) in &live.topics {
        let compacted = is_compacted(&topic.config)
            || saved
                .topics
                .get(name)
                .is_some_and(|saved| is_compacted(&saved.config));
        let mut partitions = Vec::new();
        for (number, &bounds) in (0..).zip(&topic.bounds) {
            let of = (name.as_str(), number);
            let is_lost = losses
                .iter()
                .any(|loss| (loss.topic.as_str(), loss.partition) == of);
            if let Some(history) = saved.partition(of).filter(|_| !is_lost) {
                manifest.notes.add_gaps(of, &history.gaps, bounds);
            }
            let epochs = stored.remove(&(name.clone(), number)).unwrap_or_default();
            let partition = run
                .save(of, bounds, epochs, manifest.notes.gaps_of(of), compacted)
                .await;
            partitions.push(
                partition
                    .with_context(|| format!("partition {number} of {name} could not be saved"))?,
            );
        }
        manifest.point.topics.insert(
            name.clone(),
            Topic {
                config: topic.config.clone(),
                partitions,
            },
        );
    }
    let has_unread = manifest.point.partitions().any(|it| it.2.error.is_some());
    manifest.notes.failed = has_unread || live.unmatched(choice).is_some();
    if has_unread && losses.is_empty() {
        // The journal may have the records that could not be read now.
        manifest.notes.journal = saved.bases.last().map_or(0, |base| base.notes.journal);
    }
    // The archive may have been handed over during a long run.
    if let Some(identity) = identity {
        identity.check(archive).await?;
    }
    // A run that outlasted a rebuild knows nothing of its gaps, and may have records from within them.
    if !archive.is_current().await? {
        return Ok(None);
    }
    // Before the restore point, which would hide them from the next run.
    note_missed(archive, options, (&saved, &losses), &live, &run.expired).await?;
    manifest.notes.expired = run.expired;
    if !manifest.commit(archive).await?
        || !manifest.is_in_order(archive, &points).await?
        || !archive.is_current().await?
    {
        return Ok(None);
    }
    let mut created = summary(&manifest, run.new_records);
    created.errors.extend(live.unmatched(choice));
    let left_out = manifest.notes.unselected.into_iter().flatten();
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
        held_since: manifest.notes.held_since,
    }))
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
    let mut losses = loss::find(broker, saved, live).await?;
    // Another schedule reports on its own topics.
    losses.retain(|loss| saved.bases.len() == 1 || choice.has(&loss.topic));
    if let Some(identity) = identity {
        loss::check_cluster(archive, identity, broker, saved, &losses).await?;
    }
    if !admission::refuse_copy(&options.voucher(), choice, (saved, live), &losses).await? {
        return Ok(None);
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
        let skipped = notes
            .gaps_of((topic, number))
            .iter()
            .map(|gap| gap.end.saturating_sub(gap.start.max(partition.start)));
        // The broker may well have what could not be read.
        let unread = partition
            .error
            .as_ref()
            .map_or(0, |_| partition.end - partition.saved_end());
        let expired = expired.get(&(topic, number)).unwrap_or(&0);
        let missing = partition
            .missing()
            .saturating_sub(skipped.sum::<u64>() + unread + expired);
        if missing > 0 {
            *created.missing.entry(topic.to_owned()).or_default() += missing;
            if !is_compacted(&point.topics[topic].config) {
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
    live: &Live,
    expired: &[Missed],
) -> Result<()> {
    let find = |saved: &State| -> Vec<Missed> {
        let before = live.partitions().map(|(of, (start, _))| (of, 0..start));
        let during = expired.iter().map(|it| (it.of(), it.offsets.clone()));
        before
            .chain(during)
            .filter(|(of, _)| !keeps_newest(&live.topics[of.0].config))
            .filter_map(|(of, deleted)| saved.missed(of, deleted))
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
    let missed = find(&State::newest(archive).await?);
    if !missed.is_empty() {
        options
            .voucher()
            .require("record that unsaved records were deleted")
            .await?;
    }
    Findings::note(archive, &missed).await
}

struct Run<'a> {
    broker: &'a mut Broker,
    archive: &'a Archive,
    encoding: Encoding,
    being_deleted: BTreeSet<String>,
    progress: Progress,
    new_records: u64,
    /// What the broker deleted during the run, before it could be read.
    expired: Vec<Missed>,
    began: DateTime<Utc>,
    incomplete: Vec<String>,
}

impl Run<'_> {
    async fn save(
        &mut self,
        of: (&str, u32),
        (start, end): (u64, u64),
        epochs: Epochs,
        gaps: &[Range<u64>],
        compacted: bool,
    ) -> Result<Partition> {
        let mut error = None;
        let (mut epoch, mut newest) = epochs.into_iter().next_back().unwrap_or_default();
        let begun = !newest.is_empty();
        newest.retain(|stored| !self.being_deleted.contains(&path(of, epoch, &stored.file)));
        let mut files = chain(newest, start);
        // Its topic may have been created again since, or its broker may have lost records and given
        // their offsets to others.
        let goes_on = match files.last().map(|last| RecordId::from(&last.file)) {
            Some(last) if !gaps.iter().any(|gap| gap.contains(&last.offset)) => {
                live::difference(self.broker, of, (start, end), last, compacted)
                    .await?
                    .is_none()
            }
            _ => false,
        };
        if begun && !goes_on {
            epoch += 1;
            files.clear();
        }
        let last = files.last().map(|stored| stored.file.clone());
        let at = last.as_ref().map_or(start, |last| last.next);
        self.progress.skip(at - start);

        // Searching a gap for records would block producers.
        let read_to = gaps
            .last()
            .filter(|gap| gap.end == end)
            .map_or(end, |gap| gap.start);
        let mut reader = Reader::new(of, at, read_to, last.map(|last| last.timestamp));
        let mut page = tolerate(reader.next(self.broker).await, &mut error)?;
        let mut draft = Draft::new(of, at, self.encoding);
        if !page.is_empty()
            && let Some(short) = files.last().filter(|last| last.bytes < SHORT)
            // A damaged one stays, for `verify` to find.
            && let Ok(longer) = self.again(of, epoch, &short.file).await
        {
            draft = longer;
            files.pop();
        }
        let mut uploads = Uploads::new(self.archive, of, epoch, files);
        let mut unseen = Vec::new();
        while let Some(first) = page.first() {
            unseen.push(draft.next..first.offset);
            self.new_records += page.len() as u64;
            // The next page is read while this one is compressed.
            let add = spawn_blocking(move || draft.add(&page).map(|()| draft));
            let (next, added) = tokio::join!(reader.next(self.broker), add);
            page = tolerate(next, &mut error)?;
            draft = uploads.add_if_full(added??).await?;
            self.progress.reach(draft.next - start);
        }
        if error.is_none() {
            unseen.push(draft.next..read_to);
        }
        self.note_expired(of, unseen).await?;
        let partition = uploads.finish(draft, (start, end)).await?;
        self.progress.end(end - start);
        self.incomplete.extend(reader.skipped());
        Ok(Partition { error, ..partition })
    }

    /// Notes the offsets between pages that are before the broker's first one by now. The broker has
    /// deleted their records, and not lost them.
    async fn note_expired(&mut self, of: (&str, u32), unseen: Vec<Range<u64>>) -> Result<()> {
        if unseen.iter().all(Range::is_empty) {
            return Ok(());
        }
        let start = match self.broker.bounds(of.0, of.1).await {
            // The topic was deleted.
            Err(error) if error.is::<Refused>() => return Ok(()),
            bounds => bounds?.0,
        };
        let expired = unseen.into_iter().map(|it| it.start..it.end.min(start));
        let expired = expired.filter(|offsets| !offsets.is_empty());
        self.expired.extend(expired.map(|offsets| Missed {
            topic: of.0.to_owned(),
            partition: of.1,
            offsets,
            since: self.began,
        }));
        Ok(())
    }

    async fn again(&self, of: (&str, u32), epoch: u32, file: &File) -> Result<Draft> {
        let mut draft = Draft::new(of, file.from, self.encoding);
        for block in self.archive.read(of, epoch, file).await? {
            draft.add(&block?)?;
        }
        Ok(draft)
    }
}

/// What the broker refuses to read is noted, and the rest is saved.
fn tolerate(read: Result<Vec<Record>>, error: &mut Option<String>) -> Result<Vec<Record>> {
    match read {
        Err(refused) if refused.is::<Refused>() || refused.is::<Denied>() => {
            *error = Some(refused.to_string());
            Ok(Vec::new())
        }
        read => read,
    }
}

/// The files that hold a partition from `start` on, as far as none is missing. Where runs
/// overlapped, the longest.
fn chain(files: Vec<Stored>, start: u64) -> Vec<Stored> {
    let mut longest = BTreeMap::<u64, Stored>::new();
    for stored in files {
        if longest
            .get(&stored.file.from)
            .is_none_or(|known| known.file.next < stored.file.next)
        {
            longest.insert(stored.file.from, stored);
        }
    }
    let first = longest
        .range(..=start)
        .rev()
        .find(|(_, stored)| stored.file.next > start)
        .map(|(from, _)| *from);
    let next = |stored: &Stored| longest.get(&stored.file.next).cloned();
    std::iter::successors(first.and_then(|from| longest.get(&from).cloned()), next).collect()
}
