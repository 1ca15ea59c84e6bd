//! Remembers which records of a topic are those of a deleted one, whose files the broker keeps.
//!
//! They are told apart by their time. A wrong clock must not cost a record, so partitions that were empty
//! when the topic was created are never searched.

use kube::ResourceExt;
use rivven_fsm::retention::Millis;
use rivven_fsm::topic::Reported;

use crate::annotations::{self, Annotations};
use crate::api::RivvenTopic;

/// The annotations that describe one topic on one cluster, and so go with the ownership mark.
pub(super) const ANNOTATIONS: [&str; 3] = [
    annotations::TOPIC_MADE_AT.key,
    annotations::TOPIC_CLAIMED_AT.key,
    annotations::TOPIC_GROWN_FROM.key,
];

/// Returns the first partition that can have leftover records, and the time that they predate.
pub(super) fn bounds(topic: &RivvenTopic) -> Option<(u32, Millis)> {
    let recorded = topic.annotations();
    match recorded.load(annotations::TOPIC_MADE_AT) {
        Some(at) => Some((0, at)),
        None => recorded
            .load(annotations::TOPIC_GROWN_FROM)
            .zip(recorded.load(annotations::TOPIC_CLAIMED_AT)),
    }
}

/// Returns the partition to record before the topic grows for the first time. `None` for an adopted topic,
/// whose older records are its own.
pub(super) fn first_added(topic: &RivvenTopic, reported: &Reported) -> Option<u32> {
    let is_due = topic.annotations().has(annotations::TOPIC_CLAIMED_AT) && bounds(topic).is_none();
    match reported {
        Reported::Present { partitions, .. } if is_due => Some(*partitions),
        _ => None,
    }
}
