//! The steps that copies of tables with and without a key have in common.

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::dispatcher::Dispatcher;
use crate::error::{Failure, TableFailure};
use crate::source::event::CopyPass;
use crate::source::table::Table;
use crate::source::table_state::Event;

pub(super) const INVISIBLE_COMMITS: &str = "commits that are in the binary log but not yet visible, as when a semi-synchronous replica does not answer";

/// Why a step of a copy has failed. A step also follows the binlog, so the table need not be at fault.
pub(super) enum CopyFailure {
    /// A row of the copied table can never be published with these settings.
    Permanent(String),
    /// The database, the broker or the stream has failed.
    Source(Failure),
}

impl<E: Into<anyhow::Error>> From<E> for CopyFailure {
    fn from(error: E) -> Self {
        Self::Source(Failure::Retriable(error.into()))
    }
}

impl From<Failure> for CopyFailure {
    fn from(failure: Failure) -> Self {
        Self::Source(failure)
    }
}

impl From<TableFailure> for CopyFailure {
    fn from(failure: TableFailure) -> Self {
        match failure {
            TableFailure::Retriable(error) => error.into(),
            TableFailure::Permanent(cause) => Self::Permanent(cause),
        }
    }
}

/// How a step of a copy has ended. The status shows the text of `WaitsFor`.
pub(super) enum Outcome {
    Progress,
    WaitsFor(String),
}

/// Opens the session in which a copy reads.
pub(super) async fn connect(dispatcher: &Dispatcher<'_>) -> Result<Conn> {
    let mut connection = dispatcher.server.connect(dispatcher.config).await?;
    // A query that waits for a lock blocks no other session, but it pauses the stream.
    connection.query_drop("SET lock_wait_timeout = 1").await?;
    // The default isolation level may have no snapshots, or show uncommitted rows.
    connection
        .query_drop("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        .await?;
    Ok(connection)
}

/// Gives the next rows of a copy the stream's current position.
pub(super) fn use_stream_position(dispatcher: &Dispatcher<'_>, pass: &mut CopyPass) {
    let progress = &dispatcher.progress;
    pass.move_to(progress.saved.generation.position(&progress.state.position));
}

/// Starts the copy of a table. Call it before publishing the first row.
pub(super) async fn begin(
    dispatcher: &mut Dispatcher<'_>,
    name: &str,
    table: &Table,
    pass: &mut CopyPass,
) -> Result<(), TableFailure> {
    dispatcher.registry.apply(name, Event::CopyBegan);
    let copy = dispatcher.registry.state(name).copy();
    let mut id = copy.and_then(|copy| copy.id.clone());
    pass.replaces = !copy.is_some_and(|copy| copy.skips_truncate);
    if pass.replaces {
        // Save first, so that a worker killed after the `truncate` still copies the table.
        dispatcher.save().await?;
        dispatcher.registry.note_copy(name);
    }
    // A copy that has to wait for its first chunk comes here again.
    if pass.replaces || id.is_none() {
        use_stream_position(dispatcher, pass);
        id = table.begin_copy(pass, &mut dispatcher.publisher).await?;
    }
    pass.mark(id.clone());
    // No row has followed the `truncate` yet, so a copy that comes here again needs no second one.
    if let Some(copy) = dispatcher.registry.copy_mut(name) {
        copy.id = id;
        copy.skips_truncate = true;
    }
    Ok(())
}

/// Ends the copy of a table, and sets the earliest time for its next automatic copy.
pub(super) fn finish(dispatcher: &mut Dispatcher<'_>, name: &str) {
    tracing::info!("{name} is copied");
    let backoff = dispatcher
        .transient
        .recopy_backoffs
        .entry(name.to_owned())
        .or_default();
    backoff.rows = dispatcher
        .registry
        .state(name)
        .copy()
        .map_or(0, |copy| copy.rows);
    dispatcher
        .registry
        .apply(name, Event::CopyEnded(Some(backoff.next_copy(None))));
}
