//! Applies truncates, and defers that of a snapshot until the index has all rows of the snapshot. Searches find
//! the old rows meanwhile, and each new row replaces its old one.
//!
//! The end marker of a snapshot is in one partition only. A source publishes it once the broker has all other
//! rows, so those lie before any end of a partition that is read after the marker. A restarted sink does not
//! read the truncate and the marker again, so both are stored in notes before their batch is committed.
//!
//! The same writes and the same monitor keep the note of what is [`Unfinished`] for a table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use chrono::Utc;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};

use super::change::{Note, Table, TableEvent};
use super::cluster::{Cluster, Request};
use super::ends::Ends;
use super::gap::Gap;
use super::index::Template;
use super::notes::Notes;
use super::replacement::Replacement;
use super::stamps::{STAMP, Stamp, deleted_index};
use super::truncate;
use super::unfinished::Unfinished;
use crate::broker::Broker;
use crate::context::Context;
use crate::sink::destination::Batch;
use crate::sink::entry::{Entry, StartOffset};
use crate::status::StaleTable;

/// A snapshot without a new row for this long is reported.
const STOPPED_MILLIS: i64 = 3_600_000;
/// How far the time in the note of a deferred truncate may lag, so that not every batch writes it.
const ACTIVITY_MILLIS: i64 = 60_000;
/// A search for notes is repeated, because the login may have lacked the privilege for the last one.
const SEARCH_INTERVAL: Duration = Duration::from_mins(10);
/// The most that a search returns by default. A later search finds the rest.
const NOTES_PER_SEARCH: usize = 10_000;
const STOPPED: &str = "its snapshot has stood still for an hour, so the index keeps the rows from before it, deleted ones too: see the source's status, or copy the table again";
const NOT_DELETED: &str =
    "the rows from before its snapshot cannot be deleted from the index: see the sink's last error";

/// What the records of one request say about a table. Each order is the greatest, or empty.
#[derive(Default)]
struct Markers<'a> {
    truncate: &'a str,
    deferred: &'a str,
    ended: &'a str,
    active_at: Option<i64>,
    /// A truncate or the first record of a snapshot, after which the partition has all that the table needs.
    has_beginning: bool,
    /// The newest end marker.
    end: Option<&'a TableEvent>,
}

impl<'a> Markers<'a> {
    fn add(&mut self, event: &'a TableEvent) {
        let snapshot = event.snapshot.as_ref();
        self.has_beginning |= event.is_truncate || snapshot.is_some_and(|it| it.is_first);
        if event.is_truncate {
            // A truncate that ends its snapshot stands for an empty table, so no row follows.
            let newest = match snapshot {
                Some(marker) if !marker.is_end => &mut self.deferred,
                _ => &mut self.truncate,
            };
            *newest = (*newest).max(event.order.as_str());
        }
        if let Some(marker) = snapshot {
            self.active_at = self.active_at.max(Some(marker.read_at));
            if marker.is_end {
                self.ended = self.ended.max(marker.begin.as_str());
                self.end = self.end.filter(|it| it.order > event.order).or(Some(event));
            }
        }
    }
}

/// What the index has noted about the snapshot of a deferred truncate.
#[derive(PartialEq)]
struct Snapshot {
    truncate: String,
    topic: String,
    has_ended: bool,
    active_at: i64,
}

impl Snapshot {
    fn new(notes: &Notes<'_>) -> Option<Self> {
        let deferred = notes.get(Note::DeferredTruncate)?;
        Some(Self {
            truncate: deferred.order.clone(),
            topic: deferred.topic.clone()?,
            // A snapshot that starts over can begin after its truncate.
            has_ended: notes.order(Note::EndedSnapshot) >= deferred.order.as_str(),
            active_at: deferred.active_at?,
        })
    }
}

/// The offsets that the sink must reach: the ends of a snapshot's partitions, read after `snapshot` was.
struct Target {
    snapshot: Snapshot,
    ends: Ends,
    read_at: i64,
}

