//! Partition offsets and estimated record sizes, because the released broker reports no sizes.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::retention::{Log, Unread, Weighed};
use rivven_protocol::{MessageData, Request as Wire, Response};

use crate::broker::cache::brokers::{Brokers, slow_call};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin::{self, PartitionOffsets};
use crate::broker::requests::request::Request;
use crate::broker::token::Token;
use crate::broker::wire::connection::{Connection, unexpected};

/// The minimum on-disk overhead on the released broker: checksum and length of four bytes each, a
/// timestamp as text, and a byte for each of the other eight fields.
const RECORD_OVERHEAD: usize = 8 + 21 + 8;

impl Brokers {
    /// Returns the offset ranges of these topics' partitions, with one request.
    pub async fn logs(
        &self,
        address: &BrokerAddress,
        token: &Token,
        topics: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Vec<Log>>, Error> {
        let caller = &self.shared.caller;
        let data = caller
            .timed("dashboard", admin::dashboard(caller, address, token))
            .await?;
        let data = data
            .ok_or_else(|| Error::Protocol("the broker has no dashboard".to_owned()))?
            .topics;
        let requested = data
            .into_iter()
            .filter(|topic| topics.contains(&topic.name));
        Ok(requested
            .map(|topic| (topic.name, logs(topic.partition_offsets)))
            .collect())
    }

    /// Reads records and returns a lower bound of each one's size on disk.
    pub async fn weigh(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        unread: &Unread,
    ) -> Result<Vec<Weighed>, Error> {
        match slow_call(
            self,
            address,
            container_id,
            &WeighRecords {
                unread,
                records: unread.records,
            },
        )
        .await
        {
            // The response would exceed the protocol's size limit.
            Err(Error::Refused { words, .. }) if words.starts_with("INTERNAL_ERROR") => {
                slow_call(
                    self,
                    address,
                    container_id,
                    &WeighRecords { unread, records: 1 },
                )
                .await
            }
            answer => answer,
        }
    }
}

/// Fetches records, and keeps only their offsets and sizes.
struct WeighRecords<'a> {
    unread: &'a Unread,
    /// The maximum number to fetch.
    records: u32,
}

impl Request for WeighRecords<'_> {
    type Answer = Vec<Weighed>;
    const OPERATION: &'static str = "weigh_records";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Vec<Weighed>, Error> {
        let request = Wire::Consume {
            topic: self.unread.topic.clone(),
            partition: self.unread.partition,
            offset: self.unread.from,
            max_messages: self.records,
            isolation_level: None,
            max_wait_ms: None,
        };
        match connection.exchange(request).await? {
            Response::Messages { messages } => Ok(messages.iter().map(weighed).collect()),
            other => Err(unexpected("consume", &other)),
        }
    }
}

pub(super) fn logs(mut offsets: Vec<PartitionOffsets>) -> Vec<Log> {
    offsets.sort_by_key(|of| of.partition);
    let in_order = (0..)
        .zip(offsets)
        .take_while(|(partition, of)| of.partition == *partition);
    in_order
        .map(|(_, of)| Log {
            first: of.earliest,
            next: of.latest,
        })
        .collect()
}

fn weighed(record: &MessageData) -> Weighed {
    let headers: usize = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len() + 2)
        .sum();
    let content = record.key.as_ref().map_or(0, |key| key.len() + 1) + record.value.len() + headers;
    Weighed {
        offset: record.offset,
        bytes: (RECORD_OVERHEAD + content) as u64,
    }
}
