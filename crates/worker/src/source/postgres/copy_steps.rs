//! The queries and the failure that copies of tables with and without a key have in common.

use anyhow::Result;
use postgres_protocol::escape::escape_literal;
use postgres_protocol::message::backend::DataRowBody;

use super::connection::Connection;
use super::connection::sqlstate;
use super::description::Description;
use crate::error::TableFailure;
use crate::source::pacing::CHUNK_BYTES;

/// The errors for a missing schema, table and column.
pub(crate) const UNDEFINED_OBJECTS: [&str; 3] = ["3F000", "42P01", "42703"];

pub(crate) const INTERRUPTED: &str =
    "DDL has interrupted its copy, which begins again; with a visible primary key it would resume";

/// A [`TableFailure`], or an interruption by DDL.
pub(crate) enum CopyFailure {
    Retriable(anyhow::Error),
    /// DDL has ended the scan of a table without a key, which must begin again at its first row.
    Interrupted,
    /// A row of the table can never be published with these settings.
    Permanent(String),
}

impl CopyFailure {
    /// The SQLSTATE, which is empty unless the server has sent the error.
    pub(crate) fn sqlstate(&self) -> &str {
        match self {
            Self::Retriable(error) => sqlstate(error),
            Self::Interrupted | Self::Permanent(_) => "",
        }
    }

    /// Puts `context` before the message of a retriable error.
    pub(crate) fn explain_retry(self, context: String) -> Self {
        match self {
            Self::Retriable(error) => Self::Retriable(error.context(context)),
            other => other,
        }
    }
}

impl From<anyhow::Error> for CopyFailure {
    fn from(error: anyhow::Error) -> Self {
        Self::Retriable(error)
    }
}

impl From<TableFailure> for CopyFailure {
    fn from(failure: TableFailure) -> Self {
        match failure {
            TableFailure::Retriable(error) => Self::Retriable(error),
            TableFailure::Permanent(cause) => Self::Permanent(cause),
        }
    }
}

/// Begins a transaction, with an exported snapshot or a new one.
pub(crate) async fn begin(connection: &mut Connection, snapshot: Option<&str>) -> Result<()> {
    // Without statistics, the planner would sort the rest of the table for each chunk.
    const BEGIN: &str =
        "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; SET LOCAL enable_sort = off";
    let sql = snapshot.map_or_else(
        || BEGIN.to_owned(),
        |id| format!("{BEGIN}; SET TRANSACTION SNAPSHOT {}", escape_literal(id)),
    );
    connection.execute(&sql).await.map(drop)
}

/// The next rows of the running query, and their size. The query has more rows only if that size exceeds
/// [`CHUNK_BYTES`].
pub(crate) async fn next_rows(
    connection: &mut Connection,
) -> Result<(Vec<DataRowBody>, usize), TableFailure> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    while bytes <= CHUNK_BYTES
        && let Some(row) = connection.next_row().await?
    {
        bytes += row.buffer().len() + size_of::<DataRowBody>();
        rows.push(row);
    }
    Ok((rows, bytes))
}

/// Whether the name still means this table, no column was added or has taken another's name, no generated column
/// was altered, and no file was replaced since the snapshot. `pg_relation_filenode` and `to_regclass` see the
/// present, and `pg_class` the snapshot.
pub(crate) async fn is_current(connection: &mut Connection, table: &Description) -> Result<bool> {
    let versions: Vec<_> = (table.attributes.iter().map(|it| it.version.to_string())).collect();
    let sql = format!(
        "SELECT bool_or(oid = {oid} AND oid = to_regclass({name}) AND relnatts = {columns})
            AND bool_and(relkind <> 'r' OR relfilenode = pg_relation_filenode(oid) IS TRUE)
            AND {names_are_current}
            AND NOT EXISTS(SELECT FROM pg_attribute a WHERE attrelid = {oid} AND attgenerated <> ''
                AND a.xmin::text::int8 <> ALL(ARRAY[{versions}]::int8[]))
        FROM pg_class WHERE oid = ANY({oids})",
        oid = table.oid,
        name = escape_literal(&table.qualified_name()),
        columns = table.last_column,
        names_are_current = table.names_are_current(),
        versions = versions.join(", "),
        oids = table.oids()
    );
    Ok(connection.execute(&sql).await? == ["t"])
}
