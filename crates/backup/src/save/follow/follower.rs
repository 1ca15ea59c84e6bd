//! One round of the follower.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, TimeDelta, Utc};
use rivven_broker_client::Denied;
use rivven_contract::backup::Owner;
use tokio::sync::watch;
use tokio::time::Instant;

use super::status::{Reporter, Status, report};
use crate::archive::Archive;
use crate::archive::journal::{self, Change};
use crate::archive::missed::{Findings, Missed};
use crate::archive::owner::Identity;
use crate::broker::access::Access;
use crate::broker::live::{self, Live, LiveTopic, keeps_newest};
use crate::broker::reader::Reader;
use crate::broker::{Broker, Refused, canary};
use crate::failure::{self, NotOwner};
use crate::format::point::RecordId;
use crate::format::selection::Selection;
use crate::save::create::{self, Options};
use crate::save::{admission, held};
use crate::state::changes::Changes;
use crate::state::loss;
use crate::state::{History, State};

/// The archive is checked once in so many rounds, because stores charge for requests.
const ROUNDS_PER_CHECK: u32 = 6;
/// Each group takes a request, so very many are not read in every round.
const GROUPS_PER_SECOND: u64 = 100;
/// A round reads for so long. A backlog is left to the next, so that it delays no other partition.
const READING: Duration = Duration::from_secs(3);
/// An older record after a partition's end was not merely being written.
const WRITING: TimeDelta = TimeDelta::seconds(2);
/// How often a refused follower reads what the owner has saved.
const OWNER_INTERVAL: Duration = Duration::from_mins(5);
const SUPERSEDED: &str = "a rebuild has replaced this broker, so restores leave out its new records: stop the broker, or restart this follower if the rebuild was abandoned";

pub(crate) struct Settings {
    pub broker: String,
    pub access: Access,
    pub url: String,
    pub choice: Selection,
    pub identity: Identity,
    pub confirm_loss: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Round {
    Succeeded,
    /// It has left a backlog.
    Continues,
    Failed,
}

/// How far a round has read.
struct Reach {
    began: DateTime<Utc>,
    /// All records that were acknowledged before this time were read. `None`: that is unknown.
    complete: Option<DateTime<Utc>>,
    has_backlog: bool,
    held_back: Option<String>,
}

/// A partition that a round reads.
struct Cursor<'a> {
    of: (&'a str, u32),
    topic: &'a LiveTopic,
    reader: Reader,
    /// The last record that is saved or read, and the offset up to which all are.
    behind: (Option<RecordId>, u64),
    seen: u64,
}

pub(crate) struct Follower {
    settings: Settings,
    status: watch::Sender<Status>,
    archive: Option<Archive>,
    /// That of `archive` and `saved`.
    generation: Option<u32>,
    /// A rebuild has replaced the broker. Its records are still uploaded, for a person to recover.
    is_superseded: bool,
    /// Dropped after any failure. As long as a connection stays open, the broker is the same.
    broker: Option<Broker>,
    connected_at: Option<DateTime<Utc>>,
    /// The second connection to `broker`.
    unfiltered: Option<Broker>,
    saved: State,
    /// The restore points at the time when `saved` was loaded.
    points: Vec<String>,
    /// Whether the broker on this connection was compared with `saved`.
    is_compared: bool,
    changes: Changes,
    /// It is written before `changes`, which would hide it from a later run.
    missed: Vec<Missed>,
    /// How far partitions were read that end without a record, as after a transaction. The journal does
    /// not have that, and the deletion of these offsets is no loss.
    read_to: HashMap<(String, u32), u64>,
    /// The same for this connection only, on which these offsets need not be searched again.
    passed: HashMap<(String, u32), Range<u64>>,
    /// The partition at which the last round failed. It is read last.
    failing: Option<(String, u32)>,
    /// The next complete round writes a step even if nothing has changed, as when the last step did not complete one.
    needs_step: bool,
    /// When the last round began to read.
    began: DateTime<Utc>,
    last_round: Round,
    rounds: u32,
    groups_due: Instant,
    owner_due: Instant,
    /// What the current round could not save.
    problems: Vec<String>,
}

impl Follower {
    pub fn new(settings: Settings, status: watch::Sender<Status>) -> Self {
        Self {
            settings,
            status,
            archive: None,
            generation: None,
            is_superseded: false,
            broker: None,
            connected_at: None,
            unfiltered: None,
            saved: State::default(),
            points: Vec::new(),
            is_compared: false,
            changes: Changes::default(),
            missed: Vec::new(),
            read_to: HashMap::new(),
            passed: HashMap::new(),
            failing: None,
            needs_step: false,
            began: Utc::now(),
            last_round: Round::Failed,
            rounds: 0,
            groups_due: Instant::now(),
            owner_due: Instant::now(),
            problems: Vec::new(),
        }
    }

