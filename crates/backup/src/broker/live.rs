//! What a broker has at the moment.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use rivven_contract::canary;
use rivven_protocol::Request;

use super::client::{Broker, Refused};
use crate::format::point::{Groups, RecordId};
use crate::format::selection::Selection;

pub(crate) struct LiveTopic {
    pub config: BTreeMap<String, String>,
    /// The first and the next offset of each partition.
    pub bounds: Vec<(u64, u64)>,
}

pub(crate) struct Live {
    /// Of all topics, chosen or not.
    pub names: BTreeSet<String>,
    /// The chosen topics.
    pub topics: BTreeMap<String, LiveTopic>,
}

impl Live {
    /// `known` are the topics that the broker had earlier.
    pub async fn read(
        broker: &mut Broker,
        choice: &Selection,
        known: Vec<&String>,
    ) -> Result<Self> {
        let mut names: BTreeSet<_> = broker.topics().await?.into_iter().collect();
        // The list lacks the topics that the login may not see, and those that the broker could not
        // open. They must not pass for deleted.
        let mut unlisted: BTreeSet<_> = choice.chosen.topics.iter().collect();
        unlisted.retain(|name| !name.contains('*') && choice.has(name));
        unlisted.extend(known);
        unlisted.retain(|name| !names.contains(*name));
        for name in unlisted {
            let may_exist = if choice.has(name) {
                broker.has_topic(name).await?
            } else {
                broker.may_hide(name).await?
            };
            names.extend(may_exist.then(|| name.clone()));
        }
        let mut topics = BTreeMap::new();
        for name in &names {
            if !choice.has(name) {
                continue;
            }
            match topic(broker, name).await {
                Ok(topic) => drop(topics.insert(name.clone(), topic)),
                // It was deleted since.
                Err(error) if error.is::<Refused>() && !broker.has_topic(name).await? => {}
                Err(error) => return Err(error.context(format!("the topic {name} cannot be read"))),
            }
        }
        // A topic that was deleted meanwhile must not hide that all are gone.
        names.retain(|name| !choice.has(name) || topics.contains_key(name));
        Ok(Self { names, topics })
    }

    pub fn bounds(&self, (topic, number): (&str, u32)) -> Option<(u64, u64)> {
        self.topics.get(topic)?.bounds.get(number as usize).copied()
    }

    /// Every partition with its bounds.
    pub fn partitions(&self) -> impl Iterator<Item = ((&str, u32), (u64, u64))> {
        self.topics.iter().flat_map(|(name, topic)| {
            (0..)
                .zip(&topic.bounds)
                .map(|(number, bounds)| ((name.as_str(), number), *bounds))
        })
    }

    /// The topics of users that are not saved.
    pub fn unselected(&self, choice: &Selection) -> BTreeSet<String> {
        let is_left_out = |name: &&String| !choice.has(name) && !canary::is_reserved(name);
        self.names.iter().filter(is_left_out).cloned().collect()
    }

    /// An error message if topics were asked for that the broker does not have.
    pub fn unmatched(&self, choice: &Selection) -> Option<String> {
        let names = choice.chosen.unmatched(&self.names.iter())?;
        Some(format!(
            "the broker has no topic {names}: correct the name, or remove it from the topics to save"
        ))
    }
}

async fn topic(broker: &mut Broker, name: &str) -> Result<LiveTopic> {
    let config = broker.config(name).await?;
    let mut bounds = Vec::new();
    for partition in 0..broker.partitions(name).await? {
        bounds.push(broker.bounds(name, partition).await?);
    }
    Ok(LiveTopic { config, bounds })
}

/// A warning if the broker may leave wanted topics or groups out of its lists. It does not say so, but
/// denies a request for an invented name unless the login's rights cover the pattern.
pub(crate) async fn hidden(broker: &mut Broker, choice: &Selection) -> Result<Option<String>> {
    const INVENTED: &str = "any-name";
    let mut hidden = Vec::new();
    for pattern in choice.patterns() {
        let topic = pattern.replace('*', INVENTED);
        if broker.denies(Request::GetMetadata { topic }).await? {
            hidden.push(format!("Read on the topics {pattern}"));
        }
    }
    let consumer_group = INVENTED.to_owned();
    if broker
        .denies(Request::DescribeGroup { consumer_group })
        .await?
    {
        hidden.push("Describe on all groups".to_owned());
    }
    let rights = hidden.join(", ");
    Ok((!hidden.is_empty())
        .then(|| format!("only what the login may see is saved: grant it {rights}")))
}

/// The offsets of groups in the chosen topics. If the broker refuses to list them, the `saved` ones,
/// and a message in `problems`: that must not keep records from being saved.
pub(crate) async fn groups(
    broker: &mut Broker,
    choice: &Selection,
    saved: &Groups,
    problems: &mut Vec<String>,
) -> Result<Groups> {
    let mut groups = match broker.groups().await {
        Err(error) if error.is::<Refused>() => {
            problems.push(format!("the offsets of consumer groups are not saved, because {error}; if there are very many groups, delete unused ones, which discards their offsets"));
            saved.clone()
        }
        groups => groups?,
    };
    for topics in groups.values_mut() {
        topics.retain(|topic, _| choice.has(topic));
    }
    groups.retain(|_, topics| !topics.is_empty());
    Ok(groups)
}

pub(crate) fn is_compacted(config: &BTreeMap<String, String>) -> bool {
    config
        .get("cleanup.policy")
        .is_some_and(|policy| policy.contains("compact"))
}

/// Whether the broker deletes only records that newer ones have replaced.
pub(crate) fn keeps_newest(config: &BTreeMap<String, String>) -> bool {
    config
        .get("cleanup.policy")
        .is_some_and(|policy| policy == "compact")
}

/// How a partition differs from the one whose `last` record is saved, if it does.
pub(crate) async fn difference(
    broker: &mut Broker,
    (topic, number): (&str, u32),
    (start, end): (u64, u64),
    last: RecordId,
    may_be_compacted: bool,
) -> Result<Option<String>> {
    let offset = last.offset;
    if end <= offset {
        return Ok(Some(format!(
            "{topic}/{number} ends at offset {end}, and was saved up to {}",
            last.next()
        )));
    }
    if offset < start {
        return Ok(None);
    }
    let found = match broker.consume(topic, number, offset, 1).await {
        // Whoever reads the partition next reports this.
        Err(error) if error.is::<Refused>() => return Ok(None),
        found => found?,
    };
    Ok(
        match found.first().filter(|record| record.offset == offset) {
            Some(record) if last.contradicts(record.into()) => Some(format!(
                "{topic}/{number} has another record at offset {offset}"
            )),
            // It may have expired since the bounds were read.
            None if !may_be_compacted && broker.bounds(topic, number).await?.0 <= offset => Some(
                format!("{topic}/{number} has lost the record at offset {offset}"),
            ),
            _ => None,
        },
    )
}
