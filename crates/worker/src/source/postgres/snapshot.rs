//! Which transactions a query sees, and which ones are still open.

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::connection::Connection;
use super::description::Description;
use super::pgoutput::Lsn;

/// The order of commits in the WAL is not the order in which they become visible: with synchronous
/// replication, a transaction is streamed first, and is visible only when a standby has it. So
/// positions cannot tell what a query has seen, and transaction IDs must.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    /// No transaction with this ID or a higher one had ended.
    #[serde(rename = "next")]
    pub(crate) xmax: u64,
    /// The transactions below `xmax` that were still running.
    #[serde(rename = "open")]
    pub(crate) in_progress: Vec<u64>,
    /// The stream can reach this position without further writes.
    pub(crate) flushed: Lsn,
    /// Every visible transaction, even an asynchronous one, committed before this position.
    pub(crate) end: Lsn,
}

impl Snapshot {
    /// Returns the snapshot of the current transaction, or a new one outside a transaction.
    pub(crate) async fn take(connection: &mut Connection) -> Result<Self> {
        let sql =
            "SELECT txid_snapshot_xmax(s) AS next, ARRAY(SELECT txid_snapshot_xip(s)) AS open,
                CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
                    ELSE pg_current_wal_flush_lsn() END - '0/0' AS flushed,
                CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
                    ELSE pg_current_wal_insert_lsn() END - '0/0' AS end
            FROM txid_current_snapshot() s";
        connection.select_one(sql).await
    }

    /// Whether the transaction had ended. The stream has only the low half of its ID.
    #[expect(clippy::cast_possible_truncation, reason = "IDs wrap around")]
    pub(crate) fn sees(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.xmax as u32).cast_signed() < 0
            && !self
                .in_progress
                .iter()
                .any(|in_progress| *in_progress as u32 == xid)
    }
}

/// The open transactions that have written to the table. A transaction keeps its locks until it is
/// visible, so these include those that an earlier run has streamed.
pub(crate) async fn writers(connection: &mut Connection, table: &Description) -> Result<Vec<u32>> {
    let sql = format!(
        "WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted)
        SELECT transactionid FROM locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock'
            AND virtualtransaction IN (SELECT virtualtransaction FROM locks
                WHERE relation = ANY({}) AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
                    AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))",
        table.oids()
    );
    let xids = connection.execute(&sql).await?;
    xids.iter().map(|xid| Ok(xid.parse()?)).collect()
}

/// Describes an open transaction so that the user can find it: the given one, or the oldest.
pub(crate) async fn name_transaction(
    connection: &mut Connection,
    xid: Option<u32>,
) -> Result<Option<String>> {
    let condition = xid.map_or_else(String::new, |xid| format!("AND transactionid = '{xid}'"));
    let sql = format!(
        "SELECT concat('the end of transaction ', transactionid, ' (',
            coalesce('process ' || pid, 'prepared'), ')')
        FROM pg_locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted
            {condition} ORDER BY age(transactionid) DESC LIMIT 1"
    );
    Ok(connection.execute(&sql).await?.pop())
}