    /// Saves what is new, and reports the outcome.
    pub(super) async fn round(&mut self) -> Round {
        let began = Instant::now();
        self.problems.clear();
        let mut outcome = self.try_round().await;
        if let Err(error) = &outcome {
            self.problems.insert(0, failure::describe(error));
        }
        let refusal = outcome.as_mut().err().and_then(|it| it.downcast_mut());
        let owner = match refusal {
            Some(refusal) => Some(Box::pin(self.describe_owner(refusal)).await),
            None => None,
        };
        let reach = outcome.ok();
        let error = (!self.problems.is_empty()).then(|| failure::one_line(&self.problems));
        self.status.send_modify(|status| {
            if let Some(reach) = &reach
                && let Some(complete) = reach.complete
            {
                let lag = reach.began - complete.max(self.saved.until.unwrap_or(complete));
                status.report.recoverable_until = self.saved.until;
                status.report.saving_since = self.connected_at;
                status.caught_up = (began, reach.began);
                status.lag = lag.to_std().unwrap_or_default();
                report(
                    "held back",
                    &mut status.report.held_back,
                    reach.held_back.clone(),
                );
                let left_out: Vec<_> = self.saved.unsaved_topics().collect();
                status.report.left_out = Some(failure::short_list(left_out.iter()));
            }
            status.report.owner = owner;
            report("error", &mut status.report.error, error);
        });
        self.last_round = match reach {
            Some(reach) if reach.has_backlog => Round::Continues,
            Some(reach) if reach.complete.is_some() => Round::Succeeded,
            _ => Round::Failed,
        };
        self.last_round
    }

    /// Returns the owner with the time of its newest state, and reports its losses. That takes many requests, so it is
    /// repeated only now and then.
    async fn describe_owner(&mut self, refusal: &mut NotOwner) -> Owner {
        let known = self.status.borrow().report.owner.clone();
        if let Some(known) = known.filter(|it| it.uid == refusal.owner.uid)
            && Instant::now() < self.owner_due
        {
            return known;
        }
        if let Ok(archive) = self.archive()
            && loss::describe_archive(&archive, refusal).await.is_ok()
        {
            self.owner_due = Instant::now() + OWNER_INTERVAL;
            self.status
                .send_modify(|status| status.set_times(refusal.times.take()));
        }
        refusal.owner.clone()
    }

    async fn try_round(&mut self) -> Result<Reach> {
        self.settings
            .identity
            .voucher
            .require("write to the archive")
            .await?;
        // First, and without the broker: this may be the only copy of these records.
        self.upload().await?;
        let mut broker = self.broker.take();
        if let Some(open) = &mut broker
            && open.ping().await.is_err()
        {
            broker = None;
        }
        self.rounds = (self.rounds + 1) % ROUNDS_PER_CHECK;
        if broker.is_none() || self.rounds == 0 || self.is_superseded {
            self.check(&mut broker).await?;
        }
        let mut broker = match broker {
            Some(broker) => broker,
            None => self.connect().await?,
        };
        let archive = self.archive()?;
        let read = self.read(&archive, &mut broker).await;
        // Also if the broker has failed, but not twice if the store has.
        if !self.changes.is_sealed() {
            self.upload().await?;
        }
        self.broker = read.is_ok().then_some(broker);
        ensure!(!self.is_superseded, SUPERSEDED);
        read
    }

