//! Reads the next range of keys of a table, with one short query.

use anyhow::Result;
use anyhow::ensure;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::select::{self, Order, Select};
use crate::source::pacing::{CHUNK_BYTES, ChunkLimit};
use crate::source::table::{Cell, Row};
use crate::source::table_state::Cursor;

pub(super) struct Chunk {
    pub(super) rows: Vec<Row<'static>>,
    /// `None` if no row is left.
    pub(super) cursor: Option<Cursor>,
}

/// Reads all rows before any is published, so that a slow broker does not keep the query open.
/// Returns `None` if the cursor does not fit the key.
pub(super) async fn read(
    connection: &mut Conn,
    limit: &mut ChunkLimit,
    select: &Select,
    order: &Order,
    cursor: Option<Cursor>,
) -> Result<Option<Chunk>> {
    let mut chunk = Chunk {
        rows: Vec::new(),
        cursor: None,
    };
    let mut cursor = match cursor {
        Some(cursor) => cursor,
        None => match connection
            .query_first::<mysql_async::Row, _>(select.last_key(order))
            .await?
        {
            Some(row) => Cursor {
                after: Vec::new(),
                last: select::key(row.unwrap())?,
            },
            None => return Ok(Some(chunk)),
        },
    };
    let Some(sql) = select.chunk(order, &cursor.after, &cursor.last, limit.rows) else {
        // Without a saved cursor, the key was just read, so a retry would fail in the same way.
        ensure!(
            !cursor.after.is_empty(),
            "its key is unreadable: report this bug"
        );
        return Ok(None);
    };
    let statement = connection.prep(sql).await?;
    let mut result = connection.exec_iter(&statement, ()).await?;
    let mut bytes = 0;
    while bytes < CHUNK_BYTES
        && let Some(row) = result.next().await?
    {
        let cells;
        (cells, cursor.after) = select.cells_and_key(row)?;
        let size = |cell: &Cell<'_>| size_of::<Cell<'_>>() + cell.text().map_or(0, str::len);
        bytes += cells.iter().map(size).sum::<usize>();
        chunk.rows.push(cells);
    }
    result.drop_result().await?;
    connection.close(statement).await?;
    if (bytes >= CHUNK_BYTES || chunk.rows.len() == limit.rows) && cursor.after != cursor.last {
        chunk.cursor = Some(cursor);
    }
    limit.adapt(chunk.rows.len(), bytes);
    Ok(Some(chunk))
}

pub(super) async fn any_row(
    connection: &mut Conn,
    select: &Select,
) -> Result<Option<Row<'static>>> {
    let statement = connection.prep(select.all() + " LIMIT 1").await?;
    let row = connection.exec_first(&statement, ()).await?;
    connection.close(statement).await?;
    row.map(|row| select.cells(row)).transpose()
}
