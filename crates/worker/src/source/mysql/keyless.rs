//! Copies a table that has no usable key, with one query. The stream pauses meanwhile.
//!
//! Without a key, a row that is both in the copy and in a change would count twice. So the copy needs
//! the exact position of its snapshot. MariaDB tells it. MySQL does not, so the source reads the end
//! of the log before and after it takes the snapshot, and tries again if the table changed between them.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::captured::sql_name;
use super::config::Config;
use super::connection::is_driver_error;
use super::connection::{error_code, with_timeout};
use super::copy_steps::CopyFailure;
use super::copy_steps::{INVISIBLE_COMMITS, Outcome, begin, connect, finish, use_stream_position};
use super::dispatcher::Dispatcher;
use super::locks::{LOCK_TIMEOUT, wait_for_ddl};
use super::select::Select;
use super::server::{self, Position, Server};
use super::stream::Stream;
use super::visibility;
use crate::error::Failure;
use crate::source::event::CopyPass;
use crate::source::pacing::pause_before_repeat;
use crate::source::table::Change;

const SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
const DENIED: [u16; 2] = [1044, 1142];
/// The copy tries a table lock at the second attempt, and then once in this many attempts.
const ATTEMPTS: u32 = 10;
/// A copy that ends sooner needs no second connection.
const WATCH_DELAY: Duration = Duration::from_millis(100);

/// How often DDL has interrupted the copy of a table, and when it may begin again.
struct Interruptions {
    count: u32,
    due: Instant,
}

/// A snapshot sees every commit before `low`, and none after `high`.
struct Watermarks {
    low: Position,
    high: Position,
}

/// How the query for all rows has ended.
#[derive(PartialEq)]
enum Scan {
    Complete,
    /// DDL has dropped or altered the table, or has waited for the query.
    Interrupted,
}

#[derive(Default)]
pub(super) struct KeylessCopier {
    /// The attempts that have failed, by table.
    failures: HashMap<String, u32>,
    /// The copies that DDL has interrupted, by table.
    interruptions: HashMap<String, Interruptions>,
}

impl KeylessCopier {
    pub(super) async fn copy(
        &mut self,
        stream: &mut Stream<'_>,
        connection: &mut Conn,
        name: &str,
        pass: &mut CopyPass,
    ) -> Result<Outcome, CopyFailure> {
        if self
            .interruptions
            .get(name)
            .is_some_and(|it| Instant::now() < it.due)
        {
            return Ok(Outcome::WaitsFor(format!(
                "a retry, because DDL has interrupted the copy of {name}, which has no usable key"
            )));
        }
        if !stream.wait_until_visible(connection).await? {
            return Ok(Outcome::WaitsFor(INVISIBLE_COMMITS.to_owned()));
        }
        let failures = self.failures.entry(name.to_owned()).or_default();
        let may_lock = *failures % ATTEMPTS == 1;
        let Some(Watermarks { low, high }) = with_timeout(begin_snapshot(
            &stream.dispatcher,
            connection,
            name,
            may_lock,
        ))
        .await?
        else {
            return Ok(Outcome::WaitsFor(INVISIBLE_COMMITS.to_owned()));
        };
        stream.follow(&low).await?;
        stream.dispatcher.open_window(name, HashSet::new());
        stream.follow(&high).await?;
        let window = stream.dispatcher.transient.window(name);
        let is_exact = window.is_some_and(|window| !window.is_changed)
            && !stream.dispatcher.registry.restarted.contains(name)
            && stream.xa_commits.is_empty();
        if !is_exact {
            *failures += 1;
            connection.query_drop("ROLLBACK").await?;
            return Ok(Outcome::WaitsFor(format!(
                "a moment without a commit to {name}, which has no usable key: add a primary key, or grant LOCK TABLES"
            )));
        }
        self.failures.remove(name);
        let scan = self
            .read(&mut stream.dispatcher, connection, name, pass)
            .await?;
        if scan == Scan::Interrupted {
            return Ok(Outcome::WaitsFor(format!(
                "the end of a change to the definition of {name}"
            )));
        }
        let captured = stream.dispatcher.catalog.tables.get(name);
        // Such an engine shows what the table holds when the query runs.
        if captured.is_some_and(|table| !table.has_snapshots) {
            stream.catch_up().await?;
        }
        let dispatcher = &mut stream.dispatcher;
        if let Some(window) = dispatcher.close_window() {
            finish(dispatcher, name);
            if window.is_changed {
                dispatcher.mark_stale(
                    name,
                    "it has neither a key nor transactions, and changed while it was copied",
                );
            }
        }
        Ok(Outcome::Progress)
    }