    fn archive(&mut self) -> Result<Archive> {
        let archive = self
            .archive
            .take()
            .map_or_else(|| Archive::open(&self.settings.url), Ok)?;
        Ok(self.archive.insert(archive).clone())
    }

    /// Looks for a new owner or generation, new restore points, and confirmed losses. Drops the
    /// connection if its broker must be admitted again.
    async fn check(&mut self, broker: &mut Option<Broker>) -> Result<()> {
        let archive = self.archive()?;
        let all = self.settings.identity.claim(&archive).await?;
        self.is_superseded =
            broker.is_some() && self.generation.is_some_and(|it| all.supersedes(it));
        if self.is_superseded {
            return Ok(());
        }
        if self.generation != Some(all.current()) {
            *broker = None;
        }
        // Also in the same generation, which may have to leave out an abandoned one by now.
        let archive = &self.enter(all.enter(&archive).await?).await?;
        if archive.points().await? != self.points {
            self.load(archive).await?;
        }
        self.reporter(archive).all().await
    }

    /// Goes on in the generation of this archive.
    async fn enter(&mut self, archive: Archive) -> Result<Archive> {
        let generation = Some(archive.generation().await?.number);
        if generation != self.generation {
            self.load(&archive).await?;
            self.generation = generation;
            self.read_to.clear();
        }
        Ok(self.archive.insert(archive).clone())
    }

    fn reporter<'a>(&'a self, archive: &'a Archive) -> Reporter<'a> {
        Reporter {
            archive,
            status: &self.status,
            confirm_loss: &self.settings.confirm_loss,
        }
    }

    /// Whether another run has added to the journal since `saved` was loaded.
    async fn has_journal_grown(&self, archive: &Archive) -> Result<bool> {
        let newer = journal::list(archive, journal::after(self.saved.newest)).await?;
        Ok(!newer.is_empty())
    }

    /// Whether the archive has more than `saved`: another run has written, or a file had failed only for a moment.
    async fn is_outdated(&self, archive: &Archive) -> Result<bool> {
        Ok(archive.points().await? != self.points
            || self.has_journal_grown(archive).await?
            || self.saved.broken.is_some() && archive.wait_for_unreadable().await?)
    }

    async fn load(&mut self, archive: &Archive) -> Result<()> {
        let points = archive.points().await?;
        let saved = State::newest(archive).await?;
        // The records of a later generation would look lost.
        ensure!(archive.is_current().await?, SUPERSEDED);
        self.saved = saved;
        self.passed.clear();
        (self.points, self.is_compared) = (points, false);
        if let Some(why) = &self.saved.broken {
            eprintln!("warning: {why}; what the broker still has is saved again");
            self.needs_step = true;
        }
        Ok(())
    }

    async fn connect(&mut self) -> Result<Broker> {
        self.is_compared = false;
        self.unfiltered = None;
        self.passed.clear();
        let mut broker = Broker::connect_with(&self.settings.broker, &self.settings.access)
            .await?
            .without_retries();
        self.connected_at = Some(Utc::now());
        if let Some(warning) = live::hidden(&mut broker, &self.settings.choice).await? {
            eprintln!("warning: {warning}");
        }
        let archive = self.archive()?;
        let voucher = &self.settings.identity.voucher;
        let admitted =
            admission::enter(&archive, voucher, &mut broker, &self.settings.choice).await?;
        let checked = self.generation;
        let archive = &self.enter(admitted).await?;
        if self.generation != checked {
            self.reporter(archive).all().await?;
        }
        // A rebuild may have added to the journal while the broker was away.
        if self.has_journal_grown(archive).await? {
            self.load(archive).await?;
        }
        Ok(broker)
    }

