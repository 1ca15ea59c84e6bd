//! Publishes rejected records to the dead letter topic.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bytes::Bytes;
use rivven_broker_client::pack::Id;
use rivven_protocol::{BatchRecord, MAX_MESSAGE_SIZE, MessageData};
use serde_json::json;

use super::destination::{Batch, Rejection};
use super::entry::Entry;
use crate::broker::{Broker, Partition};
use crate::context::Context;
use crate::error::Failure;
use crate::status::Status;

/// This many consecutive rejections suggest a broken destination rather than bad records.
const LONG_STREAK: usize = 20;
/// An upper bound for the size of a request or response without its topic name, key and value.
const FRAME_BYTES: usize = 64;
/// How long the warning outlasts the last dead letter. That is long enough for an alert to fire.
const RECENT: Duration = Duration::from_hours(1);

/// Counts the rejections since the last delivered record. A receiver that answers 400 to everything
/// looks the same as bad records, so the sink continues but must not appear healthy.
#[derive(Default)]
pub(crate) struct RejectionStreak(AtomicUsize);

impl RejectionStreak {
    /// Adds the outcome of a batch. Returns the error to report, if it continues a long streak.
    pub(crate) fn add(&self, delivered: usize, rejections: &[Rejection]) -> Option<anyhow::Error> {
        if delivered > 0 {
            self.0.store(0, Ordering::Relaxed);
            return None;
        }
        let reason = &rejections.last()?.reason;
        let count = self.0.fetch_add(rejections.len(), Ordering::Relaxed) + rejections.len();
        self.is_long().then(|| {
            anyhow!(
                "the last {count} records were all rejected ({reason}): check the destination, and then publish the dead letters again"
            )
        })
    }

    pub(crate) fn is_long(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= LONG_STREAK
    }
}

/// Publishes a batch's rejected records. Without a dead letter topic, the first one stops the sink.
pub(crate) async fn publish(
    context: &Context,
    entry: &Entry,
    broker: &mut Broker,
    batch: &Batch,
    mut rejections: Vec<Rejection>,
) -> Result<(), Failure> {
    let partition = &batch.partition;
    rejections.extend(batch.too_large.iter().map(|offset| Rejection {
        record: MessageData::new(*offset, pointer_to_record(partition, *offset), 0),
        reason: "it is too large for the broker to send, so only a dead-letter topic helps".into(),
    }));
    rejections.sort_by_key(|rejection| Id::of(&rejection.record));
    for Rejection { record, reason } in rejections {
        let id = Id::of(&record);
        let offset = record.offset;
        let problem = format!("{id} of {partition} was rejected ({reason})");
        let Some(topic) = entry.dead_letter_topic.clone() else {
            broker
                .commit(&entry.consumer_group, partition, offset)
                .await?;
            return Err(Failure::Permanent(format!(
                "{problem}: make the receiver accept it and restart the worker, or set a dead-letter topic"
            )));
        };
        tracing::warn!(
            "sink {}: {problem} and goes to {topic}",
            context.status.name
        );
        let index = partition.index % broker.ensure_topic(&topic, 1).await?;
        // Keep the record unchanged for replay. With a longer topic name it may exceed the size limit.
        let key = record.key;
        let value = record.value;
        let size = topic.len() + key.as_ref().map_or(0, Bytes::len) + value.len();
        let letter = if size + FRAME_BYTES <= MAX_MESSAGE_SIZE {
            BatchRecord { key, value }
        } else {
            let value = pointer_to_record(partition, offset).into();
            BatchRecord { key: None, value }
        };
        broker
            .publish(&Partition { topic, index }, vec![letter])
            .await?;
        let mut report = context.status.lock();
        *report.health.dead_letters.get_or_insert(0) += 1;
        report.last_dead_letter = Some(Instant::now());
    }
    Ok(())
}

/// Warns of recent dead letters, or withdraws that warning.
pub(crate) fn warn_of_recent(status: &Status, topic: &str) {
    let last = status.lock().last_dead_letter;
    let warning = last.filter(|last| last.elapsed() < RECENT).map(|_| {
        format!(
            "records were rejected within the last hour, and went to the dead-letter topic {topic}: the worker's log says why"
        )
    });
    status.set_warning("DeadLetters", warning.as_deref());
}

/// The dead letter for an oversized record. It holds only the location of the original.
fn pointer_to_record(Partition { topic, index }: &Partition, offset: u64) -> String {
    json!({ "error": "too large", "topic": topic, "partition": index, "offset": offset })
        .to_string()
}
