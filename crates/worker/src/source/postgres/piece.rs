//! Reads a table without a visible key, all of whose rows must come from one snapshot.
//!
//! A transaction that locks no table holds the snapshot, and short ones read a few pages each with it.
//! A row keeps its address (`ctid`) for as long as a snapshot sees it, unless the table is rewritten.

use anyhow::{Context, Result};
use postgres_protocol::message::backend::DataRowBody;
use serde::Deserialize;

use super::config::Config;
use super::connection::{Connection, cells};
use super::description::Description;
use super::locks::Guard;
use super::login::Lazy;
use super::reading::CopyFailure;
use super::reading::{self, MISSING, is_current};
use crate::source::copy::{CHUNK_BYTES, ChunkRows};

/// How many pages one query scans, in all partitions together.
const PAGES: u64 = 256;

pub(crate) struct Piece {
    /// Its transaction has the snapshot.
    holder: Connection,
    table: Description,
    method: Method,
    pub(crate) is_done: bool,
}

enum Method {
    Pages(Box<Pages>),
    /// The holder runs one query, because the table cannot be read by addresses.
    Query(Guard),
}

struct Pages {
    session: Lazy,
    snapshot: String,
    select: String,
    size: Size,
    /// The first page of the range that is being read.
    first: u64,
    /// The condition for the rest of that range.
    rest: String,
    limit: ChunkRows,
}

#[derive(Deserialize)]
struct Size {
    /// The pages of the largest partition.
    pages: u64,
    parts: u64,
    has_addresses: bool,
}

impl Piece {
    /// `columns` and `from` are the parts of the query for all rows.
    pub(crate) async fn open(
        mut holder: Connection,
        config: &Config,
        table: &Description,
        columns: &str,
        from: &str,
    ) -> Result<Self> {
        let size = measure(&mut holder, table.oid).await?;
        // PostgreSQL 13 would scan the whole table for each range.
        let method = if size.has_addresses && holder.version >= 14 {
            let comma = if columns.is_empty() { "" } else { "," };
            Method::Pages(Box::new(Pages {
                session: Lazy::default(),
                snapshot: holder
                    .execute("SELECT pg_export_snapshot()")
                    .await?
                    .concat(),
                select: format!("SELECT {columns}{comma} ctid, tableoid {from}"),
                size,
                first: 0,
                rest: String::new(),
                limit: ChunkRows::default(),
            }))
        } else {
            let guard = Guard::start(&mut holder, config).await?;
            holder.start(&format!("SELECT {columns} {from}")).await?;
            Method::Query(guard)
        };
        Ok(Self {
            holder,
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
                    pages.session = Lazy::default();
                    if MISSING.contains(&failure.code()) {
                        return Err(CopyFailure::Interrupted);
                    }
                }
                let rows = result?;
                self.is_done = pages.first >= pages.size.pages;
                Ok(rows)
            }
            Method::Query(guard) => {
                let result = continue_query(&mut self.holder, &self.table).await;
                if guard.gave_way() {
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
        let _ = self.holder.close().await;
    }
}

/// Also returns whether these are the last rows.
async fn continue_query(
    connection: &mut Connection,
    table: &Description,
) -> Result<(Vec<DataRowBody>, bool), CopyFailure> {
    let (rows, bytes) = reading::next_rows(connection).await?;
    let is_done = bytes <= CHUNK_BYTES;
    if is_done && !is_current(connection, table).await? {
        return Err(CopyFailure::Interrupted);
    }
    Ok((rows, is_done))
}

/// Asks for the partitions again, because the description may lack a new one.
async fn measure(holder: &mut Connection, oid: u32) -> Result<Size> {
    let sql = format!(
        "SELECT coalesce(max(pg_relation_size(c.oid)), 0) / current_setting('block_size')::int AS pages,
            count(*) AS parts,
            bool_and(amname IS NOT DISTINCT FROM 'heap') IS NOT FALSE
                AND has_table_privilege({oid}::oid, 'SELECT') IS TRUE AS has_addresses
        FROM pg_class c LEFT JOIN pg_am a ON a.oid = relam WHERE relkind <> 'p'
            AND c.oid IN (SELECT relid::oid FROM pg_partition_tree({oid}::oid) UNION SELECT {oid}::oid)"
    );
    // The rollback releases the locks.
    holder.execute("SAVEPOINT s").await?;
    let size = holder.select_one(&sql).await?;
    holder.execute("ROLLBACK TO s; RELEASE s").await?;
    Ok(size)
}

impl Pages {
    async fn next(
        &mut self,
        config: &Config,
        table: &Description,
    ) -> Result<Vec<DataRowBody>, CopyFailure> {
        let connection = self.session.get(config).await?;
        reading::begin(connection, Some(&self.snapshot)).await?;
        let end = self.first + PAGES.div_ceil(self.size.parts.max(1));
        let sql = format!(
            "SET LOCAL enable_seqscan = off;
            {} AND ctid >= '({},0)' AND ctid < '({end},0)' {} ORDER BY ctid, tableoid LIMIT {}",
            self.select, self.first, self.rest, self.limit.rows
        );
        connection.start(&sql).await?;
        let (rows, bytes) = reading::next_rows(connection).await?;
        let is_cut = bytes > CHUNK_BYTES;
        if is_cut {
            // Stops the query. The last one is never cut, so a rewrite is still noticed.
            self.session = Lazy::default();
        } else {
            if !is_current(connection, table).await? {
                return Err(CopyFailure::Interrupted);
            }
            connection.execute("ROLLBACK").await?;
        }
        if let Some(last) = rows
            .last()
            .filter(|_| is_cut || rows.len() == self.limit.rows)
        {
            self.rest = after(last)?;
        } else {
            (self.first, self.rest) = (end, String::new());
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
