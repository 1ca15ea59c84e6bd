//! Finds and deletes old records.

use std::collections::BTreeSet;
use std::ops::Range;

use futures::{StreamExt, TryStreamExt};
use rivven_fsm::retention::{Aged, Millis};
use tokio::time::Instant;

use super::topics::{changed, listed};
use crate::broker::cache::brokers::{Brokers, slow_call};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin::{self, Dashboard};
use crate::broker::requests::records::{DeleteRecords, EmptyTopic, FindOldRecords, IsEmpty};
use crate::broker::token::Token;

/// Bounded, because the broker handles the requests of a connection sequentially.
const CONCURRENT_PARTITIONS: usize = 16;

impl Brokers {
    /// Finds the records of a partition that are older than `before`.
    pub async fn expired_offset(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partition): (&str, u32),
        before: Millis,
    ) -> Result<Aged, Error> {
        slow_call(
            self,
            address,
            container_id,
            &FindOldRecords {
                topic,
                partition,
                before,
            },
        )
        .await
    }

    /// Deletes the records of a topic before an offset in each partition. Those in the last segment
    /// stay on disk and reappear when the broker restarts.
    pub async fn delete_records(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
        offsets: &[(u32, u64)],
    ) -> Result<(), Error> {
        let outcome = slow_call(
            self,
            address,
            container_id,
            &DeleteRecords { topic, offsets },
        )
        .await;
        changed(self, address, topic).await;
        outcome
    }

    /// Deletes all records of a topic. The last segment of each partition stays on disk.
    pub(crate) async fn empty_topic(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
    ) -> Result<(), Error> {
        let outcome = slow_call(self, address, container_id, &EmptyTopic(topic)).await;
        changed(self, address, topic).await;
        outcome
    }

    /// Returns the partitions with records that predate the topic's creation, and the offsets at
    /// which those end. An empty result is cached per container.
    pub async fn leftover_records(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partitions): (&str, Range<u32>),
        created_at: Millis,
    ) -> Result<Vec<(u32, u64)>, Error> {
        let known = self.known(address);
        if matches!(&*known.clean(), (start, topics) if start == container_id && topics.contains(topic))
        {
            return Ok(Vec::new());
        }
        let find = |partition| async move {
            let aged = self
                .expired_offset(address, container_id, (topic, partition), created_at)
                .await?;
            Ok::<_, Error>(aged.until(created_at).map(|until| (partition, until)))
        };
        let found: Vec<_> = futures::stream::iter(partitions)
            .map(find)
            .buffered(CONCURRENT_PARTITIONS)
            .try_collect()
            .await?;
        let left: Vec<_> = found.into_iter().flatten().collect();
        if left.is_empty() {
            let mut clean = known.clean();
            if clean.0 != container_id {
                *clean = (container_id.to_owned(), BTreeSet::new());
            }
            clean.1.insert(topic.to_owned());
        }
        Ok(left)
    }

    /// Returns a close lower bound of the broker's time, without a request.
    pub(crate) async fn listed_time(&self, address: &BrokerAddress) -> Option<Millis> {
        listed(self, address).await?.now().ok()
    }

    /// Returns a close lower bound, on the broker's clock, for a successful topic creation that
    /// started at `began`. Returns `None` if the topic is empty or the broker reports no time.
    pub async fn creation_time(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partitions): (&str, u32),
        token: &Token,
        began: Instant,
    ) -> Option<Millis> {
        if matches!(
            self.call(address, container_id, &IsEmpty { topic, partitions })
                .await,
            Ok(true)
        ) {
            return None;
        }
        let caller = &self.shared.caller;
        let dashboard = caller
            .timed("dashboard", admin::dashboard(caller, address, token))
            .await;
        let since = |began: Instant| Millis::try_from(began.elapsed().as_millis()).ok();
        match dashboard {
            Ok(Some(Dashboard {
                timestamp: Some(now),
                ..
            })) => now.checked_sub(since(began)?),
            // Only a fallback: if the clock was set back since the listing, new records seem old.
            _ => self.listed_time(address).await?.checked_sub(since(began)?),
        }
    }
}
