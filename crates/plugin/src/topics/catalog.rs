//! Looks up topics and groups. The error for an unknown name lists the existing ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Result, anyhow, bail};
use rivven_broker_client::{Class, Denied, Partition, Refused, UNEXPECTED};
use rivven_contract::lag::{Commits, Logs};
use rivven_fsm::cluster::canary;
use rivven_protocol::{Request, Response};
use serde::Deserialize;

use super::access::Access;
use super::sinks::Sinks;
use super::tunnel::Broker;
use crate::server::{Error, existing};
use crate::upstream::Upstream;

/// Where a group stands in one partition.
pub struct Standing {
    pub partition: Partition,
    pub committed: Option<u64>,
    pub bounds: Range<u64>,
}

impl Standing {
    /// The offset at which the group continues.
    pub fn next(&self) -> u64 {
        self.committed.unwrap_or_default().max(self.bounds.start)
    }
}

/// The topics on which the caller has a right, without the operator's own.
async fn topics(broker: &mut Broker) -> Result<Vec<String>> {
    let mut topics = broker.topics().await?;
    topics.retain(|topic| !canary::is_reserved(topic));
    Ok(topics)
}

/// The offsets of all those topics. Without the broker's listing, each partition costs a request.
pub async fn logs(broker: &mut Broker) -> Result<Logs> {
    let topics = topics(broker).await?;
    let mut listed = Box::pin(listing(&broker.transport.access))
        .await
        .unwrap_or_default();
    let mut logs = Logs::new();
    for topic in topics {
        let mut ranges = listed.remove(&topic).unwrap_or_default();
        if ranges.is_empty() {
            ranges = ranges_of(broker, &topic).await?;
        }
        logs.insert(topic, ranges);
    }
    Ok(logs)
}

/// The offsets of the topics that these groups read. The broker keeps the commits of deleted topics, which are left out.
pub async fn logs_read_by<'a>(
    broker: &mut Broker,
    groups: impl IntoIterator<Item = &'a Commits>,
) -> Result<Logs> {
    let read: BTreeSet<_> = groups.into_iter().flat_map(Commits::keys).collect();
    let mut logs = Logs::new();
    for topic in broker.topics().await? {
        if read.contains(&topic) {
            let ranges = ranges_of(broker, &topic).await?;
            logs.insert(topic, ranges);
        }
    }
    Ok(logs)
}

async fn ranges_of(broker: &mut Broker, topic: &str) -> Result<Vec<Range<u64>>> {
    let mut ranges = Vec::new();
    for partition in partitions(broker, topic, None).await? {
        ranges.push(bounds(broker, &partition).await?);
    }
    Ok(ranges)
}

/// Returns `None` if the broker has no dashboard, or if the caller may not read the cluster's token.
async fn listing(access: &Access) -> Option<Logs> {
    #[derive(Deserialize)]
    struct Listing {
        topics: Vec<Topic>,
    }
    #[derive(Deserialize)]
    struct Topic {
        name: String,
        partition_offsets: Vec<Log>,
    }
    #[derive(Deserialize)]
    struct Log {
        earliest: u64,
        latest: u64,
    }
    if access.guest.is_some() {
        return None;
    }
    let broker = Upstream::find(&access.server, access.cluster_name(), 0)
        .await
        .ok()?;
    let response = broker.get("/dashboard/data").await.ok()?;
    let listing: Listing = serde_json::from_slice(response.body()).ok()?;
    let ranges = |topic: Topic| {
        let logs = topic.partition_offsets.iter();
        (topic.name, logs.map(|it| it.earliest..it.latest).collect())
    };
    Some(listing.topics.into_iter().map(ranges).collect())
}

/// The commits of all groups, or of `only` one, with an entry for each topic that a group's sink reads.
pub async fn commits(broker: &mut Broker, only: Option<&str>) -> Result<BTreeMap<String, Commits>> {
    let topics = topics(broker).await?;
    let sinks = match Sinks::of(&broker.transport.access, only).await {
        Err(Error::Kubernetes(kube::Error::Api(status))) if status.code == 403 => None,
        sinks => Some(sinks?),
    };
    let mut named = BTreeMap::<String, Commits>::new();
    for (group, topic) in sinks.iter().flat_map(|it| it.reading(&topics)) {
        named
            .entry(group.to_owned())
            .or_default()
            .entry(topic.clone())
            .or_default();
    }
    if only.is_none() || named.is_empty() {
        for group in groups(broker, only).await? {
            named.entry(group).or_default();
        }
    }
    let mut all = BTreeMap::new();
    for (group, mut commits) in named {
        match offsets(broker, &group).await {
            Err(error) if error.is::<Denied>() && only.is_none() => continue,
            offsets => commits.extend(offsets?),
        }
        all.insert(group, commits);
    }
    Ok(all)
}

