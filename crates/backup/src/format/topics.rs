//! Which topics are meant, and what they are called afterwards.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use clap::Args;
use rivven_broker_client::topic::check_name;
use rivven_contract::canary;
use rivven_contract::pattern::matches;
use serde::{Deserialize, Serialize};

use super::point::{Groups, Point, Topic};

/// A choice of topics, by patterns.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
pub(crate) struct Choice {
    /// Only these topics, separated by commas; `*` stands for any text
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    pub topics: Vec<String>,
    /// Not these topics
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    pub exclude: Vec<String>,
}

impl Choice {
    /// Whether a topic is meant. The operator's canary never is: a restored one would hide a loss.
    pub fn has(&self, topic: &str) -> bool {
        let any = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, topic));
        (self.topics.is_empty() || any(&self.topics))
            && !any(&self.exclude)
            && !canary::is_reserved(topic)
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.topics.is_empty() && self.exclude.is_empty()
    }

    /// The names that match none of the topics. A pattern with `*` may be meant for future topics, so it
    /// counts only if nothing matches at all.
    pub(crate) fn unmatched<'a>(
        &self,
        topics: &(impl Iterator<Item = &'a String> + Clone),
    ) -> Option<String> {
        let patterns = self.topics.iter().map(String::as_str);
        let mut unmatched: Vec<_> = patterns
            .filter(|pattern| !topics.clone().any(|topic| matches(pattern, topic)))
            .collect();
        if unmatched.len() < self.topics.len() {
            unmatched.retain(|pattern| !pattern.contains('*'));
        }
        (!unmatched.is_empty()).then(|| unmatched.join(", "))
    }
}

/// Topics of a restore point under the names that they get.
#[derive(Debug, Default)]
pub(crate) struct Chosen {
    /// By the new name: the saved one, and the topic.
    pub topics: BTreeMap<String, (String, Topic)>,
    /// Offsets in these topics, by their new names.
    pub groups: Groups,
}

impl Chosen {
    pub(crate) fn records(&self) -> u64 {
        let partitions = self
            .topics
            .values()
            .flat_map(|(_, topic)| &topic.partitions);
        partitions.map(|partition| partition.records).sum()
    }
}

/// Picks topics from a point and renames some.
pub(crate) fn choose(point: Point, choice: &Choice, rename: &[(String, String)]) -> Result<Chosen> {
    if let Some(names) = choice.unmatched(&point.topics.keys()) {
        bail!(
            "no topic {names} is in this restore point: correct the name, or choose a time before its deletion"
        );
    }
    for (from, _) in rename {
        ensure!(
            point.topics.contains_key(from) && choice.has(from),
            "{from} cannot be renamed, because no topic {from} is restored"
        );
    }
    let renamed = |topic: &str| {
        rename
            .iter()
            .find(|(from, _)| from == topic)
            .map_or(topic, |(_, to)| to)
            .to_owned()
    };
    let mut chosen = Chosen::default();
    for (name, topic) in point
        .topics
        .into_iter()
        .filter(|(name, _)| choice.has(name))
    {
        let new = renamed(&name);
        if let Err(why) = check_name(&new) {
            bail!("a topic cannot be called {new:?}, because {why}: rename {name}");
        }
        let earlier = chosen.topics.insert(new.clone(), (name, topic));
        ensure!(
            earlier.is_none(),
            "two topics would be called {new}: rename one of them"
        );
    }
    ensure!(
        !chosen.topics.is_empty(),
        "none of the topics is in this restore point"
    );
    for (group, topics) in point.groups {
        let topics = topics.into_iter().filter(|(topic, _)| choice.has(topic));
        let topics: BTreeMap<_, _> = topics
            .map(|(topic, offsets)| (renamed(&topic), offsets))
            .collect();
        if !topics.is_empty() {
            chosen.groups.insert(group, topics);
        }
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("orders", "orders", true),
            ("orders", "orders-eu", false),
            ("orders*", "orders", true),
            ("*", "", true),
            ("tmp-*-x*", "tmp-a-b-xy", true),
            ("*-x", "a-xx", false),
            ("a*a", "a", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
