//! What `verify` and the other commands need from the database of a CDC source. Nothing here changes the database.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::Result;
use async_trait::async_trait;

use crate::context::Context;

pub(crate) struct MaskedColumn {
    pub(crate) name: String,
    /// The text that records have in place of the value.
    pub(crate) mask: String,
}

/// A captured table, as its records show it.
pub(crate) struct Table {
    /// The `stream` of its records.
    pub(crate) name: String,
    pub(crate) topic: String,
    /// The columns that are neither masked nor excluded.
    pub(crate) columns: Vec<String>,
    pub(crate) masks: Vec<MaskedColumn>,
    /// The columns by which the source tells rows apart, including masked and excluded ones.
    pub(crate) key: Vec<String>,
    /// Whether updates and deletes include the whole old row.
    pub(crate) logs_old_rows: bool,
    pub(crate) sql_name: String,
    /// The condition for the rows that the source publishes.
    pub(crate) row_filter: Option<String>,
}

/// Which transactions a read of a table has seen.
pub(crate) trait Visibility: Send + Sync {
    /// Whether the read saw the transaction with this ID. IDs wrap around, so it must be recent.
    fn sees(&self, transaction_id: u32) -> bool;
}

pub(crate) type Snapshot = Box<dyn Visibility>;

/// Tests whether the `log_position` in the source's status has reached a target position.
pub(crate) type ReachedTest = Box<dyn Fn(&str) -> bool + Send>;

/// Gets the values of each row, in the order of [`Table::columns`].
pub(crate) type Visitor<'a> = dyn FnMut(&[Option<&str>]) -> Result<()> + Send + 'a;

// These complete the sentence "TABLE: not compared, because …".
pub(crate) const UNREADABLE: &str = "it cannot be read";
pub(crate) const ALTERED: &str = "it was altered meanwhile";
pub(crate) const CANCELLED_FOR_DDL: &str = "another session waits for a lock on it";

#[async_trait]
pub(crate) trait Database: Sync {
    /// The tables that the settings ask for: those that can be compared, and why the others cannot.
    async fn tables(&self, context: &Context) -> Result<(Vec<Table>, BTreeMap<String, String>)>;

    /// Returns a target position that is after every commit visible to queries so far.
    async fn log_end(&self) -> Result<ReachedTest>;

    /// Reads all rows at one point in time. If it returns no snapshot, the read saw every change
    /// published before it. Fails rather than block a statement of the application.
    async fn scan(&self, table: &Table, visit: &mut Visitor<'_>) -> Result<Option<Snapshot>>;

    /// Reads each row once, in short reads with pauses, and returns the snapshot of the first. A table
    /// without a usable key is read as by [`Self::scan`].
    async fn scan_throttled(
        &self,
        table: &Table,
        visit: &mut Visitor<'_>,
    ) -> Result<Option<Snapshot>>;

    /// Fails if the source is known not to capture a table whose copy the user requests.
    async fn check_request(&self, _context: &Context, _table: &str) -> Result<()> {
        Ok(())
    }

    /// Tells the running source the result of a comparison.
    fn report_comparison(&self, table: &str, is_equal: bool, began: Instant);

    /// The text whose hash is part of the name of the source's checkpoint topic.
    fn identity(&self) -> &str;
}
