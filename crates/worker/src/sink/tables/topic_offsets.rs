//! The offsets up to which the bucket has a topic, stored in the bucket itself. The consumer group's offsets
//! cannot tell that, because the group may have started late, or been moved.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::folder::Folder;
use super::index::Gaps;

/// The object's name. No table's folder has a `+`, and query engines skip names with a leading `_`.
const NAME: &str = "_rivven+offsets.json";

pub(super) type Offsets = BTreeMap<u32, u64>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TopicOffsets {
    /// Where each partition continues.
    pub(super) next: Offsets,
    pub(super) gaps: Gaps,
    /// The folders that have had an index. Otherwise a table whose objects have all expired would look new.
    pub(super) tables: BTreeSet<String>,
}

impl TopicOffsets {
    pub(super) async fn read(topic: &Folder) -> Result<Option<Self>> {
        let (stored, _) = topic.json(NAME).await.with_context(|| remedy(topic))?;
        Ok(stored)
    }

    pub(super) async fn update(topic: &Folder, change: impl FnOnce(&mut Self)) -> Result<Self> {
        let (stored, mode) = topic.json(NAME).await.with_context(|| remedy(topic))?;
        let stored: Self = stored.unwrap_or_default();
        let mut offsets = stored.clone();
        change(&mut offsets);
        if offsets != stored {
            topic
                .put_if(NAME, serde_json::to_vec(&offsets)?, mode)
                .await
                .with_context(|| remedy(topic))?;
        }
        Ok(offsets)
    }

    pub(super) fn next(&self, partition: u32) -> u64 {
        self.next.get(&partition).copied().unwrap_or(0)
    }
}

fn remedy(topic: &Folder) -> String {
    format!(
        "cannot keep the offsets in {}; check the bucket, the endpoint, and that the credentials can list, read and write there",
        topic.path
    )
}
