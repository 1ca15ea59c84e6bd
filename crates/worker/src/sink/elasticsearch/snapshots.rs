//! Applies truncates, and defers that of a snapshot until the index has all rows of the snapshot. Searches find
//! the old rows meanwhile, and each new row replaces its old one.
//!
//! The end marker of a snapshot is in one partition only. A source publishes it once the broker has all other
//! rows, so those lie before any end of a partition that is read after the marker. A restarted sink does not
//! read the truncate and the marker again, so both are stored in notes before their batch is committed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use anyhow::Result;
use chrono::Utc;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};

use super::change::{Note, Table, TableEvent};
use super::cluster::{Cluster, Request};
use super::index::Template;
use super::notes::Notes;
use super::stamps::{STAMP, Stamp, deleted_index};
use super::truncate;
use crate::broker::{Broker, Partition};
use crate::context::Context;
use crate::sink::entry::Entry;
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
}

impl<'a> Markers<'a> {
    fn add(&mut self, event: &'a TableEvent) {
        let snapshot = event.snapshot.as_ref();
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
    ends: HashMap<Partition, u64>,
    read_at: i64,
}

/// A table that may have a deferred truncate.
#[derive(Default)]
struct Waiting {
    target: Option<Target>,
    problem: Option<&'static str>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<Table, Waiting>,
    searched_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Snapshots {
    /// Only the monitor locks this, so that a broker that does not answer cannot block a write.
    state: Mutex<State>,
    /// The tables whose deferred truncate the monitor may not know yet. The caller of [`Self::begin_write`]
    /// holds this lock while it writes rows, or an old row could be written after a truncate's deletion.
    new: Mutex<BTreeSet<Table>>,
}

/// Keeps deferred truncates from being applied.
pub(super) type WriteGuard<'a> = MutexGuard<'a, BTreeSet<Table>>;

impl Snapshots {
    /// Applies or defers the truncates among `events`, and stores their end markers. It can be repeated.
    pub(super) async fn begin_write(
        &self,
        cluster: &Cluster,
        topic: &str,
        events: impl IntoIterator<Item = &TableEvent>,
    ) -> Result<WriteGuard<'_>> {
        let mut tables = BTreeMap::<_, Markers>::new();
        for event in events {
            if event.is_truncate || event.snapshot.is_some() {
                tables.entry(&event.table).or_default().add(event);
            }
        }
        let mut new = self.new.lock().await;
        for (table, markers) in tables {
            let notes = Notes::read(cluster, table).await?;
            if store(&notes, topic, &markers).await? {
                new.insert(table.clone());
            }
            // This comes last, because it deletes the notes that it supersedes.
            truncate::apply(&notes, markers.truncate).await?;
        }
        Ok(new)
    }

    /// Applies the deferred truncates that are due. Returns the tables whose truncate is stuck.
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
        state.add(std::mem::take(&mut *self.new.lock().await));
        let mut broker = Broker::without_retries(context);
        let mut finished = Vec::new();
        for (table, waiting) in &mut state.waiting {
            let check = self.check(cluster, context, entry, &mut broker, table, waiting);
            if check.await.map_err(log) == Ok(true) {
                finished.push(table.clone());
            }
        }
        state.waiting.retain(|table, _| !finished.contains(table));
        let if_stuck = |(table, waiting): (&Table, &Waiting)| {
            Some(StaleTable {
                table: table.name.clone(),
                cause: waiting.problem?.to_owned(),
            })
        };
        state.waiting.iter().filter_map(if_stuck).collect()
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
        if !target.is_passed(broker, &entry.consumer_group).await? {
            waiting.target = Some(target);
            return Ok(false);
        }
        let snapshot = target.snapshot;
        let _no_writes = self.new.lock().await;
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
        let mut ends = HashMap::new();
        let topic = [snapshot.topic.clone()].into();
        for partition in broker.partitions_of(&topic).await? {
            let end = broker.bounds(&partition).await?.end;
            ends.insert(partition, end);
        }
        Ok(Self {
            snapshot,
            ends,
            read_at,
        })
    }

    /// Whether the group has delivered every record before the ends.
    async fn is_passed(&self, broker: &mut Broker, group: &str) -> Result<bool> {
        for (partition, end) in &self.ends {
            let bounds = broker.bounds(partition).await?;
            let committed = broker.committed(group, partition).await?;
            // Retention can move the start past the group's offset, and a restore can move the end back.
            if committed.unwrap_or(0).max(bounds.start) < bounds.end.min(*end) {
                tracing::debug!("a deferred truncate waits for {partition}");
                return Ok(false);
            }
        }
        Ok(true)
    }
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

/// The tables of this sink that have a deferred truncate. A sink that keeps only logs finds none.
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