/// A table that may have a deferred truncate, or anything else unfinished.
#[derive(Default)]
struct Waiting {
    target: Option<Target>,
    problem: Option<&'static str>,
    /// The table's note as it was last read.
    unfinished: Unfinished,
    /// The ends of the partitions, read after `unfinished` was.
    ends: Option<Ends>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<Table, Waiting>,
    searched_at: Option<Instant>,
}

/// What the writes remember.
#[derive(Default)]
pub(super) struct Writes {
    /// The tables with notes that the monitor may not know yet.
    new: BTreeSet<Table>,
    /// The tables that were checked for a [`Gap`].
    seen: BTreeSet<Table>,
}

impl Writes {
    /// Makes the monitor read the table's notes.
    pub(super) fn watch(&mut self, table: &Table) {
        self.new.insert(table.clone());
    }
}

#[derive(Default)]
pub(super) struct Snapshots {
    /// Only the monitor locks this, so that a broker that does not answer cannot block a write.
    state: Mutex<State>,
    /// The caller of [`Self::begin_write`] holds this lock while it writes rows, or an old row could be written
    /// after a truncate's deletion.
    writes: Mutex<Writes>,
}

/// Keeps deferred truncates from being applied.
pub(super) type WriteGuard<'a> = MutexGuard<'a, Writes>;

