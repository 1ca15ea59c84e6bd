//! Reads the next rows of a table, in a transaction that ends before they are published.

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context as _, Result};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::message::backend::DataRowBody;

use super::catalog::CapturedTable;
use super::config::Config;
use super::connection::{Connection, LOCK_NOT_AVAILABLE, cells};
use super::copy_steps::CopyFailure;
use super::copy_steps::{self, UNDEFINED_OBJECTS, is_current};
use super::description::Description;
use super::keyless::KeylessScan;
use super::login::LazyConnection;
use super::snapshot::Snapshot;
use super::types;
use crate::context::Context;
use crate::error::TableFailure;
use crate::source::event::CopyPass;
use crate::source::pacing::{CHUNK_BYTES, ChunkLimit};
use crate::source::publisher::Publisher;
use crate::source::table::{Change, Table};
use crate::source::table_state::Cursor;

/// The status says that the copy waits for this.
pub(crate) const UNLOCK: &str = "another session to unlock the table";
const INSUFFICIENT_PRIVILEGE: &str = "42501";
const PAUSE: Duration = Duration::from_millis(300);

pub(crate) struct Chunk {
    pub(crate) snapshot: Snapshot,
    pub(crate) table: Table,
    rows: Vec<DataRowBody>,
    /// A table without a visible key is one chunk, whose other rows are read while it is published.
    rest: Option<KeylessScan>,
    /// Where the next chunk begins, or `None` if this is the last.
    pub(crate) cursor: Option<Cursor>,
}

pub(crate) enum Read {
    Chunk(Box<Chunk>),
    /// The snapshot does not see this transaction yet.
    Unseen(u32),
    Locked,
    /// The table no longer fits its description.
    Altered,
}

pub(crate) struct Request<'a> {
    pub(crate) table: &'a CapturedTable,
    pub(crate) cursor: Option<&'a Cursor>,
    pub(crate) limit: &'a mut ChunkLimit,
    pub(crate) has_types: bool,
    /// The copy's last record must have `metadata.copy.end`, so the last chunk needs a row unless the table
    /// is empty.
    pub(crate) is_marked: bool,
    /// Transactions that must have ended.
    pub(crate) after: &'a [u32],
    /// An exported snapshot, instead of a new one.
    pub(crate) shared_snapshot: Option<&'a str>,
}

/// Reads one chunk, or says what it must wait for.
pub(crate) async fn read(
    session: &mut LazyConnection,
    config: &Config,
    request: Request<'_>,
) -> Result<Read, CopyFailure> {
    let name = request.table.rule.name();
    let result = read_in_transaction(session, config, request).await;
    if let Some(connection) = &mut session.connection
        && result
            .as_ref()
            .err()
            .is_none_or(|it| !it.sqlstate().is_empty())
    {
        connection.execute("ROLLBACK").await?;
    }
    result.or_else(|error| match error.sqlstate() {
        LOCK_NOT_AVAILABLE => Ok(Read::Locked),
        sqlstate if UNDEFINED_OBJECTS.contains(&sqlstate) => Ok(Read::Altered),
        _ if matches!(error, CopyFailure::Interrupted) => Ok(Read::Altered),
        INSUFFICIENT_PRIVILEGE => Err(error.explain_retry(format!(
            "cannot copy {name}; grant SELECT on it, and give the user BYPASSRLS if it has row security"
        ))),
        _ => Err(error.explain_retry(format!("cannot copy {name}"))),
    })
}

