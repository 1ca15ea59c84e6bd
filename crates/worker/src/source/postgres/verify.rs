//! Reads the captured tables for `verify`.

use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use postgres_protocol::escape::escape_identifier;

use super::Postgres;
use super::catalog::{self, Captured};
use super::connection::{Connection, Purpose, cells};
use super::locks::wait_for_ddl;
use super::pgoutput::Lsn;
use crate::database::{Database, GAVE_WAY, Goal, Snapshot, Table, UNREADABLE, Visitor};
use crate::source::selection::Visibility;
use crate::source::table::Cell;

const UNEXPECTED: &str = "PostgreSQL gave an unexpected answer: report this bug";
/// The place of the next record, because a commit can be visible before it is flushed.
const LOG_END: &str = "SELECT
    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END,
    current_setting('wal_block_size'), pg_size_bytes(current_setting('wal_segment_size'))";

#[async_trait]
impl Database for Postgres {
    async fn tables(&self) -> Result<Vec<Table>> {
        let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
        let captured =
            catalog::captured_unless_locked(&mut connection, &self.config, &self.selection).await?;
        let sql = "SELECT oid FROM pg_class WHERE relreplident = 'f'";
        let full = connection.execute(sql).await?;
        connection.close().await?;
        let table = |Captured {
                         rule,
                         topic,
                         description,
                     }: &Captured| {
            let mut columns = description.columns.clone();
            columns.retain(|column| rule.visibility(column) == Visibility::Visible);
            Table {
                name: rule.name(),
                topic: topic.clone(),
                columns,
                key: description.key.clone(),
                logs_old_rows: description.key.is_empty()
                    || full.contains(&description.oid.to_string()),
                sql_name: description.sql_name(),
                row_filter: description.row_filter.clone(),
            }
        };
        Ok(captured.iter().map(table).collect())
    }

    async fn log_end(&self) -> Result<Goal> {
        let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
        let values = connection.execute(LOG_END).await?;
        connection.close().await?;
        let [next, page, segment] = &values[..] else {
            bail!(UNEXPECTED)
        };
        let next = Lsn::parse(next).context(UNEXPECTED)?.0;
        // After a full page, the next record begins behind a header that is not written yet. An
        // idle source would never get there.
        let header = match (next % page.parse::<u64>()?, next % segment.parse::<u64>()?) {
            (header @ 24, _) | (_, header @ 40) => header,
            _ => 0,
        };
        Ok(Box::new(move |position| {
            Lsn::parse(position) >= Some(Lsn(next - header))
        }))
    }

    async fn scan(&self, table: &Table, visit: &mut Visitor<'_>) -> Result<Option<Snapshot>> {
        let mut reader = Connection::open(&self.config, Purpose::Queries).await?;
        let mut watcher = Connection::open(&self.config, Purpose::Queries).await?;
        let process = reader.execute("SELECT pg_backend_pid()").await?;
        let process: u32 = process.concat().parse()?;
        let snapshot = tokio::select! {
            snapshot = read(&mut reader, table, visit) => snapshot?,
            result = wait_for_ddl(&mut watcher, process) => {
                result?;
                // Closing the connection would not stop a query that sends no rows.
                watcher.execute(&format!("SELECT pg_cancel_backend({process})")).await?;
                bail!(GAVE_WAY)
            }
        };
        reader.close().await?;
        watcher.close().await?;
        Ok(Some(snapshot))
    }
}

async fn read(reader: &mut Connection, table: &Table, visit: &mut Visitor<'_>) -> Result<Snapshot> {
    // The lock comes before the snapshot, to which a table that is rewritten later looks empty.
    let begin = format!(
        "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ;
        SET LOCAL lock_timeout = '1s';
        SET LOCAL max_parallel_workers_per_gather = 0;
        LOCK {} IN ACCESS SHARE MODE;
        SELECT pg_snapshot_xmax(pg_current_snapshot())
        UNION ALL SELECT pg_snapshot_xip(pg_current_snapshot())",
        table.sql_name
    );
    let ids = reader.execute(&begin).await.context(UNREADABLE)?;
    // Records have the lower half of an ID.
    let lower = |id: &String| Ok(u32::try_from(id.parse::<u64>()? & 0xFFFF_FFFF)?);
    let ids = ids.iter().map(lower).collect::<Result<Vec<_>>>()?;
    let (next, running) = ids.split_first().context(UNEXPECTED)?;
    let list: Vec<_> = table
        .columns
        .iter()
        .map(|it| escape_identifier(it))
        .collect();
    let filter = table.row_filter.as_deref().unwrap_or("true");
    let query = format!(
        "SELECT {} FROM {} WHERE {filter}",
        list.join(", "),
        table.sql_name
    );
    reader.start(&query).await?;
    while let Some(row) = reader.next_row().await.context(UNREADABLE)? {
        visit(&cells(&row)?.iter().map(Cell::text).collect::<Vec<_>>())?;
    }
    reader.execute("COMMIT").await?;
    Ok(Snapshot {
        next: *next,
        running: running.to_vec(),
    })
}
