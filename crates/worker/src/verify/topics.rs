//! Reads topics up to their present end, and later from there on.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use rivven_broker_client::Reader;
use rivven_broker_client::pack::unpack;
use rivven_protocol::MessageData;

use crate::broker::{Broker, Partition};
use crate::context::Context;

const PAGE: usize = 1000;

pub(crate) struct Topics {
    broker: Broker,
    names: BTreeSet<String>,
    is_throttled: bool,
    next: HashMap<Partition, u64>,
    /// The partitions whose records before an offset were deleted before they were read.
    pub(crate) expired_before: HashMap<Partition, u64>,
}

impl Topics {
    pub(crate) fn new(context: &Context, names: BTreeSet<String>, is_throttled: bool) -> Self {
        Self {
            broker: Broker::new(context),
            names,
            is_throttled,
            next: HashMap::new(),
            expired_before: HashMap::new(),
        }
    }

    pub(crate) async fn read(
        &mut self,
        mut visit: impl FnMut(&Partition, &MessageData) -> Result<()>,
    ) -> Result<()> {
        for partition in self.broker.partitions_of(&self.names).await? {
            self.read_partition(partition, &mut visit).await?;
        }
        Ok(())
    }

    async fn read_partition(
        &mut self,
        partition: Partition,
        visit: &mut impl FnMut(&Partition, &MessageData) -> Result<()>,
    ) -> Result<()> {
        let next = self.next.get(&partition).copied().unwrap_or(0);
        let bounds = self.broker.bounds(&partition).await?;
        ensure!(
            next <= bounds.end,
            "{partition} went back to an earlier state: run verify again"
        );
        let offsets = next.max(bounds.start)..bounds.end;
        let mut reader = Reader::new(partition.clone(), offsets, None);
        while !reader.rest.is_empty() {
            let started = Instant::now();
            let page = reader.next(&mut self.broker, PAGE).await?;
            for message in page.into_iter().flat_map(unpack) {
                visit(&partition, &message)?;
            }
            if self.is_throttled {
                tokio::time::sleep(started.elapsed()).await;
            }
        }
        if let Some(offset) = reader.too_large.first() {
            bail!(
                "the broker cannot send the record at offset {offset} of {partition}, because it is too large: give the source another topic; or delete the records up to it, which consumers then lose, and copy the tables again"
            );
        }
        // Retention can overtake the reader, which then finds a gap.
        let start = match reader.unreadable {
            0 => bounds.start,
            _ => self.broker.bounds(&partition).await?.start,
        };
        if start > next {
            self.expired_before.insert(partition.clone(), start);
        }
        self.next.insert(partition, reader.rest.start.max(next));
        Ok(())
    }
}
