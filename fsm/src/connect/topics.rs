//! The topics that connectors need: which exist, which are created, and which cannot be created.

use std::collections::{BTreeMap, BTreeSet};

use rivven_contract::pattern::matches;

use crate::facts::RejectedRequest;
use crate::facts::is_checkpoint;
use crate::status::{Cause, Reason};
use crate::text::count;

/// A topic that a connector needs and that is created for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NewTopic {
    pub topic: String,
    pub partitions: u32,
    pub replication: u32,
}

/// Which topics exist, and whether and how missing ones are created.
pub struct TopicRules<'a> {
    pub exist: &'a BTreeSet<String>,
    /// Topics that a `RivvenTopic` creates, or may create, each with a message. A RivvenConnect never creates
    /// them, because the `RivvenTopic` could not use a topic with other partitions and replicas.
    pub promised: BTreeMap<String, String>,
    /// The topic settings of sources. These topics are created even without `auto_create`.
    pub asked: BTreeMap<String, Asked>,
    /// The topics that the broker refused to create. Only connectors that need them wait.
    pub refused: BTreeMap<NewTopic, RejectedRequest>,
    /// Missing topics are created.
    pub auto_create: bool,
    /// The default number of partitions and replicas.
    pub partitions: u32,
    pub replication: u32,
    pub brokers: u32,
    /// The brokers replicate.
    pub replicates: bool,
}

/// A source's settings for its topic.
#[derive(Clone, Copy)]
pub struct Asked {
    pub partitions: Option<u32>,
    pub replication: Option<u32>,
}

