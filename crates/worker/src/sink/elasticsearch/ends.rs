//! Tells when the sink has delivered all that a topic had at some moment.

use std::collections::HashMap;

use anyhow::Result;

use crate::broker::{Broker, Partition};

/// The end offsets of a topic's partitions.
pub(super) struct Ends(HashMap<Partition, u64>);

impl Ends {
    pub(super) async fn read(broker: &mut Broker, topic: &str) -> Result<Self> {
        let mut ends = HashMap::new();
        for partition in broker.partitions_of(&[topic.to_owned()].into()).await? {
            let end = broker.bounds(&partition).await?.end;
            ends.insert(partition, end);
        }
        Ok(Self(ends))
    }

    /// Whether the group has delivered every record before the ends.
    pub(super) async fn are_passed(&self, broker: &mut Broker, group: &str) -> Result<bool> {
        for (partition, end) in &self.0 {
            let bounds = broker.bounds(partition).await?;
            let committed = broker.committed(group, partition).await?;
            // Retention can move the start past the group's offset, and a restore can move the end back.
            if committed.unwrap_or(0).max(bounds.start) < bounds.end.min(*end) {
                tracing::debug!("the check of a snapshot waits for {partition}");
                return Ok(false);
            }
        }
        Ok(true)
    }
}
