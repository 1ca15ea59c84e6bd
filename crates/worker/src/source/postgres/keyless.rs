//! Reads a table whose key is missing, masked or excluded. All its rows must come from one snapshot.
//!
//! A transaction that locks no table holds the snapshot, and short ones read a few pages each with it.
//! A row keeps its address (`ctid`) for as long as a snapshot sees it, unless the table is rewritten.

use anyhow::{Context, Result};
use postgres_protocol::message::backend::DataRowBody;
use serde::Deserialize;

use super::config::Config;
use super::connection::{Connection, cells};
use super::copy_steps::CopyFailure;
use super::copy_steps::{self, UNDEFINED_OBJECTS, is_current};
use super::description::Description;
use super::locks::DdlGuard;
use super::login::LazyConnection;
use crate::source::pacing::{CHUNK_BYTES, ChunkLimit};

/// How many pages one query scans, in all partitions together.
const PAGES: u64 = 256;

pub(crate) struct KeylessScan {
    /// The connection whose open transaction keeps the snapshot alive.
    snapshot_holder: Connection,
    table: Description,
    method: Method,
    pub(crate) is_done: bool,
}

enum Method {
    /// Short transactions read ranges of heap pages by `ctid`.
    Pages(Box<Pages>),
    /// The snapshot's own transaction runs one long query, because the table cannot be read by `ctid`.
    Query(DdlGuard),
}

struct Pages {
    session: LazyConnection,
    snapshot: String,
    select: String,
    size: Size,
    /// The first page of the range that is being read.
    first: u64,
    /// The condition for the rest of that range.
    rest: String,
    limit: ChunkLimit,
}

#[derive(Deserialize)]
struct Size {
    /// The pages of the largest partition.
    pages: u64,
    parts: u64,
    /// All partitions are heap tables, and the user may select `ctid`.
    has_addresses: bool,
}

impl KeylessScan {
    /// `columns` and `from` are the parts of the query for all rows.
    pub(crate) async fn open(
        mut snapshot_holder: Connection,
        config: &Config,
        table: &Description,
        columns: &str,
        from: &str,
    ) -> Result<Self> {
        let size = measure(&mut snapshot_holder, table.oid).await?;
        // PostgreSQL 13 would scan the whole table for each range.
        let method = if size.has_addresses && snapshot_holder.version >= 14 {
            let comma = if columns.is_empty() { "" } else { "," };
            Method::Pages(Box::new(Pages {
                session: LazyConnection::default(),
                snapshot: snapshot_holder
                    .execute("SELECT pg_export_snapshot()")
                    .await?
                    .concat(),
                select: format!("SELECT {columns}{comma} ctid, tableoid {from}"),
                size,
                first: 0,
                rest: String::new(),
                limit: ChunkLimit::default(),
            }))
        } else {
            let guard = DdlGuard::start(&mut snapshot_holder, config).await?;
            snapshot_holder
                .start(&format!("SELECT {columns} {from}"))
                .await?;
            Method::Query(guard)
        };
        Ok(Self {
            snapshot_holder,
            table: table.clone(),
            method,
            is_done: false,
        })
    }

    /// The next rows, which may have further values after the table's columns. If the table is
    /// locked, it can be called again.
    pub(crate) async fn next(&mut self, config: &Config) -> Result<Vec<DataRowBody>, CopyFailure> {
        match &mut self.method {
            Method::Pages(pages) => {
                let result = pages.next(config, &self.table).await;
                if let Err(failure) = &result {
                    pages.session = LazyConnection::default();
                    if UNDEFINED_OBJECTS.contains(&failure.sqlstate()) {
                        return Err(CopyFailure::Interrupted);
                    }
                }
                let rows = result?;
                self.is_done = pages.first >= pages.size.pages;
                Ok(rows)
            }
            Method::Query(guard) => {
                let result = continue_query(&mut self.snapshot_holder, &self.table).await;
                if guard.has_terminated_reader() {
                    return Err(CopyFailure::Interrupted);
                }
                let (rows, is_done) = result?;
                self.is_done = is_done;
                Ok(rows)
            }
        }
    }

