//! Reads the next rows of a table, in a transaction that ends before they are published.

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context, Result};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::message::backend::DataRowBody;

use super::catalog::Captured;
use super::config::Config;
use super::connection::{Connection, LOCKED, cells};
use super::description::Description;
use super::login::Lazy;
use super::pgoutput::TypeId;
use super::piece::Piece;
use super::reading::CopyFailure;
use super::reading::{self, MISSING, is_current};
use super::snapshot::Snapshot;
use super::types;
use crate::connector;
use crate::error::TableFailure;
use crate::source::copy::{CHUNK_BYTES, ChunkRows};
use crate::source::event::Pass;
use crate::source::publisher::Publisher;
use crate::source::table::{Change, Table};
use crate::source::table_state::Cursor;

pub(crate) const UNLOCK: &str = "another session to unlock the table";
const INSUFFICIENT_PRIVILEGE: &str = "42501";
const PAUSE: Duration = Duration::from_millis(300);

pub(crate) struct Chunk {
    pub(crate) snapshot: Snapshot,
    pub(crate) table: Table,
    rows: Vec<DataRowBody>,
    /// A table without a visible key is one chunk, whose other rows are read while it is published.
    rest: Option<Piece>,
    /// `None` after the last chunk.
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
    pub(crate) table: &'a Captured,
    pub(crate) cursor: Option<&'a Cursor>,
    pub(crate) limit: &'a mut ChunkRows,
    /// The last chunk needs a row to mark the end with, unless the table is empty.
    pub(crate) is_marked: bool,
    /// Transactions that must have ended.
    pub(crate) after: &'a [u32],
    /// An exported snapshot, instead of a new one.
    pub(crate) shared_snapshot: Option<&'a str>,
}

pub(crate) async fn read(
    session: &mut Lazy,
    config: &Config,
    request: Request<'_>,
) -> Result<Read, CopyFailure> {
    let name = request.table.rule.name();
    let result = read_in_transaction(session, config, request).await;
    if let Some(connection) = &mut session.connection
        && result.as_ref().err().is_none_or(|it| !it.code().is_empty())
    {
        connection.execute("ROLLBACK").await?;
    }
    result.or_else(|error| match error.code() {
        LOCKED => Ok(Read::Locked),
        code if MISSING.contains(&code) => Ok(Read::Altered),
        _ if matches!(error, CopyFailure::Interrupted) => Ok(Read::Altered),
        INSUFFICIENT_PRIVILEGE => Err(error.explain_retry(format!(
            "cannot copy {name}; grant SELECT on it, and give the user BYPASSRLS if it has row security"
        ))),
        _ => Err(error.explain_retry(format!("cannot copy {name}"))),
    })
}

async fn read_in_transaction(
    session: &mut Lazy,
    config: &Config,
    request: Request<'_>,
) -> Result<Read, CopyFailure> {
    let connection = session.get(config).await?;
    let description = &request.table.description;
    let table = layout(connection, config, request.table).await?;
    reading::begin(connection, request.shared_snapshot).await?;
    let snapshot = Snapshot::take(connection).await?;
    if let Some(xid) = request.after.iter().find(|xid| !snapshot.sees(**xid)) {
        return Ok(Read::Unseen(*xid));
    }
    if !is_current(connection, description).await? {
        return Ok(Read::Altered);
    }
    let columns = column_list(&description.columns, |index| table.needs(index));
    let from = from(description);
    if let Some(holder) = session.connection.take_if(|_| !table.has_visible_key()) {
        let mut piece = Piece::open(holder, config, description, &columns, &from).await?;
        let (rows, mut rest) = (piece.next(config).await?, Some(piece));
        if let Some(piece) = rest.take_if(|piece| piece.is_done) {
            piece.close().await;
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
    let (mut rows, bytes) = reading::next_rows(connection).await?;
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
    let is_cut = bytes > CHUNK_BYTES;
    // The lock came after the snapshot. A table that was rewritten in between looks empty.
    if !is_cut && !is_current(connection, description).await? {
        return Ok(Read::Altered);
    }
    // Closing the connection quickly stops a query whose rows are much wider than expected.
    session.connection.take_if(|_| is_cut);
    let cursor = match (last, rows.last()) {
        (Some(last), Some(row)) if is_cut || rows.len() == request.limit.rows => Some(Cursor {
            after: key_of(row, request.table)?,
            last,
        }),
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
        context: &connector::Context,
        config: &Config,
        pass: &mut Pass,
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
            let Some(piece) = &mut self.rest else {
                if self.cursor.is_none() {
                    let last = last.as_ref().map(|row| self.insert(row)).transpose()?;
                    self.table.end_copy(last, pass, publisher).await?;
                }
                return Ok(ControlFlow::Continue(()));
            };
            let result = piece.next(config).await;
            let is_locked = result.as_ref().is_err_and(|error| error.code() == LOCKED);
            if let Some(copy) = &mut context.status.lock().copy {
                copy.waiting_for = is_locked.then(|| UNLOCK.to_owned());
            }
            if !is_locked {
                self.rows = result?;
            } else if !context.pause(PAUSE).await {
                return Ok(ControlFlow::Break(()));
            }
            if let Some(piece) = self.rest.take_if(|piece| piece.is_done) {
                piece.close().await;
            }
        }
    }
}

async fn layout(connection: &mut Connection, config: &Config, table: &Captured) -> Result<Table> {
    let description = &table.description;
    let (columns, topic) = (&description.columns, table.topic.clone());
    let layout = Table::new(&table.rule, topic, columns, &description.key);
    if !config.include_types {
        return Ok(layout);
    }
    let kinds = description.sent().map(|it| TypeId {
        oid: it.type_oid,
        modifier: it.modifier,
    });
    let kinds: Vec<_> = kinds.collect();
    Ok(layout.with_types(types::resolve(connection, &kinds).await?))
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

/// The `FROM` and `WHERE` clauses for a table. More conditions can be appended.
pub(crate) fn from(table: &Description) -> String {
    let filter = table.row_filter.as_deref().unwrap_or("true");
    format!("FROM {} WHERE ({filter})", table.sql_name())
}

/// `None` if the table has no rows.
pub(crate) async fn last_key(
    connection: &mut Connection,
    table: &Description,
) -> Result<Option<Vec<String>>> {
    let (key, order) = (key_list(table, ""), key_list(table, " USING >"));
    let sql = format!("SELECT {key} {} ORDER BY {order} LIMIT 1", from(table));
    Ok(Some(connection.execute(&sql).await?).filter(|key| !key.is_empty()))
}

/// `USING` sorts with the operator that also compares. A type whose operators are not on the search
/// path would otherwise be sorted in one order and compared in another.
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

/// A further condition for [`from`]. The collation of each column applies.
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

fn key_of(row: &DataRowBody, table: &Captured) -> Result<Vec<String>, TableFailure> {
    let (description, row) = (&table.description, cells(row)?);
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
