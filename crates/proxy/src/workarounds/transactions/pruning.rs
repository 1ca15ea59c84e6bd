//! Finds out which records the broker has deleted, so that the ledger can forget them.
//!
//! Deleting aborted records does not remove their ranges at once. The ledger forgets them only when it has over
//! 12,500 ranges, or when the topic's compaction is turned on.

use anyhow::{Result, bail};
use rivven_broker_client::Class;
use rivven_protocol::{Request, Response};

use super::ledger::Event;
use crate::upstream::Upstream;
use crate::workarounds::clock::{Millis, now};

pub(super) async fn deleted(name: &str, broker: &mut Upstream) -> Result<Event> {
    let (topic, mut oldest) = (|| name.to_owned(), now());
    let partitions = match broker
        .insist(&Request::GetMetadata { topic: topic() })
        .await?
    {
        Response::Metadata { partitions, .. } => partitions,
        Response::Error { message } if Class::of(&message) == Class::NotFound => 0,
        other => bail!("the broker does not describe a topic: {other:?}"),
    };
    let mut starts = Vec::new();
    for partition in 0..partitions {
        let bounds = broker
            .insist(&Request::GetOffsetBounds {
                topic: topic(),
                partition,
            })
            .await?;
        let Response::OffsetBounds { earliest, latest } = bounds else {
            bail!("the broker does not describe a partition: {bounds:?}");
        };
        starts.push(earliest);
        if earliest < latest {
            let first = Request::Consume {
                topic: topic(),
                partition,
                offset: earliest,
                max_messages: 1,
                isolation_level: None,
                max_wait_ms: None,
            };
            oldest = match &broker.insist(&first).await? {
                Response::Messages { messages } if let [first] = &messages[..] => {
                    oldest.min(first.timestamp)
                }
                _ => Millis::MIN,
            };
        }
    }
    Ok(Event::Deleted(topic(), starts, oldest))
}