async fn read_in_transaction(
    session: &mut LazyConnection,
    config: &Config,
    request: Request<'_>,
) -> Result<Read, CopyFailure> {
    let connection = session.get(config).await?;
    let description = &request.table.description;
    let table = layout(connection, request.table, request.has_types).await?;
    copy_steps::begin(connection, request.shared_snapshot).await?;
    let snapshot = Snapshot::take(connection).await?;
    if let Some(xid) = request.after.iter().find(|xid| !snapshot.sees(**xid)) {
        return Ok(Read::Unseen(*xid));
    }
    if !is_current(connection, description).await? {
        return Ok(Read::Altered);
    }
    let columns = column_list(&description.columns, |index| table.needs(index));
    let from = from_clause(description);
    if !table.has_visible_key()
        && let Some(snapshot_holder) = session.connection.take()
    {
        let mut scan =
            KeylessScan::open(snapshot_holder, config, description, &columns, &from).await?;
        let rows = scan.next(config).await?;
        let mut rest = Some(scan);
        if let Some(scan) = rest.take_if(|scan| scan.is_done) {
            scan.close().await;
        }
        return Ok(Read::Chunk(Box::new(Chunk {
            snapshot,
            table,
            rows,
            rest,
            cursor: None,
        })));
    }
    let connection = session.get(config).await?;
    let last = match request.cursor {
        Some(cursor) => Some(cursor.last.clone()),
        None => last_key(connection, description).await?,
    };
    let range = last.as_deref().map(|last| {
        let after = request.cursor.map(|cursor| &cursor.after[..]);
        range(description, after, last, request.limit.rows)
    });
    let sql = format!("SELECT {columns} {from}{}", range.unwrap_or_default());
    connection.start(&sql).await?;
    let (mut rows, bytes) = copy_steps::next_rows(connection).await?;
    let is_exhausted = rows.is_empty();
    if is_exhausted && request.is_marked {
        // The remaining rows were deleted. Any other one can be published twice, because it has a key.
        connection
            .start(&format!("SELECT {columns} {from} LIMIT 1"))
            .await?;
        while let Some(row) = connection.next_row().await? {
            rows.push(row);
        }
    }
    let is_oversized = bytes > CHUNK_BYTES;
    // The lock came after the snapshot. A table that was rewritten in between looks empty.
    if !is_oversized && !is_current(connection, description).await? {
        return Ok(Read::Altered);
    }
    // Closing the connection quickly stops a query whose rows are much wider than expected.
    if is_oversized {
        session.connection = None;
    }
    let cursor = match (last, rows.last()) {
        (Some(last), Some(row)) if is_oversized || rows.len() == request.limit.rows => {
            Some(Cursor {
                after: key_of(row, request.table)?,
                last,
            })
        }
        _ => None,
    };
    let cursor = cursor.filter(|cursor| !is_exhausted && cursor.after != cursor.last);
    request.limit.adapt(rows.len(), bytes);
    Ok(Read::Chunk(Box::new(Chunk {
        snapshot,
        table,
        rows,
        rest: None,
        cursor,
    })))
}

impl Chunk {
    fn insert<'a>(&self, row: &'a DataRowBody) -> Result<Change<'a>> {
        let mut row = cells(row)?;
        row.truncate(self.table.width());
        Ok(Change::Insert(row))
    }

    /// Publishes the chunk and calls `on_row` for each row. Returns `Break` if the worker stops before
    /// all rows are published.
    pub(crate) async fn publish(
        &mut self,
        context: &Context,
        config: &Config,
        pass: &mut CopyPass,
        publisher: &mut Publisher,
        mut on_row: impl FnMut(),
    ) -> Result<ControlFlow<()>, CopyFailure> {
        // Held back, because it may be the last row of the copy.
        let mut last = None;
        loop {
            for row in std::mem::take(&mut self.rows) {
                if self.rest.is_some() && context.stop.is_cancelled() {
                    return Ok(ControlFlow::Break(()));
                }
                let due = if self.cursor.is_none() {
                    last.replace(row)
                } else {
                    Some(row)
                };
                if let Some(row) = due {
                    self.table
                        .publish(self.insert(&row)?, &mut pass.origin, publisher)
                        .await?;
                }
                on_row();
            }
            let Some(scan) = &mut self.rest else {
                if self.cursor.is_none() {
                    let last = last.as_ref().map(|row| self.insert(row)).transpose()?;
                    self.table.end_copy(last, pass, publisher).await?;
                }
                return Ok(ControlFlow::Continue(()));
            };
            let result = scan.next(config).await;
            let is_locked = result
                .as_ref()
                .is_err_and(|error| error.sqlstate() == LOCK_NOT_AVAILABLE);
            if let Some(copy) = &mut context.status.lock().health.copy {
                copy.waiting_for = is_locked.then(|| UNLOCK.to_owned());
            }
            if !is_locked {
                self.rows = result?;
            } else if !context.pause(PAUSE).await {
                return Ok(ControlFlow::Break(()));
            }
            if let Some(scan) = self.rest.take_if(|scan| scan.is_done) {
                scan.close().await;
            }
        }
    }
}