impl Snapshots {
    /// Applies or defers the truncates among `events`, and stores their end markers. It can be repeated.
    pub(super) async fn begin_write(
        &self,
        cluster: &Cluster,
        batch: &Batch,
        events: &[TableEvent],
    ) -> Result<WriteGuard<'_>> {
        let topic = &batch.partition.topic;
        let mut writes = self.writes.lock().await;
        let mut tables = BTreeMap::<_, Markers>::new();
        let mut unseen = BTreeSet::new();
        for event in events {
            // A log has no rows that could be missing.
            let may_have_gap = !batch.expired.is_empty()
                && (event.has_key || event.is_truncate)
                && !writes.seen.contains(&event.table);
            if may_have_gap {
                unseen.insert(&event.table);
            }
            if event.is_truncate || event.snapshot.is_some() || may_have_gap {
                tables.entry(&event.table).or_default().add(event);
            }
        }
        for (table, markers) in tables {
            let notes = Notes::read(cluster, table).await?;
            let is_unseen = unseen.contains(table);
            let unfinished = note_unfinished(&notes, batch, &markers, is_unseen).await?;
            if store(&notes, topic, &markers).await? || !unfinished.is_empty() {
                writes.watch(table);
            }
            if is_unseen {
                writes.seen.insert(table.clone());
            }
            // This comes last, because it deletes the notes that it supersedes.
            truncate::apply(&notes, markers.truncate).await?;
        }
        Ok(writes)
    }

    /// Applies the deferred truncates that are due. Returns the tables that are stale.
    pub(super) async fn finish(
        &self,
        cluster: &Cluster,
        template: &Template,
        context: &Context,
        entry: &Entry,
    ) -> Vec<StaleTable> {
        let state = &mut *self.state.lock().await;
        // The delivery talks to the same servers, and reports why they are unavailable.
        let log = |error: anyhow::Error| {
            let error = context.status.redactor.full_message(&error);
            tracing::debug!("cannot check the deferred truncates: {error}");
        };
        if (state.searched_at).is_none_or(|it| it.elapsed() > SEARCH_INTERVAL)
            && let Ok(found) = search(cluster, template, entry).await.map_err(log)
        {
            state.add(found);
            state.searched_at = Some(Instant::now());
        }
        state.add(std::mem::take(&mut self.writes.lock().await.new));
        let mut broker = Broker::without_retries(context);
        let mut finished = Vec::new();
        for (table, waiting) in &mut state.waiting {
            let check = self.check(cluster, context, entry, &mut broker, table, waiting);
            let is_truncated = check.await.map_err(log) == Ok(true);
            if is_truncated {
                waiting.problem = None;
            }
            let advance = self.advance(cluster, context, entry, &mut broker, table, waiting);
            if advance.await.map_err(log) == Ok(true) && is_truncated {
                finished.push(table.clone());
            }
        }
        state.waiting.retain(|table, _| !finished.contains(table));
        let if_stale = |(table, waiting): (&Table, &Waiting)| {
            Some(StaleTable {
                table: table.name.clone(),
                cause: waiting.problem.or(waiting.unfinished.cause())?.to_owned(),
            })
        };
        state.waiting.iter().filter_map(if_stale).collect()
    }

    /// Returns true if the table has no deferred truncate any more.
    async fn check(
        &self,
        cluster: &Cluster,
        context: &Context,
        entry: &Entry,
        broker: &mut Broker,
        table: &Table,
        waiting: &mut Waiting,
    ) -> Result<bool> {
        let Some(snapshot) = Snapshot::new(&Notes::read(cluster, table).await?) else {
            return Ok(true);
        };
        let target = match waiting.target.take() {
            Some(target) if target.snapshot == snapshot => target,
            Some(_) => {
                waiting.problem = None;
                Target::read(broker, snapshot).await?
            }
            None => Target::read(broker, snapshot).await?,
        };
        if !target
            .ends
            .are_passed(broker, &entry.consumer_group)
            .await?
        {
            waiting.target = Some(target);
            return Ok(false);
        }
        let snapshot = target.snapshot;
        let _no_writes = self.writes.lock().await;
        let notes = Notes::read(cluster, table).await?;
        // The records up to the target can have brought more rows, the end or a later truncate.
        if Snapshot::new(&notes).as_ref() != Some(&snapshot) {
            waiting.problem = None;
            return Ok(false);
        }
        if !snapshot.has_ended {
            let has_stopped = target.read_at - snapshot.active_at > STOPPED_MILLIS;
            waiting.problem = has_stopped.then_some(STOPPED);
            return Ok(false);
        }
        let apply = async {
            truncate::apply(&notes, &snapshot.truncate).await?;
            notes.delete(Note::DeferredTruncate).await
        };
        apply.await.inspect_err(|error| {
            context.status.error(error);
            waiting.problem = Some(NOT_DELETED);
        })?;
        Ok(true)
    }

    /// Returns true if nothing else is unfinished for the table.
    async fn advance(
        &self,
        cluster: &Cluster,
        context: &Context,
        entry: &Entry,
        broker: &mut Broker,
        table: &Table,
        waiting: &mut Waiting,
    ) -> Result<bool> {
        let notes = Notes::read(cluster, table).await?;
        let mut unfinished = Unfinished::of(&notes)?;
        if unfinished != waiting.unfinished {
            waiting.unfinished = unfinished.clone();
            waiting.ends = None;
        }
        let Some(topic) = notes.get(Note::Unfinished).and_then(|it| it.topic.as_ref()) else {
            return Ok(true);
        };
        if unfinished.depends_on_other_partitions() {
            let ends = match &mut waiting.ends {
                Some(ends) => ends,
                unread => unread.insert(Ends::read(broker, topic).await?),
            };
            if !ends.are_passed(broker, &entry.consumer_group).await? {
                return Ok(false);
            }
        }
        let _no_writes = self.writes.lock().await;
        let notes = Notes::read(cluster, table).await?;
        // The records up to the ends can have brought a truncate or another snapshot.
        if Unfinished::of(&notes)? != unfinished {
            return Ok(false);
        }
        let starts_at_earliest = matches!(entry.start_offset, StartOffset::Earliest);
        let advanced = unfinished.advance(&notes, starts_at_earliest).await;
        advanced.inspect_err(|error| {
            context.status.error(error);
            waiting.problem = Some(NOT_DELETED);
        })?;
        unfinished.store(&notes, topic).await?;
        waiting.unfinished = unfinished;
        Ok(waiting.unfinished.is_empty())
    }
}

impl State {
    fn add(&mut self, tables: impl IntoIterator<Item = Table>) {
        for table in tables {
            self.waiting.entry(table).or_default();
        }
    }
}

