//! Parses the events that contain a statement or prepare an XA transaction.

use std::borrow::Cow;

use anyhow::Result;

use super::bytes::{Reader, inflate};
use super::charset::{Charset, Charsets, hexadecimal};
use super::effect::Session;
use super::statement::{self, Statement};

// The type codes in an event's header.
pub(crate) const QUERY: u8 = 2;
pub(crate) const ROTATE: u8 = 4;
pub(crate) const FORMAT: u8 = 15;
pub(crate) const COMMIT: u8 = 16;
pub(crate) const LOAD_DATA: u8 = 18;
pub(crate) const TABLE_MAP: u8 = 19;
pub(crate) const INCIDENT: u8 = 26;
pub(crate) const HEARTBEAT: u8 = 27;
pub(crate) const GTID: u8 = 33;
pub(crate) const ANONYMOUS_GTID: u8 = 34;
pub(crate) const XA_PREPARE: u8 = 38;
pub(crate) const TAGGED_GTID: u8 = 42;
pub(crate) const MARIADB_GTID: u8 = 162;
pub(crate) const COMPRESSED_QUERY: u8 = 165;

/// `LOG_EVENT_THREAD_SPECIFIC_F`, the flag of a statement that uses a temporary table.
const THREAD_SPECIFIC: u16 = 4;

// The codes of a query event's status variables, under MySQL's names.
const Q_FLAGS2_CODE: u8 = 0;
const Q_SQL_MODE_CODE: u8 = 1;
const Q_AUTO_INCREMENT: u8 = 3;
const Q_CHARSET_CODE: u8 = 4;
const Q_CATALOG_NZ_CODE: u8 = 6;

/// Decodes a query event, and classifies its SQL. `code` and `flags` are from the event's header.
pub(crate) fn statement(
    code: u8,
    flags: u16,
    data: &[u8],
    charsets: &Charsets,
    lowers_names: bool,
) -> Result<Statement> {
    let mut reader = Reader(data);
    // Skips the thread ID and the execution time.
    reader.take(8)?;
    let schema_length = reader.length(1)?;
    // Skips the error code.
    reader.take(2)?;
    let variables_length = reader.length(2)?;
    // Skips what `LOAD DATA` says about its file.
    reader.take(if code == LOAD_DATA { 13 } else { 0 })?;
    let (sql_mode, collation) = variables(Reader(reader.take(variables_length)?))?;
    let schema = String::from_utf8_lossy(reader.take(schema_length)?);
    reader.byte()?;
    let bytes: Cow<'_, [u8]> = match code {
        COMPRESSED_QUERY => inflate(reader.0)?.into(),
        _ => reader.0.into(),
    };
    // Statements that the server generates are UTF-8, whatever the client's character set.
    let charset = || collation.and_then(|id| charsets.of_collation(id));
    let sql = match str::from_utf8(&bytes) {
        Ok(sql) => sql.into(),
        Err(_) => match charset() {
            Some(Charset::Binary) | None => String::from_utf8_lossy(&bytes),
            Some(charset) => charset.decode(&bytes).into(),
        },
    };
    let session = Session {
        schema: &schema,
        sql_mode,
        lowers_names,
        uses_temporary_table: flags & THREAD_SPECIFIC != 0,
    };
    Ok(statement::parse(&sql, session))
}

/// The session's `sql_mode` and the collation of its client. Both are among the first variables.
fn variables(mut reader: Reader<'_>) -> Result<(u64, Option<u16>)> {
    let mut sql_mode = 0;
    while !reader.is_empty() {
        match reader.byte()? {
            Q_FLAGS2_CODE | Q_AUTO_INCREMENT => drop(reader.take(4)?),
            Q_SQL_MODE_CODE => sql_mode = reader.number(8)?,
            Q_CHARSET_CODE => return Ok((sql_mode, Some(u16::from_le_bytes(reader.array()?)))),
            Q_CATALOG_NZ_CODE => drop(reader.counted(1)?),
            _ => break,
        }
    }
    Ok((sql_mode, None))
}

/// The ID of the prepared transaction, or `None` if it is committed in one phase.
pub(crate) fn prepared(data: &[u8]) -> Result<Option<String>> {
    let mut reader = Reader(data);
    let is_committed = reader.byte()? != 0;
    let format = reader.number(4)?;
    let global = reader.length(4)?;
    let branch = reader.length(4)?;
    let xid = xid(reader.take(global)?, reader.take(branch)?, format);
    Ok((!is_committed).then_some(xid))
}

/// Formats an XA transaction ID in the same way as [`Statement::XaEnd`].
pub(crate) fn xid(global: &[u8], branch: &[u8], format: u64) -> String {
    format!(
        "{},{},{format}",
        hexadecimal("", global),
        hexadecimal("", branch)
    )
}
