//! Reads the captured tables for `verify`.

use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use postgres_protocol::escape::escape_literal;

use super::Postgres;
use super::catalog::{self, CapturedTable, Known};
use super::connection::{Connection, Purpose, cells};
use super::description::{Description, describe};
use super::locks::wait_for_ddl;
use super::pgoutput::Lsn;
use super::progress::State;
use super::{chunk, copy_steps, snapshot};
use crate::connector::Connector;
use crate::context::Context;
use crate::database::Visibility;
use crate::database::{
    ALTERED, CANCELLED_FOR_DDL, Database, ReachedTest, Snapshot, Table, UNREADABLE, Visitor,
};
use crate::source::checkpoint::Checkpoints;
use crate::source::pacing::{ChunkLimit, throttle_after};
use crate::source::registry::Problems;
use crate::source::rule::Rule;
use crate::source::selection::published_columns;
use crate::source::table::Cell;

/// How long `verify` waits for a migration to unlock a published table.
const LOCK_WAIT_SECS: u32 = 4;
/// The header of a WAL page, `SizeOfXLogShortPHD` in PostgreSQL.
const PAGE_HEADER_BYTES: u64 = 24;
/// The header of the first page of a WAL segment, `SizeOfXLogLongPHD` in PostgreSQL.
const SEGMENT_HEADER_BYTES: u64 = 40;
const UNEXPECTED: &str = "PostgreSQL gave an unexpected answer: report this bug";
/// Queries where the next WAL record will be inserted, and the sizes of WAL pages and segments. The flush
/// position would not do, because an asynchronous commit is visible before it is flushed.
const LOG_END: &str = "SELECT
    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END,
    current_setting('wal_block_size'), pg_size_bytes(current_setting('wal_segment_size'))";

impl Visibility for snapshot::Snapshot {
    fn sees(&self, transaction_id: u32) -> bool {
        snapshot::Snapshot::sees(self, transaction_id)
    }
}

#[async_trait]
impl Database for Postgres {
    async fn tables(&self, context: &Context) -> Result<(Vec<Table>, Problems)> {
        let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
        let mut checkpoints = Checkpoints::<State>::open(context, &self.cdc).await?;
        let newest = checkpoints.newest().await?.unwrap_or_default();
        let mut known = Known {
            exclusions: newest.state.exclusions,
            ..Known::default()
        };
        let excluded = &self.config.selection.excluded;
        known.exclusions.retain_entries(excluded);
        let mut catalog =
            catalog::read_when_unlocked(&mut connection, &self.config, &known, LOCK_WAIT_SECS)
                .await?;
        catalog.check_rules(&checkpoints.newest_schema_history().await?, |_| false);
        let problems = catalog.all_problems(&self.config);
        catalog
            .tables
            .retain(|it| !problems.contains_key(&it.rule.name()));
        let sql = "SELECT oid FROM pg_class WHERE relreplident = 'f'";
        let full = connection.execute(sql).await?;
        connection.close().await?;
        let table = |CapturedTable {
                         rule,
                         topic,
                         description,
                     }: &CapturedTable| {
            let (columns, masks) = published_columns(rule, &description.columns);
            Table {
                name: rule.name(),
                topic: topic.clone(),
                columns,
                masks,
                key: description.key.clone(),
                logs_old_rows: description.key.is_empty()
                    || full.contains(&description.oid.to_string()),
                sql_name: description.sql_name(),
                row_filter: description.row_filter.clone(),
            }
        };
        Ok((catalog.tables.iter().map(table).collect(), problems))
    }