    async fn read(&mut self, archive: &Archive, broker: &mut Broker) -> Result<Reach> {
        if self.saved.bases.is_empty() {
            let options = Options::new(&self.settings.identity, &self.settings.choice.chosen, 1);
            create::run(broker, archive, &options).await?;
            self.load(archive).await?;
        }
        let began = Utc::now();
        let mut live = self.compare(archive, broker).await?;
        // Another run may have saved them.
        if !self.deleted_unsaved(broker, &live).await?.is_empty()
            && self.is_outdated(archive).await?
        {
            self.load(archive).await?;
            live = self.compare(archive, broker).await?;
        }
        self.missed = self.deleted_unsaved(broker, &live).await?;
        // The offsets of a topic that is created again may begin at 0.
        self.read_to.retain(|(topic, number), to| {
            live.bounds((topic, *number))
                .is_some_and(|(_, end)| *to <= end)
        });
        self.changes
            .add_layout(&self.saved, &live, &self.settings.choice)?;
        self.changes.add_starts(&self.saved, &live);
        let unfiltered = match self.unfiltered.take() {
            Some(unfiltered) => unfiltered,
            None => broker.unfiltered().await?,
        };
        let mut reach = self.read_partitions(broker, &live, began).await?;
        let unfiltered = self.unfiltered.insert(unfiltered);
        if let Some(held) = held::oldest(unfiltered, &live, began).await? {
            reach.complete = reach.complete.min(Some(held.since));
            reach.held_back = (began - held.since > WRITING).then(|| held.to_string());
        }
        let choice = &self.settings.choice;
        self.problems.extend(live.unmatched(choice));
        let is_whole = reach.complete == Some(began);
        if !self.changes.is_empty() || self.needs_step && is_whole {
            self.changes.step.complete = reach.complete;
            self.began = began;
            self.changes.step.choice.clone_from(choice);
            self.changes.add_settings(&self.saved, &live)?;
            if self.groups_due <= Instant::now() {
                let groups =
                    live::groups(broker, choice, &self.saved.groups, &mut self.problems).await?;
                self.groups_due =
                    Instant::now() + Duration::from_secs(groups.len() as u64 / GROUPS_PER_SECOND);
                self.changes.add_groups(&self.saved.groups, groups, choice);
            }
            self.changes.step.canaries = canary::read(broker, &live).await?;
        }
        Ok(reach)
    }

    async fn deleted_unsaved(&mut self, broker: &mut Broker, live: &Live) -> Result<Vec<Missed>> {
        let reused = self.saved.reused_on(broker, live).await?;
        self.saved.deletions.forget_offsets_of(&reused);
        Ok(live
            .partitions()
            .filter(|(of, (start, _))| *start > 0 && !keeps_newest(&live.topics[of.0].config))
            .filter_map(|(of, (start, end))| self.saved.missed(of, self.read_to(of)..start, end))
            .collect())
    }

    fn read_to(&self, (topic, number): (&str, u32)) -> u64 {
        let known = self.read_to.get(&(topic.to_owned(), number));
        known.copied().unwrap_or(0)
    }

    /// Notes offsets that a reader has passed without a record, if the broker has deleted them since
    /// the round began.
    async fn note_unseen(
        &mut self,
        broker: &mut Broker,
        (of, topic): ((&str, u32), &LiveTopic),
        unseen: Range<u64>,
    ) -> Result<()> {
        if unseen.is_empty() || keeps_newest(&topic.config) {
            return Ok(());
        }
        let (start, end) = broker.bounds(of.0, of.1).await?;
        let deleted = unseen.start..unseen.end.min(start);
        if let Some(missed) = self.saved.missed(of, deleted, end) {
            let (partition, offset) = (of.1, missed.offsets.end);
            self.changes
                .step
                .add(of.0, Change::Start { partition, offset });
            self.missed.push(missed);
        }
        Ok(())
    }

    async fn live(&self, broker: &mut Broker) -> Result<Live> {
        let known = self.saved.topics.keys().collect();
        Live::read(broker, &self.settings.choice, known).await
    }

