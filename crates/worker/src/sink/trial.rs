//! Decides whether repeated internal server errors (status 500) are the fault of one record. The status
//! alone does not say so: the record must keep failing while the destination takes other requests.

use anyhow::Result;
use rivven_protocol::MessageData;
use tokio::sync::Mutex;

use super::destination::{Batch, Destination};
use super::entry::StartOffset;
use crate::broker::Broker;

/// The failures of one record before the destination is probed. Most outages end earlier.
const FAILURES: u32 = 8;
/// How many probes in a row must succeed, each followed by another failure of the record. With fewer,
/// a destination that fails at random would often cause dead letters.
const PROOFS: u32 = 3;

#[derive(Default)]
pub(crate) struct Trial {
    offset: u64,
    failures: u32,
    proofs: u32,
}

impl Trial {
    /// Counts a failure of the record. Returns whether that proves it to be at fault.
    pub(crate) async fn blames(
        &mut self,
        destination: &dyn Destination,
        broker: &Mutex<Broker>,
        start: StartOffset,
        batch: &Batch,
        record: &MessageData,
    ) -> bool {
        if self.offset != record.offset {
            *self = Self {
                offset: record.offset,
                ..Self::default()
            };
        }
        if self.proofs == PROOFS {
            return true;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures >= FAILURES {
            // A failure of the broker or the probe proves nothing, and the write's error is reported.
            let previous = match start {
                StartOffset::Earliest => previous(broker, batch).await.unwrap_or_default(),
                // The user may have excluded that record, and a receiver would act on it.
                StartOffset::Latest | StartOffset::Timestamp(_) => None,
            };
            let probe = destination.probe(batch, record, previous.as_ref()).await;
            self.proofs = if probe.unwrap_or(false) {
                self.proofs + 1
            } else {
                0
            };
        }
        false
    }
}

/// The record directly before a batch.
async fn previous(broker: &Mutex<Broker>, batch: &Batch) -> Result<Option<MessageData>> {
    let Some(offset) = batch
        .records
        .first()
        .and_then(|first| first.offset.checked_sub(1))
    else {
        return Ok(None);
    };
    let mut page = broker
        .lock()
        .await
        .consume(&batch.partition, offset, 1)
        .await?;
    Ok(page.pop().filter(|record| record.offset == offset))
}