    async fn log_end(&self) -> Result<ReachedTest> {
        let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
        let values = connection.execute(LOG_END).await?;
        connection.close().await?;
        let [next, page, segment] = &values[..] else {
            bail!(UNEXPECTED)
        };
        let next = Lsn::parse(next).context(UNEXPECTED)?.0;
        // If the WAL ends exactly at a page boundary, the insert position is after the header of the next
        // page. The stream stops at the boundary, so an idle source would never reach that position.
        let header = if next % page.parse::<u64>()? == PAGE_HEADER_BYTES {
            PAGE_HEADER_BYTES
        } else if next % segment.parse::<u64>()? == SEGMENT_HEADER_BYTES {
            SEGMENT_HEADER_BYTES
        } else {
            0
        };
        Ok(Box::new(move |position| {
            Lsn::parse(position).is_some_and(|lsn| lsn >= Lsn(next - header))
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
                bail!(CANCELLED_FOR_DDL)
            }
        };
        reader.close().await?;
        watcher.close().await?;
        Ok(Some(snapshot))
    }

    async fn scan_throttled(
        &self,
        table: &Table,
        visit: &mut Visitor<'_>,
    ) -> Result<Option<Snapshot>> {
        let position = |name| table.columns.iter().position(|it| it == name);
        let key: Option<Vec<_>> = table.key.iter().map(position).collect();
        let Some(key) = key.filter(|key| !key.is_empty()) else {
            return self.scan(table, visit).await;
        };
        let mut reader = Connection::open(&self.config, Purpose::Queries).await?;
        reader.execute("SET lock_timeout = '1s'").await?;
        let name = escape_literal(table.sql_name.trim_start_matches("ONLY "));
        let described = describe(
            &mut reader,
            &self.config,
            &format!("c.oid = to_regclass({name})"),
        )
        .await;
        let description = described
            .context(UNREADABLE)?
            .pop()
            .filter(|it| it.key == table.key)
            .context(ALTERED)?;
        let first = snapshot::Snapshot::take(&mut reader).await?;
        read_in_chunks(&mut reader, table, &description, &key, visit).await?;
        reader.close().await?;
        Ok(Some(Box::new(first)))
    }

    async fn check_request(&self, context: &Context, table: &str) -> Result<()> {
        let rules = &self.config.selection.rules;
        ensure!(
            !self.is_finite(),
            "the mode initial_only takes no requests: run the worker again"
        );
        let is_meant = |rule: &Rule| rule.name() == table || rule.table == table;
        if !rules.is_empty() && !rules.iter().any(is_meant) {
            // Only the database knows the tables that inherit from the listed ones.
            let (tables, problems) = self.tables(context).await?;
            let mut names = tables.iter().map(|it| &it.name).chain(problems.keys());
            ensure!(
                names.any(|it| it == table || it.ends_with(&format!(".{table}"))),
                "the source has no table {table}: name one of its tables as schema.table"
            );
        }
        Ok(())
    }

    fn report_comparison(&self, table: &str, is_equal: bool, began: Instant) {
        self.cdc.process.verify_results.add(table, is_equal, began);
    }

    fn identity(&self) -> &str {
        &self.cdc.identity
    }
}

/// Visits all rows in one transaction, and returns its snapshot.
async fn read(reader: &mut Connection, table: &Table, visit: &mut Visitor<'_>) -> Result<Snapshot> {
    // The lock comes before the snapshot, to which a table that is rewritten later looks empty.
    let begin = format!(
        "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ;
        SET LOCAL lock_timeout = '1s';
        SET LOCAL max_parallel_workers_per_gather = 0;
        LOCK {} IN ACCESS SHARE MODE",
        table.sql_name
    );
    reader.execute(&begin).await.context(UNREADABLE)?;
    let snapshot = snapshot::Snapshot::take(reader).await?;
    let filter = table.row_filter.as_deref().unwrap_or("true");
    let columns = chunk::column_list(&table.columns, |_| true);
    let query = format!("SELECT {columns} FROM {} WHERE {filter}", table.sql_name);
    reader.start(&query).await?;
    while let Some(row) = reader.next_unpublished_row().await.context(UNREADABLE)? {
        visit(&cells(&row)?.iter().map(Cell::text).collect::<Vec<_>>())?;
    }
    reader.execute("COMMIT").await?;
    Ok(Box::new(snapshot))
}

/// Visits all rows in the order of the key, with one short transaction for each chunk. `key` has the
/// positions of the key in the table's columns.
async fn read_in_chunks(
    reader: &mut Connection,
    table: &Table,
    description: &Description,
    key: &[usize],
    visit: &mut Visitor<'_>,
) -> Result<()> {
    let Some(last) = chunk::last_key(reader, description)
        .await
        .context(UNREADABLE)?
    else {
        return Ok(());
    };
    let columns = chunk::column_list(&table.columns, |_| true);
    let select = format!("SELECT {columns} {}", chunk::from_clause(description));
    let mut after = None::<Vec<String>>;
    let mut limit = ChunkLimit::default();
    loop {
        let started = Instant::now();
        let mut rows = 0;
        let mut bytes = 0;
        let range = chunk::range(description, after.take().as_deref(), &last, limit.rows);
        copy_steps::begin(reader, None).await?;
        reader.start(&format!("{select}{range}")).await?;
        while let Some(row) = reader.next_unpublished_row().await.context(UNREADABLE)? {
            rows += 1;
            bytes += row.buffer().len();
            let cells = cells(&row)?;
            let values: Vec<_> = cells.iter().map(Cell::text).collect();
            visit(&values)?;
            if rows == limit.rows {
                let texts = key.iter().map(|index| values[*index].map(str::to_owned));
                after = Some(texts.collect::<Option<_>>().context(UNREADABLE)?);
            }
        }
        // A table that was rewritten between the snapshot and the lock looks empty.
        ensure!(copy_steps::is_current(reader, description).await?, ALTERED);
        reader.execute("ROLLBACK").await?;
        if after.is_none() {
            return Ok(());
        }
        limit.adapt(rows, bytes);
        throttle_after(started.elapsed()).await;
    }
}
