//! What a copy in chunks and a copy in one piece have in common.

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::output::Output;
use crate::source::event::Pass;
use crate::source::table::Table;

pub(super) const COMMITS: &str = "commits that are in the binary log but not yet visible, as when a semi-synchronous replica does not answer";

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
) -> Result<()> {
    let copies = &mut output.progress.state.copies;
    let mut id = copies.pending.get(name).and_then(|copy| copy.id.clone());
    copies.request(name);
    // Clear this now: by the end of the copy, the table may be stale for a new reason.
    copies.stale.remove(name);
    output.progress.state.repairs.remove(name);
    pass.replaces = !output.notes.clean.contains(name);
    if pass.replaces {
        // Save first, so that a worker killed after the `truncate` still copies the table.
        output.save().await?;
        output.progress.note_copy(name);
    }
    // A copy that has to wait for its first chunk comes here again.
    if pass.replaces || id.is_none() {
        move_to_stream(output, pass);
        id = table.begin_copy(pass, &mut output.publisher).await?;
        output.notes.clean.insert(name.to_owned());
    }
    pass.mark(id.clone());
    output
        .progress
        .state
        .copies
        .pending
        .entry(name.to_owned())
        .or_default()
        .id = id;
    Ok(())
}

pub(super) fn finish(output: &mut Output<'_>, name: &str) {
    tracing::info!("{name} is copied");
    output.notes.clean.remove(name);
    let copy = output.progress.state.copies.pending.remove(name);
    let pace = output.notes.paces.entry(name.to_owned()).or_default();
    pace.rows = copy.map_or(0, |copy| copy.rows);
    if let Some(due) = output.progress.state.repairs.get_mut(name) {
        *due = pace.next_copy(None);
    }
    output.progress.state.copied.insert(name.to_owned());
}
