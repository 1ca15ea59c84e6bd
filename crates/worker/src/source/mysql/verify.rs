//! Reads the captured tables for `verify`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::Mysql;
use super::captured::TableType;
use super::captured::{CapturedTable, sql_name};
use super::catalog::Catalog;
use super::chunk;
use super::connection::{connect, with_timeout};
use super::dispatcher::possible_names;
use super::locks::wait_for_ddl;
use super::select::{Order, Select};
use super::server::{self, Server};
use super::state::State;
use super::visibility;
use crate::context::Context;
use crate::database::{
    ALTERED, CANCELLED_FOR_DDL, Database, ReachedTest, Snapshot, Table, UNREADABLE, Visitor,
};
use crate::source::checkpoint::Checkpoints;
use crate::source::pacing::{ChunkLimit, throttle_after};
use crate::source::registry::Problems;
use crate::source::selection::published_columns;
use crate::source::table::Row;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

impl Mysql {
    /// Opens a session that sees every change that the source has published.
    async fn open_reader(&self, table: &Table) -> Result<(Conn, Server, CapturedTable)> {
        let mut reader = connect(&self.config).await?;
        let server = Server::inspect(&mut reader).await?;
        // The server's default may show uncommitted rows, or lock the rows that are read.
        let settings = "SET lock_wait_timeout = 1; SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY";
        reader.query_drop(settings).await?;
        let mut names = possible_names(&table.name).filter(|name| sql_name(name) == table.sql_name);
        let rule = names.find_map(|name| self.filter.rule(&name));
        let captured = CapturedTable::load(
            &mut reader,
            &server,
            rule.context(ALTERED)?,
            TableType::Base,
        )
        .await;
        let captured = captured.context(UNREADABLE)?.context(ALTERED)?;

        // The source can publish a commit before queries see it.
        let started = Instant::now();
        while !visibility::wait_until_visible(&mut reader, &server).await? {
            ensure!(
                started.elapsed() < SETTLE_TIMEOUT,
                "commits do not finish, as when they wait for a replica"
            );
        }
        Ok((reader, server, captured))
    }
}

#[async_trait]
impl Database for Mysql {
    async fn tables(&self, context: &Context) -> Result<(Vec<Table>, Problems)> {
        let mut connection = connect(&self.config).await?;
        let server = Server::inspect(&mut connection).await?;
        let mut checkpoints = Checkpoints::<State>::open(context, &self.cdc).await?;
        let schema_history = checkpoints.newest_schema_history().await?;
        let catalog =
            Catalog::load(&mut connection, &server, &self.filter, &schema_history).await?;
        connection.disconnect().await?;
        let table = |captured: CapturedTable| {
            let rule = &captured.rule;
            let (columns, masks) = published_columns(rule, &captured.names());
            Table {
                name: rule.name(),
                topic: self.filter.topic(rule),
                columns,
                masks,
                logs_old_rows: true,
                sql_name: sql_name(&captured.name()),
                row_filter: None,
                key: captured.key,
            }
        };
        let problems = catalog.problems(&self.filter);
        let usable = catalog
            .tables
            .into_values()
            .filter(|it| it.problem.is_none());
        Ok((usable.map(table).collect(), problems))
    }

    async fn log_end(&self) -> Result<ReachedTest> {
        let mut connection = connect(&self.config).await?;
        let end = with_timeout(server::log_end(&mut connection)).await?;
        connection.disconnect().await?;
        Ok(end.into_reached_test())
    }

    async fn scan(&self, table: &Table, visit: &mut Visitor<'_>) -> Result<Option<Snapshot>> {
        let (mut reader, server, captured) = self.open_reader(table).await?;
        let mut watcher = connect(&self.config).await?;
        let id = reader.id();
        tokio::select! {
            result = read(&mut reader, &captured, table, visit) => result?,
            result = wait_for_ddl(&mut watcher, &server, &table.sql_name) => {
                // Otherwise the library would read the remaining rows, and the lock would stay.
                watcher.query_drop(format!("KILL {id}")).await?;
                result.context(UNREADABLE)?;
                bail!(CANCELLED_FOR_DDL)
            }
        }
        reader.disconnect().await?;
        Ok(None)
    }

    async fn scan_throttled(
        &self,
        table: &Table,
        visit: &mut Visitor<'_>,
    ) -> Result<Option<Snapshot>> {
        let (mut reader, _, captured) = self.open_reader(table).await?;
        let layout = captured.table(table.topic.clone());
        let Some(index) = captured.index.as_ref().filter(|_| layout.has_visible_key()) else {
            reader.disconnect().await?;
            return self.scan(table, visit).await;
        };
        let select = Select::new(&captured, &layout);
        let order = Order::new(&captured, index);
        let indexes = indexes(&captured, table)?;
        let mut cursor = None;
        let mut limit = ChunkLimit::default();
        loop {
            let started = Instant::now();
            let read = chunk::read(&mut reader, &mut limit, &select, &order, cursor);
            let chunk = with_timeout(read)
                .await
                .context(UNREADABLE)?
                .context(ALTERED)?;
            for row in &chunk.rows {
                visit(&values(row, &indexes))?;
            }
            cursor = chunk.cursor;
            if cursor.is_none() {
                break;
            }
            throttle_after(started.elapsed()).await;
        }
        reader.disconnect().await?;
        Ok(None)
    }

    fn report_comparison(&self, table: &str, is_equal: bool, began: Instant) {
        self.cdc.process.verify_results.add(table, is_equal, began);
    }

    fn identity(&self) -> &str {
        &self.cdc.identity
    }
}

async fn read(
    reader: &mut Conn,
    captured: &CapturedTable,
    table: &Table,
    visit: &mut Visitor<'_>,
) -> Result<()> {
    let indexes = indexes(captured, table)?;
    let select = Select::new(captured, &captured.table(table.topic.clone()));
    let mut rows = reader
        .exec_iter(select.all(), ())
        .await
        .context(UNREADABLE)?;
    while let Some(row) = with_timeout(async { rows.next().await.context(UNREADABLE) }).await? {
        visit(&values(&select.cells(row)?, &indexes))?;
    }
    Ok(())
}

/// Where the compared columns are in a row.
fn indexes(captured: &CapturedTable, table: &Table) -> Result<Vec<usize>> {
    let names = captured.names();
    let index = |column| names.iter().position(|name| name == column);
    let indexes: Option<Vec<_>> = table.columns.iter().map(index).collect();
    indexes.context(ALTERED)
}

fn values<'a>(row: &'a Row<'_>, indexes: &[usize]) -> Vec<Option<&'a str>> {
    indexes.iter().map(|index| row[*index].text()).collect()
}
