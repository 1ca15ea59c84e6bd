//! Copies the existing rows of tables while the stream goes on. It writes nothing to the database.
//!
//! A chunk is one short query for the next range of keys:
//!
//! 1. The source waits until a query sees every change that it has published.
//! 2. It reads the rows, and then the end of the log. The rows have no change after that position.
//! 3. It follows the log to that position, and drops each row whose key occurs in a change on the way.
//!    The change has the whole row, and may be newer than what was read.
//! 4. It publishes the other rows there. They are exactly what the table held at that position.
//!
//! So the records are right in the order of their positions and in that of their partitions, however
//! often a kill repeats a step. An update that moves a row out of the remaining range has the whole
//! row too, and so has an insert after the highest key, at which the copy ends.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::catalog::NO_SUCH_TABLE;
use super::changes::key;
use super::connection::{error_code, in_time};
use super::copying::{COMMITS, Outcome, begin, connect, finish, move_to_stream};
use super::locks::LOCK_TIMEOUT;
use super::output::{Output, Window, readings};
use super::piece::Piece;
use super::select::{self, Order, Select};
use super::server::{self};
use super::stream::{Stopping, Stream};
use crate::source::copy::{CHUNK_BYTES, ChunkRows, Cursor};
use crate::source::event::Pass;
use crate::source::table::{Cell, Change, Row};

const DEADLOCK: u16 = 1213;
/// The schema, a column or the index is missing, or the table is newer than the snapshot.
const REDEFINED: [u16; 5] = [NO_SUCH_TABLE, 1049, 1054, 1176, 1412];
/// A checkpoint waits for the broker, so quick chunks share one.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Copier {
    connection: Conn,
    pass: Pass,
    limit: ChunkRows,
    piece: Piece,
    saved_at: Option<Instant>,
}

/// The rows of one query.
struct Chunk {
    rows: Vec<Row<'static>>,
    /// `None` if no row is left.
    cursor: Option<Cursor>,
}

impl Copier {
    pub(super) async fn open(output: &Output<'_>) -> Result<Self> {
        Ok(Self {
            connection: connect(output).await?,
            // The sequence starts at the current time, so it sorts after all earlier records at a
            // position.
            pass: Pass::new(String::new(), false),
            limit: ChunkRows::default(),
            piece: Piece::default(),
            saved_at: None,
        })
    }

    /// Copies one chunk, or a whole table if it has no key, unless the copy has to wait.
    pub(super) async fn step(&mut self, stream: &mut Stream<'_>) -> Result<()> {
        // A killed worker may have published a `truncate` or rows at any position up to here, which
        // the new ones must sort after. And the log may still rename or alter the table.
        stream.catch_up().await?;
        stream.output.tick().await?;
        let Some(table) = self.choose(&mut stream.output) else {
            return Ok(());
        };
        let outcome = self.copy(stream, &table).await;
        let output = &mut stream.output;
        output.notes.window = None;
        let outcome = match outcome {
            Err(error) => self.recover(output, &table, error).await?,
            Ok(outcome) => outcome,
        };
        match outcome {
            Outcome::Progress => {
                output.notes.current.1 = None;
                let is_done = !output.progress.state.copies.pending.contains_key(&table);
                if is_done
                    || self
                        .saved_at
                        .is_none_or(|time| time.elapsed() >= SAVE_INTERVAL)
                {
                    output.save().await?;
                    self.saved_at = Some(Instant::now());
                }
            }
            Outcome::WaitsFor(what) => {
                output.notes.current.1 = Some(what);
                output.flush().await?;
                output.context.pause(PAUSE).await;
            }
        }
        if output.context.stop.is_cancelled() {
            return Err(Stopping.into());
        }
        Ok(())
    }

    /// Chooses the table to copy. It switches when a table is done or must wait, so none blocks the
    /// others.
    fn choose(&mut self, output: &mut Output<'_>) -> Option<String> {
        let (current, waiting_for) = &output.notes.current;
        let mut tables = output.progress.state.copies.pending.keys();
        let next = tables
            .clone()
            .find(|table| *table > current || (*table == current && waiting_for.is_none()));
        let next = next.or_else(|| tables.next())?.clone();
        if next != *current {
            tracing::debug!("copying the rows of {next}");
            (output.notes.current, self.limit) = ((next.clone(), None), ChunkRows::default());
        }
        Some(next)
    }

    async fn recover(
        &mut self,
        output: &mut Output<'_>,
        table: &str,
        error: anyhow::Error,
    ) -> Result<Outcome> {
        let what = match error_code(&error) {
            Some(LOCK_TIMEOUT | DEADLOCK) => {
                format!("a lock on {table} that another session has or waits for")
            }
            Some(code) if REDEFINED.contains(&code) => {
                // The stream also refreshes the table, but only if the DDL's session writes to the log.
                refresh(output, table).await?;
                format!("the end of a change to the definition of {table}")
            }
            _ => return Err(error.context(format!("cannot copy {table}"))),
        };
        self.connection.query_drop("ROLLBACK").await?;
        Ok(Outcome::WaitsFor(what))
    }

