//! How the requested spec of a connect differs from the accepted one.

use std::collections::{BTreeMap, BTreeSet};

use crate::connect::connector::Connector;
use crate::connect::subscription::Subscription;

/// How a connector differs from its accepted settings, which include the values of its Secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Change {
    /// It has no accepted settings.
    #[default]
    Added,
    Unchanged,
    Edited,
    /// Its owner may want to hide a column, or to lock a sender out.
    Restricted,
    /// The spec has no enabled connector of this name.
    Removed,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectorFacts<'a> {
    pub change: Change,
    /// It can mask columns, and its worker is deployed with older settings than the accepted ones.
    pub may_lack_mask: bool,
    /// What a sink reads with its accepted settings.
    pub accepted: Option<Subscription<'a>>,
    /// What a sink reads with its requested settings.
    pub requested: Option<Subscription<'a>>,
}

/// What is known before any check.
#[derive(Clone, Debug, Default)]
pub struct Inputs<'a> {
    /// The connectors that are requested, accepted or deployed.
    pub connectors: BTreeMap<Connector, ConnectorFacts<'a>>,
    /// The consumer groups of the disabled sinks.
    pub disabled_groups: BTreeSet<&'a str>,
    pub replicas: u32,
    /// `None`: no accepted spec is recorded.
    pub accepted_replicas: Option<u32>,
    /// `clusterRef` has changed, and the previous cluster still exists.
    pub moves: bool,
    pub changes_tls: bool,
    /// The worker can validate connectors, and the user has not turned that off.
    pub can_validate: bool,
    pub generation: i64,
    /// The generation whose move may leave records undelivered.
    pub confirmed_move: Option<i64>,
}

impl Inputs<'_> {
    pub(super) fn connectors_with(
        &self,
        holds: impl Fn(&ConnectorFacts<'_>) -> bool,
    ) -> BTreeSet<Connector> {
        let found = self.connectors.iter().filter(|(_, it)| holds(it));
        found.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn has_successor(&self, sink: &ConnectorFacts<'_>) -> bool {
        sink.accepted.is_some_and(|before| {
            self.connectors
                .values()
                .any(|it| it.takes_over(before.group))
        })
    }
}

impl ConnectorFacts<'_> {
    /// Whether the edit gives this consumer group to this sink, which is new or has new topics.
    pub fn takes_over(&self, group: &str) -> bool {
        self.requested != self.accepted && self.requested.is_some_and(|it| it.group == group)
    }
}
