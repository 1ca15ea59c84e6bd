//! Reads the lag of consumer groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::try_join_all;
use rivven_contract::lag::{self, Commits, Logs};
use rivven_protocol::MAX_NAME_LEN;

use super::offsets::{Offsets, Partitions};
use super::sizes::logs;
use crate::broker::cache::brokers::Brokers;
use crate::broker::cache::groups::{Lags, TopicLag};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin::{self, TopicEntry};
use crate::broker::requests::records::bounds;
use crate::broker::requests::request::Request;
use crate::broker::token::Token;
use crate::broker::wire::connection::Connection;

/// Bounds the requests of one measurement, because any client can create a group.
const MAX_DESCRIBED: usize = 5000;

/// The topics that sinks read, by their consumer group.
pub(crate) type SinkTopics = BTreeMap<String, Vec<String>>;

impl Brokers {
    /// Returns a group's lag on these topics, if known. What the last measurement lacks is requested, and
    /// cached for the full TTL.
    pub async fn lag(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        group: &str,
        topics: &[String],
    ) -> Option<u64> {
        let known = self.known(address);
        if let Some(measured) = known.groups.lags().of(group, topics) {
            return Some(measured);
        }
        let ask = || current_lag(self, (address, container_id), group, topics);
        known.groups.lag(container_id, group, topics, ask).await
    }

    /// Replaces the last measurement.
    pub(crate) fn remember_lags(&self, address: &BrokerAddress, lags: Arc<Lags>) {
        self.known(address).groups.set_lags(lags);
    }
}

/// Measures the lag of all groups of a standalone broker, with one listing and one request for each group.
pub(crate) async fn measure_lags(
    brokers: &Brokers,
    broker @ (address, _): (&BrokerAddress, &str),
    token: &Token,
    sink_topics: impl FnOnce(&Logs) -> SinkTopics,
) -> Result<Lags, Error> {
    let caller = &brokers.shared.caller;
    let listing = caller.timed("dashboard", admin::dashboard(caller, address, token));
    let mut measured = Lags::default();
    let Some(listing) = listing.await? else {
        return Ok(measured);
    };
    let logs: Logs = listing.topics.into_iter().map(ranges).collect();
    let mut groups = sink_topics(&logs);
    let mut listed = listing.consumer_groups;
    listed.retain(|group| group.group_id.len() <= MAX_NAME_LEN);
    // The broker's own figure is wrong in both directions, so it only chooses among too many groups.
    listed.sort_by_key(|group| Reverse(group.total_lag));
    for group in listed.into_iter().take(MAX_DESCRIBED) {
        groups.entry(group.group_id).or_default();
    }
    for (group, topics) in &groups {
        let commits = match commits(brokers, broker, group, topics).await {
            // A name that the broker rejects must not hide the other groups.
            Err(error) if error.is_refusal() => continue,
            commits => commits?,
        };
        let in_topic = |(topic, records): (&str, u64)| TopicLag {
            group: group.clone(),
            topic: topic.to_owned(),
            records,
            committed: commits[topic]
                .values()
                .copied()
                .fold(0, u64::saturating_add),
        };
        measured.add(
            group,
            lag::by_topic(&logs, &commits).map(in_topic).collect(),
        );
    }
    measured.keep_largest();
    Ok(measured)
}

/// Asks for a group's lag on these topics. It needs no listing, but a request for each partition.
async fn current_lag(
    brokers: &Brokers,
    broker @ (address, container_id): (&BrokerAddress, &str),
    group: &str,
    topics: &[String],
) -> Result<u64, Error> {
    let commits = commits(brokers, broker, group, topics).await?;
    let mut logs = Logs::new();
    for topic in topics {
        let ranges = match brokers.call(address, container_id, &Ranges(topic)).await {
            Err(error) if error.is_not_found() => continue,
            ranges => ranges?,
        };
        logs.insert(topic.clone(), ranges);
    }
    let by_topic = lag::by_topic(&logs, &commits).map(|(_, records)| records);
    Ok(by_topic.fold(0, u64::saturating_add))
}

/// Returns the commits of a group, with an entry for each of the `topics` that it is known to read.
async fn commits(
    brokers: &Brokers,
    (address, container_id): (&BrokerAddress, &str),
    group: &str,
    topics: &[String],
) -> Result<Commits, Error> {
    let mut commits: Commits = topics
        .iter()
        .map(|topic| (topic.clone(), BTreeMap::new()))
        .collect();
    for (topic, offsets) in brokers.call(address, container_id, &Offsets(group)).await? {
        commits.entry(topic).or_default().extend(offsets);
    }
    Ok(commits)
}

fn ranges(topic: TopicEntry) -> (String, Vec<Range<u64>>) {
    let logs = logs(topic.partition_offsets).into_iter();
    (topic.name, logs.map(|log| log.first..log.next).collect())
}

/// Requests the offsets that each partition of a topic holds.
struct Ranges<'a>(&'a str);

impl Request for Ranges<'_> {
    type Answer = Vec<Range<u64>>;
    const OPERATION: &'static str = "group_lag";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        let partitions = 0..Partitions(self.0).send(connection).await?;
        let all = try_join_all(partitions.map(|index| bounds(connection, self.0, index))).await?;
        Ok(all.into_iter().map(|(first, next)| first..next).collect())
    }
}
