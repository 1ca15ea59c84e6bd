//! Finds the records that the proxy holds back, because a transaction before them is open.
//!
//! For a backup, such a partition ends before the transaction, although later records are acknowledged.

use std::fmt;

use anyhow::Result;
use chrono::{DateTime, Utc};
use rivven_broker_client::Denied;

use crate::broker::live::Live;
use crate::broker::{Broker, Refused};

/// The oldest record after the end of a partition.
pub(crate) struct Held {
    pub since: DateTime<Utc>,
    topic: String,
    partition: u32,
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition) = (&self.topic, self.partition);
        write!(f, "an open transaction holds back {topic}/{partition}")
    }
}

/// Returns the oldest record from before `began` that `live` does not include. All records behind it
/// were acknowledged after its time. `unfiltered` is a connection of [`Broker::unfiltered`].
pub(crate) async fn oldest(
    unfiltered: &mut Broker,
    live: &Live,
    began: DateTime<Utc>,
) -> Result<Option<Held>> {
    let mut oldest = None::<Held>;
    for ((topic, partition), (_, end)) in live.partitions() {
        let page = match unfiltered.consume(topic, partition, end, 1).await {
            // Whoever reads the partition next reports this.
            Err(error) if error.is::<Refused>() || error.is::<Denied>() => continue,
            page => page?,
        };
        let time = page.first().map(|record| record.timestamp);
        if let Some(since) = time.and_then(DateTime::from_timestamp_millis)
            && since < oldest.as_ref().map_or(began, |it| it.since)
        {
            oldest = Some(Held {
                since,
                topic: topic.to_owned(),
                partition,
            });
        }
    }
    Ok(oldest)
}