impl TopicRules<'_> {
    /// The topic to create, if it is missing.
    pub fn need(&self, topic: &str) -> Option<NewTopic> {
        let asked = self.asked.get(topic);
        let missing = !self.exist.contains(topic) && !self.promised.contains_key(topic);
        missing.then(|| NewTopic {
            topic: topic.to_owned(),
            partitions: asked
                .and_then(|asked| asked.partitions)
                .unwrap_or(self.partitions),
            replication: asked
                .and_then(|asked| asked.replication)
                .unwrap_or(self.replication),
        })
    }

    /// Whether the topic exists or can be created.
    pub fn check(&self, topic: &str) -> Result<(), Cause> {
        let refused = |reason, message| Err(Cause::new(reason, message));
        if let Some(maker) = self
            .promised
            .get(topic)
            .filter(|_| !self.exist.contains(topic))
        {
            let message = format!("topic {topic} does not exist yet, and {maker}");
            return refused(Reason::TopicMissing, message);
        }
        let Some(new) = self.need(topic) else {
            return Ok(());
        };
        let copies = new.replication;
        if !self.auto_create && !self.asked.contains_key(topic) {
            let message = format!(
                "topic {topic} does not exist, and settings.topic.autoCreate is false: create it"
            );
            return refused(Reason::TopicMissing, message);
        }
        let field = match self.asked.get(topic).and_then(|it| it.replication) {
            Some(_) => "topicConfig.replicationFactor",
            None => "settings.topic.defaultReplicationFactor",
        };
        if copies > 1 && !self.replicates {
            let message = format!(
                "topic {topic}: {copies} replicas are requested, but the brokers do not replicate: set {field} to 1"
            );
            return refused(Reason::BrokerCannotReplicate, message);
        }
        if copies > self.brokers {
            let message = format!(
                "topic {topic}: {copies} replicas are requested, but the cluster has {}: lower {field}",
                count(self.brokers, "broker")
            );
            return refused(Reason::NotEnoughBrokers, message);
        }
        if let Some(rejection) = self.refused.get(&new) {
            let message = format!(
                "topic {topic}: the broker did not create it, and the operator retries: {}",
                rejection.message
            );
            return refused(Reason::BrokerRefused, message);
        }
        Ok(())
    }

    /// The topics that a sink reads, by names and patterns.
    pub fn read(&self, wanted: &[String]) -> Result<Vec<String>, Cause> {
        let is_matched = |topic: &&String| wanted.iter().any(|pattern| matches(pattern, topic));
        let mut read: BTreeSet<String> = self.exist.iter().filter(is_matched).cloned().collect();
        read.retain(|topic| !is_checkpoint(topic));
        for name in wanted.iter().filter(|wanted| !wanted.contains('*')) {
            self.check(name)?;
            read.insert(name.clone());
        }
        if read.is_empty() {
            let message = format!("topics: no topic matches {}", wanted.join(", "));
            return Err(Cause::new(Reason::TopicMissing, message));
        }
        Ok(read.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_that_cannot_be_created_is_refused_with_a_reason() {
        let exist = BTreeSet::from(["there".to_owned()]);
        let promised = BTreeMap::from(
            ["promised".to_owned(), "there".to_owned()].map(|topic| (topic, "ns/o".to_owned())),
        );
        let ask = |partitions| Asked {
            partitions: Some(partitions),
            replication: Some(1),
        };
        let names = ["there", "promised", "asked", "refused", "corrected"];
        let asked = BTreeMap::from(names.map(|topic| {
            (
                topic.to_owned(),
                ask(if topic == "refused" { 9 } else { 4 }),
            )
        }));
        let nine = |topic: &str| NewTopic {
            topic: topic.to_owned(),
            partitions: 9,
            replication: 1,
        };
        let rejection = || RejectedRequest {
            message: "no".to_owned(),
            retry: false,
        };
        let refused =
            BTreeMap::from(["refused", "corrected"].map(|topic| (nine(topic), rejection())));
        let rules = |auto_create, replicates, brokers| TopicRules {
            exist: &exist,
            promised: promised.clone(),
            asked: asked.clone(),
            refused: refused.clone(),
            auto_create,
            partitions: 1,
            replication: 2,
            brokers,
            replicates,
        };
        let reason = |outcome: Result<(), Cause>| outcome.err().map(|refusal| refusal.reason);
        assert_eq!(reason(rules(false, false, 1).check("there")), None);
        assert_eq!(
            reason(rules(false, true, 3).check("new")),
            Some(Reason::TopicMissing)
        );
        assert_eq!(
            reason(rules(true, false, 1).check("new")),
            Some(Reason::BrokerCannotReplicate)
        );
        assert_eq!(
            reason(rules(true, true, 1).check("new")),
            Some(Reason::NotEnoughBrokers)
        );
        // A `RivvenTopic`'s topic is not created even if a source has settings for it.
        assert_eq!(
            reason(rules(true, true, 3).check("promised")),
            Some(Reason::TopicMissing)
        );
        assert!(rules(true, true, 3).need("promised").is_none());
        // A topic with settings from a source is created without `auto_create`.
        assert_eq!(reason(rules(false, false, 1).check("asked")), None);
        assert_eq!(
            rules(false, false, 1)
                .need("asked")
                .map(|new| new.partitions),
            Some(4)
        );
        // A refusal applies only to the settings that were refused.
        assert_eq!(
            reason(rules(true, true, 3).check("refused")),
            Some(Reason::BrokerRefused)
        );
        assert_eq!(reason(rules(true, true, 3).check("corrected")), None);
        assert_eq!(
            rules(true, true, 3).read(&["th*".to_owned()]).unwrap(),
            ["there"]
        );
        assert!(rules(true, true, 3).read(&["x*".to_owned()]).is_err());
    }

    #[test]
    fn a_star_in_a_topic_pattern_matches_any_characters() {
        for (pattern, name) in [
            ("cdc.*", "cdc.orders"),
            ("*", "x"),
            ("a*b*c", "a-b-b-c"),
            ("*.x", "a.x"),
            ("a", "a"),
        ] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("cdc.*", "cd.orders"),
            ("a*b", "ac"),
            ("a", "ab"),
            ("a*bc", "abcd"),
        ] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
