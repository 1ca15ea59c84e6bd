//! Tracks which tables a CDC source has to copy, and its progress. Used for all databases.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use serde::{Deserialize, Serialize};

use super::command;
use super::event::CopyId;
use super::selection::SnapshotMode;
use crate::connector::Context;
use crate::status::{CopyProgress, StaleTable};

/// A chunk ends with the row that exceeds this size.
pub(crate) const CHUNK_BYTES: usize = 4 << 20;
const MAX_CHUNK_ROWS: usize = 8192;

/// The copy state in a checkpoint. Tables are identified by their `stream` name.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Copies {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pending: BTreeMap<String, Pending>,
    /// The tables that differ from their topic and are not copied automatically, each with the cause.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) stale: BTreeMap<String, String>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Pending {
    pub(crate) rows: u64,
    /// If `None`, the copy starts at the first row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<Cursor>,
    /// Set once a copy with marks has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<CopyId>,
}

/// The range of keys that is left. Only the database compares keys, because of collations.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The last key that was copied.
    pub(crate) after: Vec<String>,
    /// The highest key when the copy began. Later rows arrive as changes, so the copy has an end.
    pub(crate) last: Vec<String>,
}

impl Copies {
    /// Copies the table from its beginning, in any snapshot mode.
    pub(crate) fn request(&mut self, table: &str) {
        self.pending.insert(table.to_owned(), Pending::default());
    }

    /// Handles a table whose rows were added or removed without an entry in the database's log.
    pub(crate) fn invalidate(
        &mut self,
        context: &Context,
        mode: SnapshotMode,
        table: &str,
        cause: &str,
    ) {
        if mode != SnapshotMode::Never || self.pending.contains_key(table) {
            tracing::warn!("{table} is copied again, because {cause}");
            self.request(table);
        } else {
            self.mark_stale(context, table, cause);
        }
    }

    pub(crate) fn mark_stale(&mut self, context: &Context, table: &str, cause: &str) {
        if !self.stale.contains_key(table) {
            let command = command::copy(context, table);
            context.status.error(&anyhow!(
                "the records of {table} differ from the table, because {cause}; to copy it again, run `{command}`"
            ));
            self.stale.insert(table.to_owned(), cause.to_owned());
        }
    }

    pub(crate) fn finish(&mut self, table: &str) {
        self.pending.remove(table);
        self.stale.remove(table);
    }

    /// Forgets the tables that are no longer captured.
    pub(crate) fn retain(&mut self, is_captured: impl Fn(&str) -> bool) {
        self.pending.retain(|table, _| is_captured(table));
        self.stale.retain(|table, _| is_captured(table));
    }

    /// The entry in the status while `table` is copied.
    pub(crate) fn progress(&self, table: &str) -> Option<CopyProgress> {
        Some(CopyProgress {
            table: table.to_owned(),
            rows: self.pending.get(table)?.rows,
            estimated_rows: None,
            tables_left: self.pending.len(),
            waiting_for: None,
        })
    }

    pub(crate) fn stale_tables(&self) -> Vec<StaleTable> {
        let entry = |(table, cause): (&String, &String)| StaleTable {
            table: table.clone(),
            cause: cause.clone(),
        };
        self.stale.iter().map(entry).collect()
    }
}

/// The pause before a copy that was already repeated `count` times, so that it cannot flood the topic.
pub(crate) fn pause_before_repeat(count: u32) -> Duration {
    Duration::from_secs(4_u64.saturating_pow(count)).min(Duration::from_hours(1))
}

/// Pauses after a read of a scheduled comparison, which so keeps one session busy half of the time at most.
pub(crate) async fn rest_after(read: Duration) {
    tokio::time::sleep(read.max(Duration::from_millis(20))).await;
}

/// The `LIMIT` of the next chunk. It starts low, because the width of the rows is unknown.
#[derive(Clone, Copy)]
pub(crate) struct ChunkRows(pub(crate) usize);

impl Default for ChunkRows {
    fn default() -> Self {
        Self(64)
    }
}

impl ChunkRows {
    /// Aims at half of [`CHUNK_BYTES`], so that a chunk rarely has to be cut short.
    pub(crate) fn adapt(&mut self, rows: usize, bytes: usize) {
        let fitting = rows * (CHUNK_BYTES / 2) / bytes.max(1);
        self.0 = fitting.min(self.0 * 4).clamp(1, MAX_CHUNK_ROWS);
    }
}
