//! The snapshot mode `initial_only`, which copies the tables and has no stream.

use std::time::Duration;

use anyhow::Result;
use anyhow::anyhow;

use super::catalog;
use super::chunk::{self, Read, Request};
use super::config::Config;
use super::connection::{Connection, Purpose};
use super::copy_steps::{CopyFailure, INTERRUPTED};
use super::login::LazyConnection;
use super::server;
use super::snapshot::Snapshot;
use crate::context::Context;
use crate::error::Failure;
use crate::source::event::CopyKind;
use crate::source::event::CopyPass;
use crate::source::last_records::Check;
use crate::source::pacing::ChunkLimit;
use crate::source::publisher::Publisher;
use crate::status::{CopyProgress, State};

/// A source that ends cannot go on without a table, so the failure of one copy is that of the source.
fn source_failure(name: &str, failure: CopyFailure) -> Failure {
    match failure {
        CopyFailure::Retriable(error) => Failure::Retriable(error),
        CopyFailure::Interrupted => {
            Failure::Retriable(anyhow!("cannot copy {name}: {INTERRUPTED}"))
        }
        CopyFailure::Permanent(cause) => Failure::Permanent(format!("cannot copy {name}: {cause}")),
    }
}

/// No later change repairs a row that moves between chunks, so all chunks share one snapshot. The
/// transaction that holds it locks no table.
pub(crate) async fn copy(
    context: &Context,
    config: &Config,
    has_types: bool,
    publisher: &mut Publisher,
) -> Result<(), Failure> {
    let mut snapshot_holder = Connection::open(config, Purpose::Queries).await?;
    let tables = catalog::captured(&mut snapshot_holder, &context.status, config).await?;
    publisher.database = server::database_id(&mut snapshot_holder, config).await?;
    let export = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()";
    let shared = snapshot_holder.execute(export).await?.concat();
    let end = Snapshot::take(&mut snapshot_holder).await?.flushed;
    // Use the sequence of a repeated copy, because an earlier run may have had the same position.
    let mut pass = CopyPass::new(end.previous().to_string(), CopyKind::Repeated);
    pass.replaces = false;
    pass.end_replaces_rows = false;
    let mut session = LazyConnection::default();
    context.status.set(State::Running);
    for (index, table) in tables.iter().enumerate() {
        let name = table.rule.name();
        tracing::info!("copying the rows of {name}");
        context.status.lock().health.copy = Some(CopyProgress {
            table: name.clone(),
            rows: 0,
            estimated_rows: table.description.estimated_rows,
            tables_left: tables.len() - index,
            waiting_for: None,
        });
        let report = |rows: u64, waiting_for: Option<&str>| {
            if let Some(copy) = &mut context.status.lock().health.copy {
                copy.rows += rows;
                copy.waiting_for = waiting_for.map(str::to_owned);
            }
        };
        let mut cursor = None;
        let mut limit = ChunkLimit::default();
        loop {
            let request = Request {
                table,
                cursor: cursor.as_ref(),
                limit: &mut limit,
                has_types,
                is_marked: has_types,
                after: &[],
                shared_snapshot: Some(&shared),
            };
            let read = chunk::read(&mut session, config, request).await;
            match read.map_err(|failure| source_failure(&name, failure))? {
                Read::Chunk(mut chunk) => {
                    if cursor.is_none() {
                        chunk.table.begin_copy(&mut pass, publisher).await?;
                    }
                    let flow = chunk
                        .publish(context, config, &mut pass, publisher, || report(1, None))
                        .await
                        .map_err(|failure| failure.explain_retry(format!("cannot copy {name}")))
                        .map_err(|failure| source_failure(&name, failure))?;
                    if flow.is_break() {
                        return Ok(());
                    }
                    cursor = chunk.cursor;
                    if cursor.is_none() {
                        break;
                    }
                }
                Read::Locked | Read::Unseen(_) => {
                    report(0, Some(chunk::UNLOCK));
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                Read::Altered => {
                    let error = anyhow!("{name} was altered during the copy, which begins again");
                    return Err(error.into());
                }
            }
        }
    }
    session.close().await;
    snapshot_holder.close().await?;
    publisher.check(Check::Full).await?;
    context.status.lock().health.copy = None;
    Ok(())
}
