//! Names of topics and partitions.

use std::fmt;

/// Names of the broker's own files: it accepts them as topics and mixes the two (observed
/// on 0.0.22).
const RESERVED: [&str; 5] = [
    "wal",
    "raft",
    "offsets",
    "topic_metadata.json",
    "topic_metadata.json.tmp",
];
/// Longest name in characters.
const NAME_LIMIT: usize = 255;

/// One partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Partition {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition, from 0.
    pub index: u32,
}

impl fmt::Display for Partition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.topic, self.index)
    }
}

/// Whether a topic's name may contain the character.
pub fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

/// Checks that the broker accepts the topic name and that it is not reserved.
pub fn check_name(topic: &str) -> Result<(), String> {
    if rivven_contract::canary::is_reserved(topic) {
        return Err(format!(
            "{topic:?} is reserved for the operator; choose another name"
        ));
    }
    if RESERVED.contains(&topic) {
        return Err(format!(
            "{topic:?} is reserved for the files of the broker; choose another name"
        ));
    }
    if topic.is_empty() || topic.len() > NAME_LIMIT || !topic.chars().all(is_name_character) {
        return Err(format!(
            "{topic:?} must have 1 to {NAME_LIMIT} letters, digits, '.', '_' or '-'"
        ));
    }
    if !topic.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err(format!("{topic:?} must begin with a letter or a digit"));
    }
    if topic.contains("..") {
        return Err(format!("{topic:?} must not contain two dots in a row"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_as_the_broker_checks_them() {
        for good in ["a", "orders", "Orders.v1_x-2", "9", &"x".repeat(255)] {
            assert_eq!(check_name(good), Ok(()), "{good}");
        }
        for bad in [
            "",
            "_x",
            ".x",
            "-x",
            "a b",
            "ä",
            "a/b",
            "a..b",
            "wal",
            "raft",
            "offsets",
            &"x".repeat(256),
        ] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
