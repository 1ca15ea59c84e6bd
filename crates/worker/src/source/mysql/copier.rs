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
//!
//! Debezium calls this a read-only incremental snapshot.

use std::time::{Duration, Instant};

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::catalog::{MISSING, NO_SUCH_TABLE};
use super::changes::key;
use super::chunk;
use super::connection::{error_code, with_timeout};
use super::copy_steps::CopyFailure;
use super::copy_steps::{INVISIBLE_COMMITS, Outcome, begin, connect, finish, use_stream_position};
use super::dispatcher::{CurrentCopy, LastChange};
use super::dispatcher::{Dispatcher, SnapshotWindow};
use super::keyless::KeylessCopier;
use super::locks::LOCK_TIMEOUT;
use super::select::{Order, Select};
use super::server::{self};
use super::stream::Stream;
use crate::error::{Failure, TableFailure};
use crate::source::event::CopyKind;
use crate::source::event::CopyPass;
use crate::source::pacing::ChunkLimit;
use crate::source::registry::Problems;
use crate::source::selection::SnapshotMode;
use crate::source::table::{Change, Row, Table};
use crate::source::table_state::Event;

const DEADLOCK: u16 = 1213;
/// The user lacks `SELECT` on the table or on a column.
const DENIED: [u16; 2] = [1142, 1143];
/// The schema, a column or the index is missing, or the table is newer than the snapshot.
const REDEFINED: [u16; 5] = [NO_SUCH_TABLE, 1049, 1054, 1176, 1412];
/// A checkpoint waits for the broker, so quick chunks share one.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Copier {
    connection: Conn,
    pass: CopyPass,
    limit: ChunkLimit,
    keyless: KeylessCopier,
    saved_at: Option<Instant>,
}

impl Copier {
    pub(super) async fn open(dispatcher: &Dispatcher<'_>) -> Result<Self> {
        Ok(Self {
            connection: connect(dispatcher).await?,
            // The sequence starts at the current time, so it sorts after all earlier records at a
            // position.
            pass: CopyPass {
                end_replaces_rows: dispatcher.config.snapshot.mode != SnapshotMode::InitialOnly,
                ..CopyPass::new(String::new(), CopyKind::Repeated)
            },
            limit: ChunkLimit::default(),
            keyless: KeylessCopier::default(),
            saved_at: None,
        })
    }

    /// Copies one chunk, or a whole table if it has no key, unless the copy has to wait.
    pub(super) async fn step(&mut self, stream: &mut Stream<'_>) -> Result<(), Failure> {
        // A killed worker may have published a `truncate` or rows at any position up to here, which
        // the new ones must sort after. And the log may still rename or alter the table.
        stream.catch_up().await?;
        stream.dispatcher.tick().await?;
        let Some(table) = self.choose(&mut stream.dispatcher) else {
            return Ok(());
        };
        let outcome = self.copy(stream, &table).await;
        let dispatcher = &mut stream.dispatcher;
        dispatcher.transient.window = None;
        let outcome = match outcome {
            Err(error) => self.recover(dispatcher, &table, error).await?,
            Ok(outcome) => outcome,
        };
        match outcome {
            Outcome::Progress => {
                dispatcher.transient.current.waiting_for = None;
                let is_done = !dispatcher.registry.copying().contains(&table);
                if is_done
                    || self
                        .saved_at
                        .is_none_or(|time| time.elapsed() >= SAVE_INTERVAL)
                {
                    dispatcher.save().await?;
                    self.saved_at = Some(Instant::now());
                }
            }
            Outcome::WaitsFor(what) => {
                dispatcher.transient.current.waiting_for = Some(what);
                dispatcher.flush().await?;
                dispatcher.context.pause(PAUSE).await;
            }
        }
        if dispatcher.context.stop.is_cancelled() {
            return Err(Failure::Shutdown);
        }
        Ok(())
    }

    /// Chooses the table to copy. It switches when a table is done or must wait, so none blocks the
    /// others.
    fn choose(&mut self, dispatcher: &mut Dispatcher<'_>) -> Option<String> {
        let CurrentCopy {
            table: current,
            waiting_for,
        } = &dispatcher.transient.current;
        let mut tables = dispatcher.registry.copying().iter();
        let next = tables
            .clone()
            .find(|table| *table > current || (*table == current && waiting_for.is_none()));
        let next = next.or_else(|| tables.next())?.clone();
        if next != *current {
            tracing::debug!("copying the rows of {next}");
            dispatcher.transient.current = CurrentCopy {
                table: next.clone(),
                waiting_for: None,
            };
            self.limit = ChunkLimit::default();
        }
        Some(next)
    }

    /// Decides whether a failed step ends the copy of its table, makes it wait, or fails the source.
    async fn recover(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        table: &str,
        failure: CopyFailure,
    ) -> Result<Outcome, Failure> {
        // A source that ends could not keep reporting a table that it has left out.
        let may_leave_out = dispatcher.config.snapshot.mode != SnapshotMode::InitialOnly;
        let error = match failure {
            CopyFailure::Permanent(cause) if may_leave_out => {
                return Ok(self.give_up(dispatcher, table, cause).await?);
            }
            CopyFailure::Permanent(cause) | CopyFailure::Source(Failure::Permanent(cause)) => {
                return Err(Failure::Permanent(format!("cannot copy {table}: {cause}")));
            }
            CopyFailure::Source(Failure::Shutdown) => return Err(Failure::Shutdown),
            CopyFailure::Source(Failure::Retriable(error)) => error,
        };
        let what = match error_code(&error) {
            Some(code) if DENIED.contains(&code) && may_leave_out => {
                let cause = format!("the user may not read {table}: grant SELECT on it");
                return Ok(self.give_up(dispatcher, table, cause).await?);
            }
            Some(LOCK_TIMEOUT | DEADLOCK) => {
                format!("a lock on {table} that another session has or waits for")
            }
            Some(code) if REDEFINED.contains(&code) => {
                // The stream also refreshes the table, but only if the DDL's session writes to the log.
                dispatcher.reload(table).await?;
                format!("the end of a change to the definition of {table}")
            }
            _ => return Err(error.context(format!("cannot copy {table}")).into()),
        };
        self.connection.query_drop("ROLLBACK").await?;
        Ok(Outcome::WaitsFor(what))
    }

