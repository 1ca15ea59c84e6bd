//! What a copy in chunks and a copy in one piece have in common.

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::output::Output;
use crate::error::{Failure, TableFailure};
use crate::source::event::Pass;
use crate::source::table::Table;
use crate::source::table_state::Event;

pub(super) const COMMITS: &str = "commits that are in the binary log but not yet visible, as when a semi-synchronous replica does not answer";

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

pub(super) enum Outcome {
    Progress,
    WaitsFor(String),
}

pub(super) async fn connect(output: &Output<'_>) -> Result<Conn> {
    let mut connection = output.server.connect(output.config).await?;
    // A query that waits for a lock blocks no other session, but it pauses the stream.
    connection.query_drop("SET lock_wait_timeout = 1").await?;
    // The default isolation level may have no snapshots, or show uncommitted rows.
    connection
        .query_drop("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        .await?;
    Ok(connection)
}

/// Gives the next rows of a copy the stream's current position.
pub(super) fn move_to_stream(output: &Output<'_>, pass: &mut Pass) {
    let progress = &output.progress;
    pass.move_to(progress.saved.generation.position(&progress.state.position));
}

/// Starts the copy of a table. Call it before publishing the first row.
pub(super) async fn begin(
    output: &mut Output<'_>,
    name: &str,
    table: &Table,
    pass: &mut Pass,
) -> Result<(), TableFailure> {
    output.roster.apply(name, Event::CopyBegan);
    let copy = output.roster.state(name).copy();
    let mut id = copy.and_then(|copy| copy.id.clone());
    pass.replaces = !copy.is_some_and(|copy| copy.is_clean);
    if pass.replaces {
        // Save first, so that a worker killed after the `truncate` still copies the table.
        output.save().await?;
        output.roster.note_copy(name);
    }
    // A copy that has to wait for its first chunk comes here again.
    if pass.replaces || id.is_none() {
        move_to_stream(output, pass);
        id = table.begin_copy(pass, &mut output.publisher).await?;
    }
    pass.mark(id.clone());
    if let Some(copy) = output.roster.copy_mut(name) {
        (copy.id, copy.is_clean) = (id, true);
    }
    Ok(())
}

pub(super) fn finish(output: &mut Output<'_>, name: &str) {
    tracing::info!("{name} is copied");
    let pace = output.notes.paces.entry(name.to_owned()).or_default();
    pace.rows = output.roster.state(name).copy().map_or(0, |copy| copy.rows);
    output
        .roster
        .apply(name, Event::CopyEnded(Some(pace.next_copy(None))));
}
