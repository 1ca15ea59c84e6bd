//! Finds out which of the transactions in the log a query can see.

use std::time::Duration;

use anyhow::Result;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::binlog::event::xid;
use super::server::{Position, Server, Values, gtids, log_end};
use crate::status::Status;

/// How many binlog events are searched for later transactions. That is enough for some hundred sessions that
/// commit at the same time.
const MAX_EVENTS: u32 = 5000;

/// Waits a moment until a new query sees every commit that is in the log now, and returns whether it does.
///
/// The server logs a transaction, and sends it to its readers, before its engine commits it. That takes
/// as long as a disk or a semi-synchronous replica does. A row that is read meanwhile has its old
/// value, and would undo a change that the source has published already.
pub(crate) async fn wait_until_visible(connection: &mut Conn, server: &Server) -> Result<bool> {
    let mut pauses = (0..8).map(|doublings| Duration::from_millis(1 << doublings));
    // A session of MySQL owns its GTID from before the log has it until its commit is visible.
    let (committing, end) = if server.has_gtids && !server.is_mariadb {
        (
            Some(gtids(connection, "gtid_owned").await?),
            Position::default(),
        )
    } else {
        (None, log_end(connection).await?)
    };
    loop {
        let is_pending = match &committing {
            Some(ids) => !ids.is_empty() && gtids(connection, "gtid_owned").await?.overlaps(ids),
            None if server.is_mariadb => snapshot_position(connection).await?.is_before(&end),
            None => is_committing(connection, server, &end).await?,
        };
        match pauses.next() {
            Some(pause) if is_pending => tokio::time::sleep(pause).await,
            _ => return Ok(!is_pending),
        }
    }
}

/// Like [`wait_until_visible`], but waits for as long as it takes, with a warning in the status.
pub(crate) async fn wait(connection: &mut Conn, server: &Server, status: &Status) -> Result<()> {
    let warning = WaitWarning(status);
    while !wait_until_visible(connection, server).await? {
        warning.report(server);
    }
    Ok(())
}

/// Withdraws the warning when it is dropped, because an error or a cancellation also ends the wait.
struct WaitWarning<'a>(&'a Status);

impl WaitWarning<'_> {
    const REASON: &'static str = "WaitsForCommits";

    fn report(&self, server: &Server) {
        let needs_idle_server = !(server.is_mariadb || server.has_gtids || server.orders_commits);
        let advice = if needs_idle_server {
            ", and enable binlog_order_commits or GTIDs, without which the source needs a moment in which no session commits"
        } else {
            ""
        };
        let message = format!(
            "the source cannot start while commits are in the binary log but not yet visible: check the semi-synchronous replicas{advice}"
        );
        self.0.set_warning(Self::REASON, Some(&message));
    }
}

impl Drop for WaitWarning<'_> {
    fn drop(&mut self) {
        self.0.set_warning(Self::REASON, None);
    }
}

/// Whether MySQL may still be committing a transaction without a GTID that is logged before `end`.
///
/// It only tells how many such transactions are between their logging and their commit. On a busy
/// server that is never zero. But if one before `end` is among them, all later ones are too.
async fn is_committing(connection: &mut Conn, server: &Server, end: &Position) -> Result<bool> {
    const COUNTER: &str = "Ongoing_anonymous_transaction_count";
    // A replica may get transactions with GTIDs.
    if !gtids(connection, "gtid_owned").await?.is_empty() {
        return Ok(true);
    }
    let mut later = 0;
    if server.orders_commits {
        let file = end.file.replace('\\', r"\\").replace('\'', "''");
        let sql = format!(
            "SHOW BINLOG EVENTS IN '{file}' FROM {} LIMIT {MAX_EVENTS}",
            end.offset
        );
        let is_first = |event: Row| {
            event
                .get::<String, _>(2)
                .is_some_and(|kind| kind == "Anonymous_Gtid")
        };
        later = connection
            .query_fold(sql, 0, |count, event| count + u64::from(is_first(event)))
            .await?;
    }
    // Read the counter after the events, so that all of them were logged before it is read.
    let status = Values::read(connection, "GLOBAL STATUS", &[COUNTER]).await?;
    Ok(status.get(COUNTER).parse::<u64>().unwrap_or(0) > later)
}

/// The log position of MariaDB's open snapshot, or of a new snapshot if none is open.
pub(crate) async fn snapshot_position(connection: &mut Conn) -> Result<Position> {
    let status = connection
        .query("SHOW STATUS LIKE 'binlog_snapshot_%'")
        .await?;
    let values = Values(status.into_iter().collect());
    Ok(Position {
        file: values.get("Binlog_snapshot_file").to_owned(),
        offset: values.get("Binlog_snapshot_position").parse()?,
    })
}

/// The XA transactions that are not committed. Only MariaDB lists them without a grant.
pub(crate) async fn prepared(connection: &mut Conn) -> Result<Vec<String>> {
    let name = |(format, global, _, data): (u64, usize, usize, Vec<u8>)| {
        let (global, branch) = data.split_at(global.min(data.len()));
        xid(global, branch, format)
    };
    Ok(connection.query_map("XA RECOVER", name).await?)
}