    pub(crate) async fn close(mut self) {
        if let Method::Pages(pages) = &mut self.method {
            pages.session.close().await;
        }
        // A clean close only avoids a warning in the server's log.
        let _ = self.snapshot_holder.close().await;
    }
}

/// Reads the next rows of the long query, and returns whether they are the last.
async fn continue_query(
    connection: &mut Connection,
    table: &Description,
) -> Result<(Vec<DataRowBody>, bool), CopyFailure> {
    let (rows, bytes) = copy_steps::next_rows(connection).await?;
    let is_done = bytes <= CHUNK_BYTES;
    if is_done && !is_current(connection, table).await? {
        return Err(CopyFailure::Interrupted);
    }
    Ok((rows, is_done))
}

/// Reads the size of the table. It lists the partitions again, because the description may lack a new one.
async fn measure(snapshot_holder: &mut Connection, oid: u32) -> Result<Size> {
    let sql = format!(
        "SELECT coalesce(max(pg_relation_size(c.oid)), 0) / current_setting('block_size')::int AS pages,
            count(*) AS parts,
            bool_and(amname IS NOT DISTINCT FROM 'heap') IS NOT FALSE
                AND has_table_privilege({oid}::oid, 'SELECT') IS TRUE AS has_addresses
        FROM pg_class c LEFT JOIN pg_am a ON a.oid = relam WHERE relkind <> 'p'
            AND c.oid IN (SELECT relid::oid FROM pg_partition_tree({oid}::oid) UNION SELECT {oid}::oid)"
    );
    // The rollback releases the locks.
    snapshot_holder.execute("SAVEPOINT s").await?;
    let size = snapshot_holder.select_one(&sql).await?;
    snapshot_holder.execute("ROLLBACK TO s; RELEASE s").await?;
    Ok(size)
}

impl Pages {
    async fn next(
        &mut self,
        config: &Config,
        table: &Description,
    ) -> Result<Vec<DataRowBody>, CopyFailure> {
        let connection = self.session.get(config).await?;
        copy_steps::begin(connection, Some(&self.snapshot)).await?;
        let end = self.first + PAGES.div_ceil(self.size.parts.max(1));
        let sql = format!(
            "SET LOCAL enable_seqscan = off;
            {} AND ctid >= '({},0)' AND ctid < '({end},0)' {} ORDER BY ctid, tableoid LIMIT {}",
            self.select, self.first, self.rest, self.limit.rows
        );
        connection.start(&sql).await?;
        let (rows, bytes) = copy_steps::next_rows(connection).await?;
        let is_oversized = bytes > CHUNK_BYTES;
        if is_oversized {
            // Closing the connection stops the query. The last query always runs to its end, so a rewrite of
            // the table is still noticed.
            self.session = LazyConnection::default();
        } else {
            if !is_current(connection, table).await? {
                return Err(CopyFailure::Interrupted);
            }
            connection.execute("ROLLBACK").await?;
        }
        let has_more = is_oversized || rows.len() == self.limit.rows;
        if has_more && let Some(last) = rows.last() {
            self.rest = after(last)?;
        } else {
            self.first = end;
            self.rest = String::new();
        }
        if !rows.is_empty() {
            self.limit.adapt(rows.len(), bytes);
        }
        Ok(rows)
    }
}

/// The condition for the rows after this one.
fn after(row: &DataRowBody) -> Result<String> {
    let cells = cells(row)?;
    let place = cells
        .last_chunk()
        .and_then(|[address, part]| address.text().zip(part.text()));
    let (address, part) = place.context("a row lacks its address: report this bug")?;
    Ok(format!(
        "AND ctid >= '{address}' AND (ctid, tableoid) > ('{address}', '{part}')"
    ))
}