async fn layout(
    connection: &mut Connection,
    table: &CapturedTable,
    has_types: bool,
) -> Result<Table> {
    let description = &table.description;
    let columns = &description.columns;
    let topic = table.topic.clone();
    let layout = Table::new(&table.rule, topic, columns, &description.key);
    if !has_types {
        return Ok(layout);
    }
    Ok(layout.with_types(types::resolve(connection, &description.type_ids()).await?))
}

/// Selects NULL in place of the columns that are not needed, so that the others keep their index.
pub(crate) fn column_list(columns: &[String], is_needed: impl Fn(usize) -> bool) -> String {
    let expression = |(index, name): (usize, &String)| {
        if is_needed(index) {
            escape_identifier(name)
        } else {
            "NULL".to_owned()
        }
    };
    let list: Vec<_> = columns.iter().enumerate().map(expression).collect();
    list.join(", ")
}

/// The `FROM` and `WHERE` clauses for a table. More conditions can be appended. They select no row once the
/// table's columns have exchanged names, which [`is_current`] then reports.
pub(crate) fn from_clause(table: &Description) -> String {
    let filter = table.row_filter.as_deref().unwrap_or("true");
    let is_current = table.names_are_current();
    format!(
        "FROM {} WHERE (SELECT {is_current}) AND ({filter})",
        table.sql_name()
    )
}

/// The highest key of the table, or `None` if it has no rows.
pub(crate) async fn last_key(
    connection: &mut Connection,
    table: &Description,
) -> Result<Option<Vec<String>>> {
    let key = key_list(table, "");
    let order = key_list(table, " USING >");
    let sql = format!(
        "SELECT {key} {} ORDER BY {order} LIMIT 1",
        from_clause(table)
    );
    Ok(Some(connection.execute(&sql).await?).filter(|key| !key.is_empty()))
}

/// The SQL that limits [`from_clause`] to the next chunk. `USING` sorts with the operator that also compares.
/// A type whose operators are not on the search path would otherwise be sorted in one order and compared in
/// another.
pub(crate) fn range(
    table: &Description,
    after: Option<&[String]>,
    last: &[String],
    limit: usize,
) -> String {
    let after = after.map(|after| compare_key(table, ">", after));
    format!(
        "{}{} ORDER BY {} LIMIT {limit}",
        after.unwrap_or_default(),
        compare_key(table, "<=", last),
        key_list(table, " USING <")
    )
}

/// A further condition for [`from_clause`]. The collation of each column applies.
pub(crate) fn compare_key(table: &Description, operator: &str, key: &[String]) -> String {
    let columns = table.key.iter().filter_map(|name| table.attribute(name));
    let values: Vec<_> = columns
        .zip(key)
        .map(|(column, value)| format!("{}::{}", escape_literal(value), column.sql_type))
        .collect();
    format!(
        " AND ({}) {operator} ({})",
        key_list(table, ""),
        values.join(", ")
    )
}

fn key_list(table: &Description, suffix: &str) -> String {
    let columns = table.key.iter();
    let list: Vec<_> = columns
        .map(|name| escape_identifier(name) + suffix)
        .collect();
    list.join(", ")
}

fn key_of(row: &DataRowBody, table: &CapturedTable) -> Result<Vec<String>, TableFailure> {
    let description = &table.description;
    let row = cells(row)?;
    let value = |name: &String| {
        let index = description.columns.iter().position(|it| it == name);
        let cell = index.and_then(|index| row.get(index));
        let text = cell.context("a row lacks its key: report this bug")?.text();
        text.map(str::to_owned).ok_or_else(|| {
            TableFailure::Permanent(format!(
                "the key column {name} has a value that is not UTF-8: correct the row"
            ))
        })
    };
    description.key.iter().map(value).collect()
}
