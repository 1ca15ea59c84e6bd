//! How the running pods differ from the desired ones, and which restarts are requested.

use std::collections::{BTreeMap, BTreeSet};

use crate::change::Unverified;

/// What a rollout depends on, besides the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    /// The image of the brokers' sidecars, if it is not the operator's.
    pub outdated_image: Option<String>,
    /// The live pod template is known to be the desired one, so writing the objects restarts nothing.
    pub same_template: bool,
    /// The running pods that differ from the template in CPU and memory only, by ordinal. Their
    /// revision counts as current.
    pub resizes: BTreeMap<u32, PodResize>,
    pub unverified: Option<Unverified>,
    /// The brokers that await a restart which a user has requested with `--now`. While there is one, no
    /// maintenance window applies.
    pub urgent_restarts: BTreeSet<u32>,
    /// The pod template has another version than the first broker's pod.
    pub changes_version: bool,
}

/// The progress of an in-place resize. A pod that cannot be resized counts as outdated instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodResize {
    Needed,
    InProgress,
    /// The node has no room yet.
    Deferred {
        why: String,
    },
}
