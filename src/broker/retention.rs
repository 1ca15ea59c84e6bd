//! Old records: which partitions hold some, and their deletion.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt};
use rivven_fsm::retention::{Aged, Millis};
use tokio::time::Instant;

use super::access::BrokerAddress;
use super::admin::{self, Dashboard};
use super::brokers::Brokers;
use super::error::Error;
use super::record_requests::{DeleteRecords, FindOldRecords, IsEmpty};
use super::request::Request;
use super::token::Token;

/// How many partitions of a topic are asked about at once. The broker works off the requests of a
/// connection one by one.
const AT_ONCE: usize = 16;

impl Brokers {
    /// What a partition holds from before a time.
    pub async fn expired_offset(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partition): (&str, u32),
        before: Millis,
    ) -> Result<Aged, Error> {
        self.slow_call(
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
    /// stay on the disk, and the broker shows them again when it is started anew.
    pub async fn delete_records(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
        offsets: &[(u32, u64)],
    ) -> Result<(), Error> {
        let outcome = self
            .slow_call(address, container_id, &DeleteRecords { topic, offsets })
            .await;
        self.changed(address, topic).await;
        outcome
    }

    /// What a topic holds from before it was made, as partitions and the offsets before which it
    /// is. This start of the broker is asked until there is nothing.
    pub async fn leftover_records(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partitions): (&str, u32),
        made_at: Millis,
    ) -> Result<Vec<(u32, u64)>, Error> {
        let known = self.known(address);
        if matches!(&*known.clean(), (start, topics) if start == container_id && topics.contains(topic))
        {
            return Ok(Vec::new());
        }
        let ask = |partition| async move {
            let aged = self
                .expired_offset(address, container_id, (topic, partition), made_at)
                .await?;
            Ok::<_, Error>(aged.until(made_at).map(|until| (partition, until)))
        };
        let found: Vec<_> = futures::stream::iter(0..partitions)
            .map(ask)
            .buffered(AT_ONCE)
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

    /// When a topic was made whose creation was begun at `began` and succeeded, by the broker's
    /// clock or a little earlier. `None`: it is empty, or the broker does not tell the time.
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
        let shown = caller
            .timed("dashboard", admin::dashboard(caller, address, token))
            .await;
        let since = |began: Instant| Millis::try_from(began.elapsed().as_millis()).ok();
        match shown {
            Ok(Some(Dashboard {
                timestamp: Some(now),
                ..
            })) => now.checked_sub(since(began)?),
            // As it was told before: a clock that was set back since then would make records old
            // that are not.
            _ => self
                .listed(address)
                .await?
                .now()?
                .checked_sub(since(began)?),
        }
    }

    pub(super) async fn slow_call<R: Request>(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        request: &R,
    ) -> Result<R::Answer, Error> {
        self.known(address)
            .sessions
            .slow_call(&self.shared.caller, address, container_id, request)
            .await
    }
}