    /// Publishes the rows and ends the transaction. A second connection watches for DDL meanwhile.
    async fn read(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        connection: &mut Conn,
        name: &str,
        pass: &mut CopyPass,
    ) -> Result<Scan, CopyFailure> {
        let table = dispatcher.catalog.tables.get(name);
        let table = table.map(|table| sql_name(&table.name()));
        let reader = connection.id();
        let config = dispatcher.config;
        let server = dispatcher.server;
        let is_killed = AtomicBool::new(false);
        let watch = async {
            if let Some(table) = table
                && let Err(error) =
                    kill_when_ddl_waits(config, server, &table, reader, &is_killed).await
            {
                tracing::warn!("the copy of {name} cannot notice DDL that waits for it: {error:#}");
            }
            // The reader fails by itself once it is killed. It must not be cancelled while it publishes.
            std::future::pending().await
        };
        let result = tokio::select! {
            result = publish_rows(dispatcher, connection, name, pass) => result,
            never = watch => never,
        };
        if !is_killed.into_inner() {
            let scan = result?;
            connection.query_drop("ROLLBACK").await?;
            return Ok(scan);
        }
        let count = self.interruptions.get(name).map_or(0, |it| it.count);
        let due = Instant::now() + pause_before_repeat(count);
        self.interruptions.insert(
            name.to_owned(),
            Interruptions {
                count: count + 1,
                due,
            },
        );
        *connection = connect(dispatcher).await?;
        match result {
            Err(CopyFailure::Source(Failure::Retriable(error))) if is_driver_error(&error) => {
                Ok(Scan::Interrupted)
            }
            result => result,
        }
    }
}

/// Kills the copy's query when DDL waits for it.
async fn kill_when_ddl_waits(
    config: &Config,
    server: &Server,
    table: &str,
    reader: u32,
    is_killed: &AtomicBool,
) -> Result<()> {
    tokio::time::sleep(WATCH_DELAY).await;
    let mut watcher = server.connect(config).await?;
    wait_for_ddl(&mut watcher, server, table).await?;
    is_killed.store(true, Ordering::Relaxed);
    Ok(watcher.query_drop(format!("KILL {reader}")).await?)
}

/// Begins a transaction with a consistent snapshot. Returns `None` while logged commits are not visible.
async fn begin_snapshot(
    dispatcher: &Dispatcher<'_>,
    connection: &mut Conn,
    name: &str,
    may_lock: bool,
) -> Result<Option<Watermarks>> {
    if dispatcher.server.is_mariadb {
        connection.query_drop(SNAPSHOT).await?;
        let position = visibility::snapshot_position(connection).await?;
        return Ok(Some(Watermarks {
            low: position.clone(),
            high: position,
        }));
    }
    let lock = if may_lock {
        lock_table(dispatcher, name).await?
    } else {
        None
    };
    let low = server::log_end(connection).await?;
    // With the lock, no session is committing to the table.
    if lock.is_none() && !visibility::wait_until_visible(connection, dispatcher.server).await? {
        return Ok(None);
    }
    connection.query_drop(SNAPSHOT).await?;
    let high = server::log_end(connection).await?;
    if let Some(lock) = lock {
        lock.disconnect().await?;
    }
    Ok(Some(Watermarks { low, high }))
}

/// Blocks writes to one table during the next three requests. While this lock is pending, MySQL lets new
/// writers go first, so they never queue behind it.
async fn lock_table(dispatcher: &Dispatcher<'_>, name: &str) -> Result<Option<Conn>> {
    let table = dispatcher
        .catalog
        .tables
        .get(name)
        .context("the table is missing")?;
    let mut connection = connect(dispatcher).await?;
    let result = connection
        .query_drop(format!("LOCK TABLES {} READ", sql_name(&table.name())))
        .await;
    match result.map_err(anyhow::Error::new) {
        Err(error)
            if error_code(&error)
                .is_some_and(|code| code == LOCK_TIMEOUT || DENIED.contains(&code)) =>
        {
            Ok(None)
        }
        result => result.map(|()| Some(connection)),
    }
}

/// Queries all rows of the table, and publishes them.
async fn publish_rows(
    dispatcher: &mut Dispatcher<'_>,
    connection: &mut Conn,
    name: &str,
    pass: &mut CopyPass,
) -> Result<Scan, CopyFailure> {
    if !dispatcher.registry.copying().contains(name) {
        return Ok(Scan::Interrupted);
    }
    let Some((captured, table)) = dispatcher.readable(name) else {
        return Ok(Scan::Interrupted);
    };
    let select = Select::new(captured, &table);
    // Start the query first, so that no `truncate` is published if the query is blocked.
    let mut result =
        with_timeout(async { Ok(connection.exec_iter(select.all(), ()).await?) }).await?;
    begin(dispatcher, name, &table, pass).await?;
    dispatcher.registry.set_skips_truncate(name, false);
    dispatcher.transient.current.waiting_for = None;
    dispatcher.flush().await?;
    use_stream_position(dispatcher, pass);
    let mut last = None;
    while let Some(row) = with_timeout(async { Ok(result.next().await?) }).await? {
        if dispatcher.context.stop.is_cancelled() {
            return Err(Failure::Shutdown.into());
        }
        if let Some(change) = last.replace(Change::Insert(select.cells(row)?)) {
            table
                .publish(change, &mut pass.origin, &mut dispatcher.publisher)
                .await?;
        }
        if let Some(copy) = dispatcher.registry.copy_mut(name) {
            copy.rows += 1;
        }
        if let Some(copy) = &mut dispatcher.context.status.lock().health.copy {
            copy.rows += 1;
        }
    }
    table
        .end_copy(last, pass, &mut dispatcher.publisher)
        .await?;
    Ok(Scan::Complete)
}
