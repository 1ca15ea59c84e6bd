//! Reads the checkpoints that decide which records of a CDC source's checkpoint topic have expired.

use std::time::Duration;

use rivven_fsm::facts::is_checkpoint;
use rivven_fsm::retention::{Attachment, Checkpoint, Expired, Millis, expired_checkpoints};
use rivven_protocol::MessageData;
use serde::Deserialize;

use super::observe::RetentionTarget;
use crate::broker::{Error, Lookup};
use crate::reconcile::Context;

/// A search passes over this many requests and attachments. If there are more, nothing expires in this check.
const MAX_SKIPPED: usize = 32;

/// The fields of `rivven-worker`'s checkpoint that retention depends on.
#[derive(Deserialize)]
struct Stored {
    replay_window_secs: Option<u64>,
    requests_end: Option<u64>,
    attachment: Option<u64>,
    recipes: Option<u64>,
    histories: Option<u64>,
    /// Those of the three attachments. A later worker with more of them fails to parse, so nothing expires.
    checksums: Option<[u32; 3]>,
}

/// Returns the expired records of a checkpoint topic.
pub(super) async fn expired(
    ctx: &Context,
    target: &RetentionTarget,
    topic: &str,
) -> Result<Option<Expired>, Error> {
    let reads = &ctx.observer.limits.record_reads;
    let _reader = reads.acquire(&target.address.namespace).await;
    match Box::pin(expired_before(ctx, target, topic)).await {
        Err(error) if error.is_not_found() => Ok(None),
        before => Ok(before?.map(|before| Expired {
            topic: topic.to_owned(),
            offsets: vec![(0, before)],
        })),
    }
}

/// Whether a source needs a record before these offsets after all. Closes the race with a restore that has
/// replaced its topic while the deletion waited for its turn.
pub(super) async fn are_needed(
    ctx: &Context,
    target: &RetentionTarget,
    topic: &str,
    offsets: &[(u32, u64)],
) -> Result<bool, Error> {
    if !is_checkpoint(topic) {
        return Ok(false);
    }
    let now = expired(ctx, target, topic).await?;
    Ok(now.is_none_or(|now| *now.offsets < *offsets))
}

async fn expired_before(
    ctx: &Context,
    target: &RetentionTarget,
    topic: &str,
) -> Result<Option<u64>, Error> {
    let (period, now) = (ctx.checkpoint_period, ctx.now().timestamp_millis());
    let records = Lookup::open(&ctx.observer.brokers, target.broker(), topic).await?;
    if let Some(newest) = last_checkpoint(&records, Millis::MAX).await?
        && let Some(cutoff) = newest.cutoff(period, now)
        && let Some(oldest) = last_checkpoint(&records, cutoff).await?
    {
        let first = records.offsets.start;
        return Ok(expired_checkpoints(first, &oldest, &newest, period, now));
    }
    Ok(None)
}

/// Returns the last checkpoint up to a time, if it can be read.
async fn last_checkpoint(records: &Lookup<'_>, until: Millis) -> Result<Option<Checkpoint>, Error> {
    let mut end = records.offsets.end;
    for _ in 0..=MAX_SKIPPED {
        match records.last(end, until).await? {
            Some(record) if has_key(&record, "checkpoint") => {
                return with_attachments(records, &record).await;
            }
            Some(record) => end = record.offset,
            None => break,
        }
    }
    Ok(None)
}

async fn with_attachments(
    records: &Lookup<'_>,
    record: &MessageData,
) -> Result<Option<Checkpoint>, Error> {
    let Ok(stored) = serde_json::from_slice::<Stored>(&record.value) else {
        return Ok(None);
    };
    let mut checkpoint = Checkpoint {
        offset: record.offset,
        at: record.timestamp,
        replay_window: stored.replay_window_secs.map(Duration::from_secs),
        requests_end: stored.requests_end,
        ..Checkpoint::default()
    };
    let offsets = [stored.attachment, stored.recipes, stored.histories];
    for (index, offset) in offsets.into_iter().enumerate() {
        let Some(offset) = offset else { continue };
        let found = records.at(offset).await?;
        let found = found.filter(|it| has_key(it, "attachment"));
        let attachment = Attachment {
            offset,
            expected: stored.checksums.map(|all| all[index]),
            found: found.map(|it| crc32fast::hash(&it.value)),
        };
        checkpoint.attachments.push(attachment);
    }
    Ok(Some(checkpoint))
}

fn has_key(record: &MessageData, key: &str) -> bool {
    record.key.as_deref() == Some(key.as_bytes())
}