/// All partitions of a topic, or `only` one. The list is never empty.
pub async fn partitions(
    broker: &mut Broker,
    topic: &str,
    only: Option<u32>,
) -> Result<Vec<Partition>> {
    let count = match broker.partitions(topic).await {
        Ok(count) if count > 0 => count,
        // The proxy does not tell whether a topic exists to a user without a right on it.
        Err(error)
            if !(error.is::<Denied>()
                || Refused::is(&error, Class::NotFound)
                || Refused::is(&error, Class::Invalid)) =>
        {
            return Err(error);
        }
        _ => {
            let topics = topics(broker).await?;
            return Err(unknown(broker, "topic", topic, topics));
        }
    };
    let indexes = match only {
        Some(index) if index >= count => bail!(
            "{topic} has no partition {index}; its last one is {}",
            count - 1
        ),
        Some(index) => index..index + 1,
        None => 0..count,
    };
    Ok(indexes
        .map(|index| Partition {
            topic: topic.to_owned(),
            index,
        })
        .collect())
}

/// The offsets of a partition. An open transaction can put the end before the first record that is kept.
pub async fn bounds(broker: &mut Broker, partition: &Partition) -> Result<Range<u64>> {
    let bounds = broker.bounds(partition).await?;
    Ok(bounds.start.min(bounds.end)..bounds.end)
}

/// The groups that have committed an offset, or `only` one of them.
pub async fn groups(broker: &mut Broker, only: Option<&str>) -> Result<Vec<String>> {
    let Response::Groups { mut groups } = broker.request(None, Request::ListGroups).await? else {
        bail!(UNEXPECTED)
    };
    groups.sort();
    match only {
        Some(name) if groups.iter().any(|group| group == name) => Ok(vec![name.to_owned()]),
        Some(name) => Err(unknown(broker, "group", name, groups)),
        None => Ok(groups),
    }
}

/// The commits of a group. The broker knows a group only from its first commit on, so a new one has none.
pub async fn offsets(broker: &mut Broker, group: &str) -> Result<Commits> {
    let request = Request::DescribeGroup {
        consumer_group: group.to_owned(),
    };
    let offsets = match broker.request(None, request).await {
        Ok(Response::GroupDescription { offsets, .. }) => offsets,
        Ok(_) => bail!(UNEXPECTED),
        Err(error) if matches!(error.downcast_ref(), Some(Refused(why)) if Refused::is_unknown_group(why)) =>
        {
            return Ok(Commits::new());
        }
        Err(error) => return Err(error),
    };
    Ok(offsets
        .into_iter()
        .map(|(topic, offsets)| (topic, offsets.into_iter().collect()))
        .collect())
}

/// Where a group stands in every partition of its topics. `logs` is the result of [`logs_read_by`].
pub fn standings(logs: &Logs, commits: &Commits) -> Vec<Standing> {
    let mut standings = Vec::new();
    for (topic, offsets) in commits {
        for (index, bounds) in (0..).zip(logs.get(topic).into_iter().flatten()) {
            standings.push(Standing {
                partition: Partition {
                    topic: topic.clone(),
                    index,
                },
                committed: offsets.get(&index).copied(),
                bounds: bounds.clone(),
            });
        }
    }
    standings
}

fn unknown(broker: &Broker, kind: &str, name: &str, mut others: Vec<String>) -> anyhow::Error {
    // A long list is cut, so the names that begin alike come first.
    others.sort_by_key(|other| {
        Reverse(
            other
                .bytes()
                .zip(name.bytes())
                .take_while(|(a, b)| a == b)
                .count(),
        )
    });
    let access = &broker.transport.access;
    let scope = if access.guest.is_some() || access.login.is_some() || access.identity.is_some() {
        " on which this user has a right"
    } else {
        ""
    };
    anyhow!(
        "{} has no {kind} {name}{scope}; {}",
        access.cluster_name(),
        existing(&others)
    )
}
