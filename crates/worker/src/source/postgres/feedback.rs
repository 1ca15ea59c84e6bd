//! Sends the standby status updates of the replication protocol, which report the source's progress.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Result;

use super::connection::Writer;
use super::pgoutput::{self, Lsn};

pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

pub(crate) struct Feedback {
    writer: Writer,
    published: AtomicU64,
    /// No copy is pending, so the position is also reported as applied.
    are_tables_copied: AtomicBool,
}

impl Feedback {
    pub(crate) fn new(writer: Writer) -> Self {
        Self {
            writer,
            published: AtomicU64::new(0),
            are_tables_copied: AtomicBool::new(false),
        }
    }

    /// Notes for the next updates that the broker has every change before `published`.
    pub(crate) fn advance(&self, published: Lsn, are_tables_copied: bool) {
        self.published.store(published.0, Relaxed);
        self.are_tables_copied.store(are_tables_copied, Relaxed);
    }

    /// Sends a status update, to which the server responds with its own position. With `confirmed`, the slot
    /// advances to there.
    pub(crate) async fn send(&self, confirmed: Option<Lsn>) -> Result<()> {
        let published = Lsn(self.published.load(Relaxed));
        let update =
            pgoutput::status_update(published, confirmed, self.are_tables_copied.load(Relaxed));
        self.writer.send_copy_data(&update).await
    }

    /// Keeps `wal_sender_timeout` from ending the stream while the source waits for the broker. A
    /// large transaction would otherwise begin again each time. Never returns.
    pub(crate) async fn send_heartbeats(&self) -> Infallible {
        loop {
            tokio::time::sleep(HEARTBEAT).await;
            // Ignore errors, because the stream's reader reports why the connection ended.
            let _ = self.send(None).await;
        }
    }
}
