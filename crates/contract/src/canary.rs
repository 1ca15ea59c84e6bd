//! The name of the canary, a test topic by which the operator notices that a volume has lost its records.

const TOPIC_PREFIX: &str = "rivven-operator-canary-";

/// It begins the suffix of a name, and no uid has it.
pub const SEPARATOR: char = '_';

/// The canary topic with this id, which is a cluster's uid followed by any suffix.
pub fn topic(id: &str) -> String {
    format!("{TOPIC_PREFIX}{id}")
}

/// Returns the suffix of a topic's name, if the topic is a canary of this cluster.
pub fn suffix<'a>(topic: &'a str, cluster_uid: &str) -> Option<&'a str> {
    let suffix = topic
        .strip_prefix(TOPIC_PREFIX)?
        .strip_prefix(cluster_uid)?;
    (suffix.is_empty() || suffix.starts_with(SEPARATOR)).then_some(suffix)
}

/// Whether a topic is the canary of a volume that the same cluster had before that of the `other` canary.
pub fn precedes(topic: &str, other: &str) -> bool {
    topic.split(SEPARATOR).next() == other.split(SEPARATOR).next() && topic < other
}

/// Whether this is a canary topic, which sinks, backups, retention and `RivvenTopic`s ignore. An adopted
/// volume also has the canary topic of an earlier cluster.
pub fn is_reserved(topic: &str) -> bool {
    topic.starts_with(TOPIC_PREFIX)
}
