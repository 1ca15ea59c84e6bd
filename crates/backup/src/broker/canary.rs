//! Finds out whether the volume of a broker has gone back in time, as after the restore of a snapshot.
//!
//! The end of the canary topic cannot show that, because the operator's writes catch up before the next backup
//! runs. But their timestamps are later, so the end *at an earlier time* stays lower for good. The broker
//! computes it from its own timestamps on both occasions, so a wrong clock raises no false alarm. It also
//! counts expired records, and needs only the right to describe the topic.

use std::collections::BTreeMap;

use anyhow::Result;
use chrono::{DateTime, Utc};
use rivven_broker_client::Denied;
use rivven_contract::canary;

use super::client::{Broker, Refused};
use super::live::Live;
use crate::format::canary::Canaries;

/// `None`: the broker has no canary topic.
pub(crate) async fn read(broker: &mut Broker, live: &Live) -> Result<Option<Canaries>> {
    let (time, mut ends) = (Utc::now(), BTreeMap::new());
    for topic in live.names.iter().filter(|name| canary::is_reserved(name)) {
        if let Some(end) = end_at(broker, topic, time).await? {
            ends.insert(topic.clone(), end);
        }
    }
    Ok((!ends.is_empty()).then_some(Canaries { time, ends }))
}

/// Whether the volume is older than it was when these canaries were read. A missing canary shows nothing,
/// because a client may have deleted it, unless the canary of an earlier volume has taken its place.
pub(crate) async fn has_gone_back(
    broker: &mut Broker,
    live: &Live,
    noted: &Canaries,
) -> Result<bool> {
    for (topic, noted_end) in &noted.ends {
        let has_returned =
            |it: &String| canary::precedes(it, topic) && !noted.ends.contains_key(it);
        if live.names.iter().any(has_returned) {
            return Ok(true);
        }
        if live.names.contains(topic)
            && let Some(end) = end_at(broker, topic, noted.time).await?
            && end < *noted_end
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The offset before which all records are older than `time`. `None`: the broker does not say, which must not
/// keep other topics from being saved.
async fn end_at(broker: &mut Broker, topic: &str, time: DateTime<Utc>) -> Result<Option<u64>> {
    let end = async {
        let (_, end) = broker.bounds(topic, 0).await?;
        let later = broker.since(topic, 0, time.timestamp_millis()).await?;
        anyhow::Ok(later.unwrap_or(end))
    };
    match end.await {
        Err(error) if error.is::<Refused>() || error.is::<Denied>() => Ok(None),
        end => end.map(Some),
    }
}
