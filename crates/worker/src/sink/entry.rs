//! The settings that all sinks have.

use anyhow::{Result, ensure};
use chrono::{DateTime, Utc};
use rivven_contract::canary;
use rivven_contract::pattern::{matches, overlap};
use serde::Deserialize;
use serde_json::Value;

use super::rate::RateLimit;
use crate::broker::{STATE_TOPIC_PREFIX, check_topic_name, is_name_character};
use crate::config::{Config, if_enabled, parse};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    pub(crate) connector: String,
    pub(crate) topics: Vec<String>,
    pub(crate) consumer_group: String,
    #[serde(default)]
    pub(crate) start_offset: StartOffset,
    /// `latest` skips nothing in a topic that has no record from before this time.
    pub(crate) new_topics_since: Option<DateTime<Utc>>,
    offset_commit_interval: Option<u64>,
    #[serde(default)]
    pub(crate) rate_limit: RateLimit,
    pub(crate) dead_letter_topic: Option<String>,
    #[serde(default)]
    pub(crate) config: Value,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StartOffset {
    #[default]
    Earliest,
    Latest,
    Timestamp(DateTime<Utc>),
}

impl Entry {
    pub(crate) fn check(&self) -> Result<()> {
        ensure!(!self.topics.is_empty(), "topics is empty: name a topic");
        ensure!(
            matches!(self.offset_commit_interval, None | Some(1)),
            "offsets are committed after every batch: remove offset_commit_interval"
        );
        if let Some(topic) = &self.dead_letter_topic {
            check_topic_name(topic)?;
            ensure!(
                !self.topics.contains(topic),
                "the sink would read its own dead letters: remove {topic} from topics"
            );
        }
        Ok(())
    }

    /// The warnings about this entry, which configures the sink `name`.
    pub(crate) fn warnings(&self, name: &str, config: &Config) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.rate_limit.warning());
        if self.config["batch_size"] == 0 {
            warnings.push("batch_size: 0 acts as 1: set the size that you want".to_owned());
        }
        for topic in &self.topics {
            if !can_match(topic) {
                warnings.push(format!(
                    "{topic:?} in topics matches no topic, because it is not a regular expression: use names and *"
                ));
            }
        }
        for (other, entry) in config.sinks.iter().filter(|(other, _)| *other != name) {
            if let Some(Ok(entry)) = if_enabled(entry).as_ref().map(parse::<Self>)
                && self.shares_offsets_with(&entry)
            {
                warnings.push(format!(
                    "the sink {other} commits offsets of the same topics to the same group, so both can skip records at a restart: give each its own consumer_group"
                ));
            }
        }
        warnings
    }

    fn shares_offsets_with(&self, other: &Self) -> bool {
        self.consumer_group == other.consumer_group
            && (self.topics.iter()).any(|a| other.topics.iter().any(|b| overlap(a, b)))
    }

    pub(crate) fn has_only_patterns(&self) -> bool {
        self.topics
            .iter()
            .all(|topic| topic.contains('*') && can_match(topic))
    }

    pub(crate) fn reads(&self, topic: &String) -> bool {
        let is_internal = topic.starts_with(STATE_TOPIC_PREFIX) || canary::is_reserved(topic);
        if is_internal || self.dead_letter_topic.as_ref() == Some(topic) {
            return self.topics.contains(topic);
        }
        self.topics.iter().any(|pattern| matches(pattern, topic))
    }
}

fn can_match(pattern: &str) -> bool {
    pattern.chars().all(|c| c == '*' || is_name_character(c))
}
