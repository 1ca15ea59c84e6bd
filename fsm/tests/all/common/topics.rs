//! The builder of topic observations.

use std::collections::BTreeMap;

use rivven_fsm::{Phase, topic};

use super::values::ready_cluster;

/// A topic that matches its spec, modified by `change`.
pub(crate) fn a_topic(change: impl FnOnce(&mut topic::Observation)) -> topic::Observation {
    let mut observed = topic::Observation {
        recorded: Some(Phase::Ready),
        deletion: None,
        finalizer: true,
        requested: topic::RequestedSpec {
            topic: "t".to_owned(),
            partitions: 3,
            replication: 1,
            config: BTreeMap::new(),
            problems: Vec::new(),
        },
        cluster: ready_cluster(1),
        mark: Some("here".to_owned()),
        adopt: false,
        adoptable: true,
        older: None,
        heir: None,
        unread: None,
        reported: topic::Reported::Present {
            partitions: 3,
            replication: Some(1),
            config: BTreeMap::new(),
        },
        acls: topic::Acls::None,
    };
    change(&mut observed);
    observed
}
