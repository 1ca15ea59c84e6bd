//! Reads the captured tables for `verify`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::Mysql;
use super::captured::{Captured, sql_name};
use super::catalog::Catalog;
use super::connection::{connect, in_time};
use super::locks::wait_for_ddl;
use super::output::readings;
use super::select::Select;
use super::server::{self, Position, Server};
use super::visibility;
use crate::database::{Database, GAVE_WAY, Goal, Snapshot, Table, UNREADABLE, Visitor};
use crate::source::selection::Visibility;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const ALTERED: &str = "it was altered meanwhile";

#[async_trait]
impl Database for Mysql {
    async fn tables(&self) -> Result<Vec<Table>> {
        let mut connection = connect(&self.config).await?;
        let server = Server::inspect(&mut connection).await?;
        let catalog = Catalog::load(&mut connection, &server, &self.filter).await?;
        connection.disconnect().await?;
        let table = |captured: Captured| {
            let (rule, mut columns) = (&captured.rule, captured.names());
            columns.retain(|column| rule.visibility(column) == Visibility::Visible);
            Table {
                name: rule.name(),
                topic: self.filter.topic(rule),
                columns,
                logs_old_rows: true,
                sql_name: sql_name(&captured.name()),
                row_filter: None,
                key: captured.key,
            }
        };
        Ok(catalog.tables.into_values().map(table).collect())
    }

    async fn log_end(&self) -> Result<Goal> {
        let mut connection = connect(&self.config).await?;
        let end = in_time(server::log_end(&mut connection)).await?;
        connection.disconnect().await?;
        let parse = |text: &str| {
            let (file, offset) = text.rsplit_once(':')?;
            let (file, offset) = (file.to_owned(), offset.parse().ok()?);
            Some(Position { file, offset })
        };
        Ok(Box::new(move |text| {
            parse(text).is_some_and(|position| !position.is_before(&end))
        }))
    }

    async fn scan(&self, table: &Table, visit: &mut Visitor<'_>) -> Result<Option<Snapshot>> {
        let mut reader = connect(&self.config).await?;
        let mut watcher = connect(&self.config).await?;
        let server = Server::inspect(&mut reader).await?;
        // The server's default may show uncommitted rows, or lock the rows that are read.
        let settings = "SET lock_wait_timeout = 1; SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY";
        reader.query_drop(settings).await?;
        let mut names = readings(&table.name).filter(|name| sql_name(name) == table.sql_name);
        let rule = names.find_map(|name| self.filter.rule(&name));
        let captured = Captured::load(&mut reader, &server, rule.context(ALTERED)?, false).await;
        let captured = captured.context(UNREADABLE)?.context(ALTERED)?;

        // The source can publish a commit before queries see it.
        let started = Instant::now();
        while !visibility::settle(&mut reader, &server).await? {
            ensure!(
                started.elapsed() < SETTLE_TIMEOUT,
                "commits do not finish, as when they wait for a replica"
            );
        }
        let id = reader.id();
        tokio::select! {
            result = read(&mut reader, &captured, table, visit) => result?,
            result = wait_for_ddl(&mut watcher, &server, &table.sql_name) => {
                // Otherwise the library would read the remaining rows, and the lock would stay.
                watcher.query_drop(format!("KILL {id}")).await?;
                result.context(UNREADABLE)?;
                bail!(GAVE_WAY)
            }
        }
        reader.disconnect().await?;
        Ok(None)
    }
}

async fn read(
    reader: &mut Conn,
    captured: &Captured,
    table: &Table,
    visit: &mut Visitor<'_>,
) -> Result<()> {
    let names = captured.names();
    let index = |column| names.iter().position(|name| name == column);
    let indexes: Option<Vec<_>> = table.columns.iter().map(index).collect();
    let indexes = indexes.context(ALTERED)?;
    let select = Select::new(captured, &captured.table(table.topic.clone(), false)?);
    let mut rows = reader
        .exec_iter(select.all(), ())
        .await
        .context(UNREADABLE)?;
    while let Some(row) = in_time(async { rows.next().await.context(UNREADABLE) }).await? {
        let cells = select.cells(row)?;
        let values: Vec<_> = indexes.iter().map(|index| cells[*index].text()).collect();
        visit(&values)?;
    }
    Ok(())
}