impl Target {
    async fn read(broker: &mut Broker, snapshot: Snapshot) -> Result<Self> {
        let read_at = Utc::now().timestamp_millis();
        Ok(Self {
            ends: Ends::read(broker, &snapshot.topic).await?,
            snapshot,
            read_at,
        })
    }
}

/// Updates what is unfinished for a table, and returns it. `is_unseen`: this run has had no record of it before.
async fn note_unfinished(
    notes: &Notes<'_>,
    batch: &Batch,
    markers: &Markers<'_>,
    is_unseen: bool,
) -> Result<Unfinished> {
    let mut unfinished = Unfinished::of(notes)?;
    if is_unseen && unfinished.gap.is_none() {
        unfinished.gap = Gap::find(notes, &batch.expired).await?;
    }
    if markers.has_beginning
        && let Some(gap) = &mut unfinished.gap
    {
        gap.partitions.remove(&batch.partition.index);
    }
    let has_whole_topic = batch.expired.is_empty();
    if let Some(new) = markers.end.and_then(|it| Replacement::new(it, has_whole_topic))
        // The end of an earlier snapshot can come late, through another partition.
        && (unfinished.replacement.as_ref()).is_none_or(|old| old.is_applied || old.end < new.end)
    {
        unfinished.replacement = Some(new);
    }
    unfinished.store(notes, &batch.partition.topic).await?;
    Ok(unfinished)
}

/// Updates the notes of a table's snapshot. Returns whether the table may have a deferred truncate.
async fn store(notes: &Notes<'_>, topic: &str, markers: &Markers<'_>) -> Result<bool> {
    let table = notes.table;
    if markers.ended > notes.order(Note::EndedSnapshot) {
        let stamp = table.stamp(markers.ended);
        notes.put(Note::EndedSnapshot, &stamp).await?;
    }
    let stored = notes.order(Note::DeferredTruncate);
    let order = markers.deferred.max(stored);
    if order <= notes.order(Note::LastTruncate) {
        return Ok(false);
    }
    let noted_at = notes
        .get(Note::DeferredTruncate)
        .and_then(|it| it.active_at);
    if order > stored || markers.active_at > noted_at.map(|it| it + ACTIVITY_MILLIS) {
        let stamp = Stamp {
            topic: Some(topic.to_owned()),
            active_at: markers.active_at,
            ..table.stamp(order)
        };
        notes.put(Note::DeferredTruncate, &stamp).await?;
    }
    Ok(true)
}

/// The tables of this sink with notes for the monitor. A sink that keeps only logs finds none.
async fn search(cluster: &Cluster, template: &Template, entry: &Entry) -> Result<Vec<Table>> {
    const NO_INDEX: [u16; 2] = [403, 404];
    let indices = deleted_index(&template.pattern());
    let query = json!({ "exists": { "field": format!("{STAMP}.topic") } });
    let body = json!({ "query": query, "size": NOTES_PER_SEARCH });
    let refresh = [indices.as_str(), "_refresh"];
    let refresh = Request::post(&refresh, &[], String::new());
    let Ok(IgnoredAny) = cluster.send_expecting(&refresh, &NO_INDEX).await? else {
        return Ok(Vec::new());
    };
    let search = [indices.as_str(), "_search"];
    let search = Request::post(&search, &[], body.to_string());
    let found = cluster.send_expecting(&search, &NO_INDEX).await?;
    let found: Value = found.unwrap_or_default();
    // The pattern can match the indices of other sinks too, so a note is only used to name a table.
    let own = |hit: &Value| {
        let stamp = &hit["_source"][STAMP];
        let topic = stamp["topic"].as_str()?.to_owned();
        let name = stamp["table"].as_str()?.to_owned();
        let index = template.name_for_table(&topic, &name).ok()?;
        entry.reads(&topic).then_some(Table { index, name })
    };
    let hits = found["hits"]["hits"].as_array().into_iter().flatten();
    Ok(hits.filter_map(own).collect())
}
