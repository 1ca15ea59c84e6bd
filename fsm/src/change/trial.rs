//! Chooses where the Job of a check looks for room.
//!
//! A larger or moved pod fits if the broker's node has room for the increase, or if a node that reaches
//! the volume has room for all of it. One pod cannot ask both, so two Jobs take turns.

use chrono::{DateTime, TimeDelta, Utc};

/// After this time the broker's node is tried again, because it may have room by then.
const RETRY_OWN_NODE: TimeDelta = TimeDelta::minutes(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    OwnNode,
    AnyNode,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Trial {
    /// What the live Job asks for.
    pub live: Option<Room>,
    pub is_unschedulable: bool,
    /// When the broker's node was last found to be too full. The caller remembers it.
    pub own_node_full_at: Option<DateTime<Utc>>,
}

impl Trial {
    pub fn next(&mut self, now: DateTime<Utc>) -> Room {
        match self.live {
            Some(live) if !self.is_unschedulable => return live,
            Some(Room::OwnNode) => self.own_node_full_at = Some(now),
            _ => {}
        }
        match self.own_node_full_at {
            // A time in the future is from a clock that was ahead, and must not delay the retry.
            Some(at) if (at..at + RETRY_OWN_NODE).contains(&now) => Room::AnyNode,
            _ => Room::OwnNode,
        }
    }
}
