//! Reads the current row for a key, when a change alone is not enough to reconstruct the table.
//!
//! The row may be newer than the change, or gone. That is right for the same reason as a chunk of a
//! copy: the query sees the change, and every later change of the row follows in the stream.
//!
//! A change is not enough if an update of the key leaves out a large (TOAST) value, or if a deferrable key
//! has passed from one row to another.

use std::time::Duration;

use anyhow::Result;
use postgres_protocol::message::backend::DataRowBody;

use super::chunk;
use super::connection::{LOCK_NOT_AVAILABLE, sqlstate};
use super::login::LazyConnection;
use super::pgoutput::Relation;
use super::snapshot::Snapshot;
use super::tables::Tables;
use crate::error::{Failure, TableFailure};
use crate::source::table::{Row, Table};

pub(crate) const PAUSE: Duration = Duration::from_millis(100);
/// After this many pauses, copying one table again is better than blocking all others.
const MAX_PAUSES: usize = 100;

pub(crate) struct Lookup<'a, 'b> {
    pub(crate) session: &'a mut LazyConnection,
    pub(crate) name: &'a str,
    pub(crate) relation: &'a Relation,
    pub(crate) table: &'a Table,
    pub(crate) xid: u32,
    pub(crate) tables: &'a mut Tables<'b>,
}

impl Lookup<'_, '_> {
    /// The row that has the key of `row` now. If it cannot be read, the table needs a new copy.
    pub(crate) async fn row(&mut self, row: &Row<'_>) -> Result<Option<DataRowBody>, Failure> {
        // A pending copy makes the lookup unnecessary, and it would probably fail for each row.
        if self.tables.registry.restarted.contains(self.name) {
            return Ok(None);
        }
        let Some(sql) = self.query(row) else {
            return Ok(None);
        };
        let connection = self.session.get(self.tables.config).await?;
        let mut cause = "its transaction did not become visible".to_owned();
        for _ in 0..MAX_PAUSES {
            if Snapshot::take(connection).await?.sees(self.xid) {
                connection.start(&sql).await?;
                match connection.next_row().await {
                    Ok(None) => return Ok(None),
                    Ok(found) => {
                        // Reads to the end of the result, so that the connection takes the next query.
                        connection.next_row().await?;
                        return Ok(found);
                    }
                    Err(failure @ TableFailure::Permanent(_)) => {
                        *self.session = LazyConnection::default();
                        self.tables.registry.skip(self.name, failure)?;
                        return Ok(None);
                    }
                    Err(TableFailure::Retriable(error)) if sqlstate(&error).is_empty() => {
                        *self.session = LazyConnection::default();
                        let error = error.context(format!("cannot read a row of {}", self.name));
                        return Err(Failure::Retriable(error));
                    }
                    Err(TableFailure::Retriable(error)) => {
                        cause = error.to_string();
                        if sqlstate(&error) != LOCK_NOT_AVAILABLE {
                            break;
                        }
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        let cause = format!("a changed row could not be read ({cause})");
        self.tables.registry.invalidate(self.name, &cause);
        Ok(None)
    }

    /// The query for the row. Returns `None` if the table has changed so much that it is copied again anyway.
    fn query(&self, row: &Row<'_>) -> Option<String> {
        let description = &self.tables.captured.get(self.name)?.description;
        let columns = &self.relation.columns;
        let value = |name: &String| {
            let index = columns.iter().position(|it| it == name)?;
            Some(row.get(index)?.text()?.to_owned())
        };
        let key: Vec<_> = description.key.iter().map(value).collect::<Option<_>>()?;
        // A column that was dropped since must not make the query fail.
        let baseline = self.tables.baselines.get(self.name);
        let is_dropped = |name| {
            description.attribute(name).is_none() && baseline.is_some_and(|it| it.has_had(name))
        };
        let is_needed = |index| self.table.needs(index) && !is_dropped(&columns[index]);
        let list = chunk::column_list(columns, is_needed);
        let from = chunk::from_clause(description);
        let condition = chunk::compare_key(description, "=", &key);
        let sql = format!("SELECT {list} {from}{condition} LIMIT 1");
        (description.oid == self.relation.oid && !key.is_empty()).then_some(sql)
    }
}