    async fn copy(&mut self, stream: &mut Stream<'_>, name: &str) -> Result<Outcome> {
        let output = &mut stream.output;
        if output
            .catalog
            .tables
            .get(name)
            .is_none_or(|table| table.problem.is_some())
        {
            refresh(output, name).await?;
        }
        let captured = output.catalog.tables.get(name);
        let Some(captured) = captured.filter(|table| table.problem.is_none()) else {
            let problem = captured.and_then(|table| table.problem.clone());
            // If DDL is the cause, it will soon appear in the log and end or restart the copy.
            output.progress.state.copies.pending.remove(name);
            output.progress.state.copied.remove(name);
            output.doubt(
                name,
                &problem
                    .unwrap_or_else(|| "it is missing, or the user lacks SELECT on it".to_owned()),
            );
            return Ok(Outcome::Progress);
        };
        let table = captured.table(
            output.filter.topic(&captured.rule),
            output.config.include_types,
        )?;
        // Records without a key cannot replace each other, and a masked key must not be in a checkpoint.
        let Some(index) = captured.index.as_ref().filter(|_| table.has_visible_key()) else {
            return self
                .piece
                .copy(stream, &mut self.connection, name, &mut self.pass)
                .await;
        };
        let (select, order) = (Select::new(captured, &table), Order::new(captured, index));
        let mut positions: Vec<_> = index.parts.iter().map(|(position, _)| *position).collect();
        positions.sort_unstable();
        let pending = output.progress.state.copies.pending.get(name);
        let cursor = pending.and_then(|copy| copy.cursor.clone());
        if cursor.is_none() {
            // A `truncate` must precede the window, or it would remove the changes that replace dropped
            // rows.
            begin(output, name, &table, &mut self.pass).await?;
        }
        if !stream.settle(&mut self.connection).await? {
            return Ok(Outcome::WaitsFor(COMMITS.to_owned()));
        }
        let Some(chunk) = in_time(self.read(&select, &order, cursor)).await? else {
            stream.output.invalidate(name, "its key has changed");
            return Ok(Outcome::Progress);
        };
        let end = in_time(server::log_end(&mut self.connection)).await?;
        stream.output.notes.window = Some(Window {
            table: name.to_owned(),
            keys: chunk.rows.iter().map(|row| key(row, &positions)).collect(),
            ..Window::default()
        });
        stream.follow(&end).await?;
        let output = &mut stream.output;
        let Some(window) = output.notes.window.take().filter(|window| !window.is_void) else {
            return Ok(Outcome::Progress);
        };
        move_to_stream(output, &mut self.pass);
        let count = chunk.rows.len() as u64;
        for row in chunk.rows {
            if !window.is_changed || window.keys.contains(&key(&row, &positions)) {
                table
                    .publish(
                        Change::Insert(row),
                        &mut self.pass.origin,
                        &mut output.publisher,
                    )
                    .await?;
            }
        }
        let is_last = chunk.cursor.is_none();
        if let Some(copy) = output.progress.state.copies.pending.get_mut(name) {
            copy.rows += count;
            copy.cursor = chunk.cursor;
        }
        if is_last {
            finish(output, name);
        }
        Ok(Outcome::Progress)
    }

    /// Reads all rows before any is published, so that a slow broker does not keep the query open.
    /// Returns `None` if the cursor does not fit the key.
    async fn read(
        &mut self,
        select: &Select,
        order: &Order,
        cursor: Option<Cursor>,
    ) -> Result<Option<Chunk>> {
        let mut chunk = Chunk {
            rows: Vec::new(),
            cursor: None,
        };
        let mut cursor = match cursor {
            Some(cursor) => cursor,
            None => match self
                .connection
                .query_first::<mysql_async::Row, _>(select.last_key(order))
                .await?
            {
                Some(row) => Cursor {
                    after: Vec::new(),
                    last: select::key(row.unwrap())?,
                },
                None => return Ok(Some(chunk)),
            },
        };
        let Some(sql) = select.chunk(order, &cursor.after, &cursor.last, self.limit.0) else {
            // Without a saved cursor, the key was just read, so a retry would fail in the same way.
            return (!cursor.after.is_empty())
                .then_some(None)
                .context("its key is unreadable: report this bug");
        };
        let statement = self.connection.prep(sql).await?;
        let (mut result, mut bytes) = (self.connection.exec_iter(&statement, ()).await?, 0);
        while bytes < CHUNK_BYTES
            && let Some(row) = result.next().await?
        {
            let cells;
            (cells, cursor.after) = select.cells_and_key(row)?;
            let size = |cell: &Cell<'_>| size_of::<Cell<'_>>() + cell.text().map_or(0, str::len);
            bytes += cells.iter().map(size).sum::<usize>();
            chunk.rows.push(cells);
        }
        result.drop_result().await?;
        self.connection.close(statement).await?;
        if bytes >= CHUNK_BYTES || chunk.rows.len() == self.limit.0 {
            chunk.cursor = Some(cursor);
        }
        self.limit.adapt(chunk.rows.len(), bytes);
        Ok(Some(chunk))
    }
}

async fn refresh(output: &mut Output<'_>, table: &str) -> Result<()> {
    for name in readings(table) {
        let Output {
            catalog,
            connection,
            server,
            filter,
            ..
        } = output;
        in_time(catalog.refresh(connection, server, filter, &name)).await?;
    }
    Ok(())
}