    /// Reports the copy as failed, so that the source goes on with its other tables.
    async fn give_up(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        table: &str,
        cause: String,
    ) -> Result<Outcome> {
        dispatcher.registry.apply(table, Event::CopyFailed(cause));
        // The query may not have ended.
        self.connection = connect(dispatcher).await?;
        Ok(Outcome::Progress)
    }

    /// If changes have replaced all rows of the last chunk, the newest of them is repeated to mark the end.
    /// Reading again would never end on a table whose only row changes all the time.
    async fn end(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        table: &Table,
        last: Option<Row<'_>>,
        window: SnapshotWindow,
    ) -> Result<(), TableFailure> {
        let pass = &mut self.pass;
        let publisher = &mut dispatcher.publisher;
        if last.is_none()
            && pass.origin.copy.is_some()
            && let Some(LastChange { mapped, change }) = window.newest
            && let Some(layout) = &mapped.layout
        {
            return layout.table.end_copy(Some(change), pass, publisher).await;
        }
        table
            .end_copy(last.map(Change::Insert), pass, publisher)
            .await
    }

    /// Runs the four steps above for one chunk, or copies a table without a usable key as a whole.
    async fn copy(&mut self, stream: &mut Stream<'_>, name: &str) -> Result<Outcome, CopyFailure> {
        let dispatcher = &mut stream.dispatcher;
        if dispatcher.readable(name).is_none() {
            dispatcher.reload(name).await?;
        }
        let Some((captured, table)) = dispatcher.readable(name) else {
            let captured = dispatcher.catalog.tables.get(name);
            let problem = captured.and_then(|table| table.problem.as_deref());
            let problems =
                Problems::from([(name.to_owned(), problem.unwrap_or(MISSING).to_owned())]);
            // If DDL is the cause, it will soon appear in the log and end or restart the copy.
            dispatcher.registry.block(&problems, |_| false);
            dispatcher.registry.apply(name, Event::CopyCancelled);
            return Ok(Outcome::Progress);
        };
        // Records without a key cannot replace each other, and a masked key must not be in a checkpoint.
        let Some(index) = captured.index.as_ref().filter(|_| table.has_visible_key()) else {
            return self
                .keyless
                .copy(stream, &mut self.connection, name, &mut self.pass)
                .await;
        };
        let select = Select::new(captured, &table);
        let order = Order::new(captured, index);
        let mut positions: Vec<_> = index.parts.iter().map(|part| part.position).collect();
        positions.sort_unstable();
        let pending = dispatcher.registry.state(name).copy();
        let cursor = pending.and_then(|copy| copy.cursor.clone());
        if cursor.is_none() {
            // A `truncate` must precede the window, or it would remove the changes that replace dropped
            // rows.
            begin(dispatcher, name, &table, &mut self.pass).await?;
        }
        if !stream.wait_until_visible(&mut self.connection).await? {
            return Ok(Outcome::WaitsFor(INVISIBLE_COMMITS.to_owned()));
        }
        let read = chunk::read(
            &mut self.connection,
            &mut self.limit,
            &select,
            &order,
            cursor,
        );
        let Some(mut chunk) = with_timeout(read).await? else {
            stream
                .dispatcher
                .registry
                .invalidate(name, "its key has changed");
            return Ok(Outcome::Progress);
        };
        let count = chunk.rows.len() as u64;
        let is_last = chunk.cursor.is_none();
        let pending = stream.dispatcher.registry.state(name).copy();
        self.pass.mark(pending.and_then(|copy| copy.id.clone()));
        if count == 0 && self.pass.origin.copy.is_some() {
            // The end needs a row. Any one can be published twice, because it has a key.
            chunk
                .rows
                .extend(with_timeout(chunk::any_row(&mut self.connection, &select)).await?);
        }
        let end = with_timeout(server::log_end(&mut self.connection)).await?;
        let keys = chunk.rows.iter().map(|row| key(row, &positions)).collect();
        stream.dispatcher.open_window(name, keys);
        stream.follow(&end).await?;
        let dispatcher = &mut stream.dispatcher;
        let Some(window) = dispatcher.close_window() else {
            return Ok(Outcome::Progress);
        };
        use_stream_position(dispatcher, &mut self.pass);
        if window.is_changed {
            chunk
                .rows
                .retain(|row| window.keys.contains(&key(row, &positions)));
        }
        let last = chunk.rows.pop_if(|_| is_last);
        for row in chunk.rows {
            table
                .publish(
                    Change::Insert(row),
                    &mut self.pass.origin,
                    &mut dispatcher.publisher,
                )
                .await?;
        }
        if is_last {
            self.end(dispatcher, &table, last, window).await?;
        }
        if let Some(copy) = dispatcher.registry.copy_mut(name) {
            copy.rows += count;
            copy.cursor = chunk.cursor;
        }
        if is_last {
            finish(dispatcher, name);
        }
        Ok(Outcome::Progress)
    }
}
