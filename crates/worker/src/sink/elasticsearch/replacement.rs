//! Deletes what a whole snapshot has made obsolete, and no truncate has removed.
//!
//! A new source's first snapshot has no truncate, so the rows of an earlier pipeline would stay. So would the
//! logged changes of a table that has got a key since. An index can be shared, so only documents that are stamped
//! with the snapshot's table and database are deleted.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::change::{Note, Table, TableEvent};
use super::notes::Notes;
use super::queries::{self, all_of, any_of, stamp_compares, stamp_is};
use super::stamps::STAMP;

/// Records that follow an end marker can reach other partitions a moment before it reaches its own.
const OVERTAKING_MILLIS: i64 = 1000;

/// A snapshot whose end marker has `copy.replaces`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Replacement {
    begin: String,
    /// The order of the end marker.
    pub(super) end: String,
    /// A document from before this time that sorts after the end marker comes from another pipeline.
    ended_at: i64,
    database: Option<String>,
    is_keyed: bool,
    /// The sink has read the topic from its first offsets.
    has_whole_topic: bool,
    /// The deletion is done, so the note remains only because old documents do.
    pub(super) is_applied: bool,
}

impl Replacement {
    /// Returns `None` unless the event is such an end marker.
    pub(super) fn new(event: &TableEvent, has_whole_topic: bool) -> Option<Self> {
        let marker = event.snapshot.as_ref().filter(|it| it.replaces)?;
        Some(Self {
            begin: marker.begin.clone(),
            end: event.order.clone(),
            // The broker's time is late after a retry, and the source's if its clock is fast.
            ended_at: event.published_at.min(marker.read_at) - OVERTAKING_MILLIS,
            database: event.database.clone(),
            is_keyed: marker.is_keyed,
            has_whole_topic,
            is_applied: false,
        })
    }

    fn older_rows(&self, table: &Table) -> Value {
        all_of(&[
            stamp_is("table", &table.name),
            stamp_compares("order", "lt", &*self.begin),
        ])
    }

    /// The snapshot's own truncates are among these.
    fn older_log(&self, table: &Table) -> Value {
        all_of(&[
            stamp_is("table", &table.log_name()),
            stamp_compares("order", "lte", &*self.end),
        ])
    }

    /// Call it when the sink has passed the snapshot's end in all partitions, and applied its truncate. A sink
    /// that has begun within the snapshot deletes nothing.
    pub(super) async fn apply(
        &mut self,
        notes: &Notes<'_>,
        starts_at_earliest: bool,
    ) -> Result<()> {
        let Notes { cluster, table, .. } = notes;
        let is_whole = (self.has_whole_topic && starts_at_earliest)
            || notes.order(Note::LastTruncate) >= self.begin.as_str();
        let ends_log = self.is_keyed && notes.get(Note::Keyless).is_some();
        if is_whole && let Some(database) = &self.database {
            let mut obsolete = vec![self.older_rows(table)];
            obsolete.extend(ends_log.then(|| self.older_log(table)));
            let query = all_of(&[stamp_is("database", database), any_of(&obsolete)]);
            queries::delete(cluster, &table.index, &table.name, &query).await?;
        } else {
            queries::refresh(cluster, &table.index).await?;
        }
        if ends_log {
            let log = any_of(&[stamp_is("table", &table.log_name()), unstamped_log(table)]);
            // Without this note, the table's later truncates are not logged.
            if !queries::has_any(cluster, &table.index, &log).await? {
                notes.delete(Note::Keyless).await?;
            }
        }
        self.is_applied = true;
        Ok(())
    }

    /// Whether the index has documents of the table that are not from the snapshot or from later changes.
    pub(super) async fn leaves_old_rows(&self, notes: &Notes<'_>) -> Result<bool> {
        let table = notes.table;
        // The sink ignores each change of such a row, because it takes the change for an older one.
        let ahead = all_of(&[
            stamp_is("table", &table.name),
            stamp_compares("order", "gt", &*self.end),
            stamp_compares("published_at", "lt", self.ended_at),
        ]);
        let mut old = vec![self.older_rows(table), ahead];
        if self.is_keyed && notes.get(Note::Keyless).is_some() {
            old.extend([self.older_log(table), unstamped_log(table)]);
        }
        queries::has_any(notes.cluster, &table.index, &any_of(&old)).await
    }
}

/// The changes that were logged without a stamp. Only the default mapping of their `stream` can find them.
fn unstamped_log(table: &Table) -> Value {
    json!({ "bool": {
        "filter": [{ "term": { "stream.keyword": table.name } }],
        "must_not": [{ "exists": { "field": format!("{STAMP}.order") } }],
    } })
}