    /// Reads the bounds, and begins a new epoch in the partitions whose records the broker has lost.
    async fn compare(&mut self, archive: &Archive, broker: &mut Broker) -> Result<Live> {
        let live = self.live(broker).await?;
        if !self.is_compared {
            let identity = &self.settings.identity;
            admission::refuse_replaced(archive, identity, broker, (&self.saved, &live)).await?;
            // The volume may have gone back without losing a saved record. Unless the canaries are noted again, the
            // next topic that is deleted would count as lost.
            let is_chosen = |topic: &str| self.settings.choice.has(topic);
            let ahead = self.saved.ahead_of(broker, &live, is_chosen).await?;
            self.needs_step |= !ahead.is_empty();
        }
        let has_shrunk = self.saved.partitions().any(|(of, history)| {
            // A deleted topic counts too: it is a loss if no other one with records is left.
            self.settings.choice.has(of.0) && live.bounds(of).unwrap_or_default().1 < history.next()
        });
        if self.is_compared && !has_shrunk || self.losses(archive, broker, &live).await?.is_empty()
        {
            self.is_compared = true;
            return Ok(live);
        }
        // Another run may have dealt with it already.
        self.load(archive).await?;
        let live = self.live(broker).await?;
        let losses = self.losses(archive, broker, &live).await?;
        loss::check_cluster(
            archive,
            &self.settings.identity,
            broker,
            &self.saved,
            &losses,
        )
        .await?;
        loss::protect(archive, &self.saved, &losses).await?;
        self.reporter(archive).all().await?;
        for loss in losses {
            // What the new epoch has lost before its first record is part of this loss.
            let (start, _) = live
                .bounds((&loss.topic, loss.partition))
                .unwrap_or_default();
            self.read_to
                .insert((loss.topic.clone(), loss.partition), start);
            self.changes.step.add(
                &loss.topic,
                Change::Reset {
                    partition: loss.partition,
                    last: loss.last,
                },
            );
        }
        self.upload().await?;
        Ok(live)
    }

    async fn losses(
        &self,
        archive: &Archive,
        broker: &mut Broker,
        live: &Live,
    ) -> Result<Vec<loss::Loss>> {
        let mut losses = loss::find(archive, broker, &self.saved, live).await?;
        losses.retain(|loss| self.settings.choice.has(&loss.topic));
        Ok(losses)
    }

    /// Reads a page of each partition in turn.
    async fn read_partitions(
        &mut self,
        broker: &mut Broker,
        live: &Live,
        began: DateTime<Utc>,
    ) -> Result<Reach> {
        let cursors = live
            .partitions()
            .map(|(of, _)| self.cursor(of, &live.topics[of.0]));
        let mut cursors: VecDeque<_> = cursors.collect();
        if let Some((topic, number)) = self.failing.take() {
            let is_failing = |cursor: &Cursor<'_>| cursor.of == (topic.as_str(), number);
            cursors.make_contiguous().sort_by_key(is_failing);
        }
        let (mut complete, started) = (Some(began), Instant::now());
        loop {
            for _ in 0..cursors.len() {
                let Some(mut cursor) = cursors.pop_front() else {
                    break;
                };
                let (name, number) = cursor.of;
                let read = self.read_page(broker, &mut cursor, began).await;
                match read.with_context(|| format!("{name}/{number} is not saved")) {
                    Ok(true) => cursors.push_back(cursor),
                    Ok(false) => self.problems.extend(cursor.reader.skipped()),
                    Err(error) if error.is::<Refused>() || error.is::<Denied>() => {
                        self.problems.push(failure::describe(&error));
                        complete = None;
                    }
                    Err(error) => {
                        self.failing = Some((name.to_owned(), number));
                        return Err(error);
                    }
                }
            }
            if cursors.is_empty() || started.elapsed() >= READING {
                break;
            }
        }
        for cursor in &cursors {
            // The records behind it were acknowledged after its time, unless a clock has jumped.
            let last = cursor.behind.0.map(|last| last.timestamp);
            let time = last.and_then(DateTime::from_timestamp_millis);
            complete = complete.min(time.filter(|time| *time <= Utc::now()));
            self.problems.extend(cursor.reader.skipped());
        }
        Ok(Reach {
            began,
            complete,
            has_backlog: !cursors.is_empty(),
            held_back: None,
        })
    }

