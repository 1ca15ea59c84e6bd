//! Remembers that a topic with records of the source was missing.
//!
//! A deleted topic that is created again continues at its old offsets, and so looks as if its records had expired.
//! Only a source that has seen it missing can tell the two apart. It notes that in the checkpoint topic, before it
//! creates any topic, so that neither a restart nor another client's new topic hides the loss.

use std::collections::BTreeSet;

use anyhow::Result;
use rivven_broker_client::Refused;
use rivven_protocol::MessageData;
use serde::Deserialize;

use super::records::{CHECKPOINT, MISSING_TOPICS};
use super::topic::Topic;
use crate::broker::Broker;
use crate::context::Context;
use crate::source::cdc::Cdc;
use crate::source::last_records::LastRecords;

/// The part of a checkpoint that names the source's topics.
#[derive(Deserialize)]
struct UsedTopics {
    #[serde(default)]
    marks: LastRecords,
}

/// The topics that a record of the checkpoint topic names as missing.
pub(super) fn named_by(record: &MessageData) -> Vec<String> {
    if record.key.as_deref() != Some(MISSING_TOPICS.as_bytes()) {
        return Vec::new();
    }
    serde_json::from_slice(&record.value).unwrap_or_default()
}

/// Notes the topics of the newest checkpoint that the broker lacks, unless they are noted already.
pub(crate) async fn note_missing_topics(context: &Context, source: &Cdc) -> Result<()> {
    let Some(mut topic) = Topic::find(Broker::new(context), context, &source.identity).await?
    else {
        return Ok(());
    };
    let mut noted = BTreeSet::new();
    let mut offsets = topic.bounds().await?;
    let used = loop {
        let Some(record) = topic.last_record(offsets.clone()).await? else {
            return Ok(());
        };
        if record.key.as_deref() == Some(CHECKPOINT.as_bytes())
            && let Ok(UsedTopics { marks }) = serde_json::from_slice(&record.value)
        {
            break marks.topics();
        }
        noted.extend(named_by(&record));
        offsets.end = record.offset;
    };
    let mut missing = Vec::new();
    for name in used.difference(&noted) {
        match topic.broker().partitions(name).await {
            Ok(None) => missing.push(name),
            // After an edit of the settings, the login may have no right to a former topic.
            Err(error) if !error.is::<Refused>() => return Err(error),
            Ok(Some(_)) | Err(_) => {}
        }
    }
    if !missing.is_empty() {
        let value = serde_json::to_vec(&missing)?;
        topic.append(MISSING_TOPICS, value).await?;
    }
    Ok(())
}
