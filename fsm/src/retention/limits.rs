//! Decides whose retention limits count: those of which spec of the cluster, and those of which RivvenTopic.

use std::collections::BTreeMap;

use super::aged::Millis;
use super::kept::{Config, Kept, NO_LIMIT, Scope};
use crate::facts::Ownership;

/// What the spec of a cluster says about retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterLimits {
    pub scope: Scope,
    /// The limits of topics without a RivvenTopic.
    pub default: Kept,
}

impl ClusterLimits {
    /// A negative number of `bytes` is no limit.
    pub const fn new(scope: Scope, time: Millis, bytes: i64) -> Self {
        let bytes = if bytes < 0 { NO_LIMIT } else { bytes };
        Self {
            scope,
            default: Kept { time, bytes },
        }
    }

    /// Returns what both specs allow. An edit that keeps more records counts at once, because it may be accepted
    /// late or never.
    pub fn in_force(accepted: Option<Self>, requested: Option<Self>) -> Option<Self> {
        let (accepted, requested) = (accepted?, requested?);
        Some(Self {
            scope: match (accepted.scope, requested.scope) {
                (Scope::All, Scope::All) => Scope::All,
                _ => Scope::Managed,
            },
            default: accepted.default.longest(requested.default),
        })
    }
}

/// Returns [`Rules::named`](super::Rules::named). Each RivvenTopic comes with the name of its topic, and with its
/// configuration if its spec is valid.
pub fn topic_limits(
    objects: impl IntoIterator<Item = (String, Ownership, Option<Config>)>,
) -> BTreeMap<String, Kept> {
    let mut named = BTreeMap::new();
    for (topic, ownership, config) in objects {
        let object = &ownership.object;
        let decides =
            ownership.manages() && ownership.competing_owner().is_none() && !object.is_deleted;
        if let Some(config) = config.filter(|_| decides) {
            let limits = Kept::of_managed(&topic, &config);
            named.insert(topic, limits);
        } else if object.is_permitted || object.is_marked {
            // The cluster's default must not apply instead. Any other object is ignored, or every namespace
            // could fill the disk.
            named.entry(topic).or_insert(Kept::ALL);
        }
    }
    named
}