    fn cursor<'a>(&self, of: (&'a str, u32), topic: &'a LiveTopic) -> Cursor<'a> {
        let (start, end) = topic.bounds[of.1 as usize];
        let history = self.saved.partition(of);
        let behind = history.map_or((None, 0), |history| (history.last, history.end));
        let from = history
            .map_or(0, |history| resume_at(history, end))
            .max(start);
        let seen = from.max(behind.1).max(self.read_to(of));
        // As in `resume_at`, the last offset is read again.
        let passed = self.passed.get(&(of.0.to_owned(), of.1));
        let passed = passed.filter(|passed| passed.contains(&from) && passed.end <= end);
        let from = passed.map_or(from, |passed| passed.end - 1);
        Cursor {
            of,
            topic,
            reader: Reader::new(of, from, end, behind.0.map(|last| last.timestamp)),
            behind,
            seen,
        }
    }

    /// Returns whether more is left to read.
    async fn read_page(
        &mut self,
        broker: &mut Broker,
        cursor: &mut Cursor<'_>,
        began: DateTime<Utc>,
    ) -> Result<bool> {
        let Cursor { of, topic, .. } = *cursor;
        let end = topic.bounds[of.1 as usize].1;
        if self.changes.body.is_full() {
            self.upload().await?;
        }
        let page = cursor.reader.next(broker).await?;
        let next = page.first().map_or(end, |record| record.offset);
        self.note_unseen(broker, (of, topic), cursor.seen..next)
            .await?;
        if page.is_empty() {
            let key = (of.0.to_owned(), of.1);
            if cursor.seen < end {
                self.read_to.insert(key.clone(), end);
            }
            // A record that is too large must be reported in each round.
            let after_last = cursor.behind.0.map_or(0, RecordId::next);
            if after_last < end && cursor.reader.skipped().is_none() {
                self.passed.insert(key, after_last..end);
            }
            return Ok(false);
        }
        let chunk = self.changes.body.add(of.1, cursor.behind, page)?;
        cursor.behind = (Some(chunk.last), chunk.last.next());
        cursor.seen = chunk.last.next();
        self.changes.step.resumed = (self.last_round != Round::Succeeded).then_some(began);
        self.changes.add_topic(of.0, topic)?;
        self.changes.step.add(of.0, Change::Records(chunk));
        Ok(cursor.seen < end)
    }

    /// Writes what was read and is not saved yet.
    pub(super) async fn upload(&mut self) -> Result<()> {
        if self.changes.is_empty() {
            return Ok(());
        }
        self.changes.seal(&self.saved);
        let (archive, identity) = (self.archive()?, &self.settings.identity);
        // After a hand-over, these records would be taken for those of the new owner.
        self.is_superseded = self.generation != Some(identity.claim(&archive).await?.current());
        if !self.missed.is_empty() {
            Findings::note(&archive, &self.missed).await?;
            self.missed.clear();
            self.reporter(&archive).missed().await?;
        }
        self.needs_step = self.changes.step.complete != Some(self.began);
        let entry = self
            .changes
            .write(&archive, identity.backup_name.as_deref())
            .await?;
        self.saved
            .apply(&archive, (&entry, None), &self.changes.step)
            .await?;
        self.changes = Changes::default();
        Ok(())
    }
}

/// The first offset that may hold a record that is not saved.
fn resume_at(history: &History, live_end: u64) -> u64 {
    if live_end < history.end {
        // The broker does not run on the volume that a rebuild left a gap in.
        return history.next();
    }
    // A broker counts an offset before it writes the record, and gives it out again if that fails.
    history.next().max(history.end.saturating_sub(1))
}
