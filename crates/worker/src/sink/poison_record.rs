//! Decides whether repeated internal server errors (status 500) are the fault of one record. The status
//! alone does not say so: the record must keep failing while the destination takes other requests.
//!
//! The sink first keeps halving the failed request, until one record is left. When that record has failed 8
//! times, a sink with a dead-letter topic sends a probe before each further retry. It rejects the record if 3
//! probes in a row succeed while the record keeps failing.

use anyhow::Result;
use rivven_broker_client::pack::{Id, unpack};
use rivven_protocol::MessageData;
use tokio::sync::Mutex;

use super::destination::{Batch, Destination};
use super::entry::StartOffset;
use crate::broker::Broker;

/// The failures of one record before the destination is probed. Most outages end earlier.
const FAILURES: u32 = 8;
/// How many probes in a row must succeed, each followed by another failure of the record. With fewer,
/// a destination that fails at random would often cause dead letters.
const REQUIRED_PROBES: u32 = 3;

#[derive(Default)]
pub(crate) struct PoisonDetector {
    id: Id,
    failures: u32,
    successful_probes: u32,
}

impl PoisonDetector {
    /// Counts a failure of the record. Returns whether that proves it to be at fault.
    pub(crate) async fn is_poison(
        &mut self,
        destination: &dyn Destination,
        broker: &Mutex<Broker>,
        start: StartOffset,
        batch: &Batch,
        record: &MessageData,
    ) -> bool {
        if self.id != Id::of(record) {
            *self = Self {
                id: Id::of(record),
                ..Self::default()
            };
        }
        if self.successful_probes == REQUIRED_PROBES {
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
            self.successful_probes = if probe.unwrap_or(false) {
                self.successful_probes + 1
            } else {
                0
            };
        }
        false
    }
}

/// The record directly before a batch.
async fn previous(broker: &Mutex<Broker>, batch: &Batch) -> Result<Option<MessageData>> {
    let first = batch.records.first().map(Id::of).unwrap_or_default();
    // If the batch begins within a pack, the change before it has the same offset.
    let offset = match first.index {
        Some(1..) => first.offset,
        _ if first.offset == 0 => return Ok(None),
        _ => first.offset - 1,
    };
    let page = broker
        .lock()
        .await
        .consume(&batch.partition, offset, 1)
        .await?;
    let mut records = page.into_iter().flat_map(unpack);
    Ok(records.rfind(|record| record.offset == offset && Id::of(record) < first))
}
