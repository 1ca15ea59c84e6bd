//! The builder of topic observations.

use std::collections::BTreeMap;

use rivven_fsm::{Phase, topic};

use super::values::{in_phase, ready_cluster};

/// A topic that matches its spec, modified by `change`.
pub(crate) fn a_topic(change: impl FnOnce(&mut topic::Observation)) -> topic::Observation {
    let mut observed = topic::Observation {
        meta: in_phase(Phase::Ready),
        created_at: None,
        deletion: None,
        finalizer: true,
        requested: topic::RequestedSpec {
            topic: "t".to_owned(),
            partitions: 3,
            replication: 1,
            config: BTreeMap::new(),
            problems: Vec::new(),
        },
        ignored: Vec::new(),
        cluster: ready_cluster(1),
        withheld: None,
        owners: topic::Owners {
            owned_on_cluster: Some("here".to_owned()),
            ..topic::Owners::default()
        },
        adopt: false,
        adoptable: true,
        unread: None,
        reported: topic::Reported::Present {
            partitions: 3,
            replication: Some(1),
            config: BTreeMap::new(),
        },
        acls: topic::Acls::None,
        rules: None,
        retention: topic::Retention::default(),
    };
    change(&mut observed);
    observed
}
