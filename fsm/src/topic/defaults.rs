//! Says when the records of a topic expire, and which settings of its cluster it does not inherit.
//!
//! The API server writes a default into each field that a topic omits, so the cluster's value never applies.

use super::observation::Observation;
use crate::retention::{Kept, Owner, Scope, kept};
use crate::status::{Finding, Reason};

/// A field in which the topic has its default, and the cluster a higher value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uninherited {
    of_topic: &'static str,
    of_cluster: &'static str,
    cluster_value: u32,
}

impl Uninherited {
    pub const fn new(of_topic: &'static str, of_cluster: &'static str, cluster_value: u32) -> Self {
        Self {
            of_topic,
            of_cluster,
            cluster_value,
        }
    }
}

/// Returns the limits by which the operator deletes the records of this topic.
pub(super) fn retention(observed: &Observation) -> Kept {
    let requested = &observed.requested;
    let owner = Owner::Managed(&requested.config);
    kept(&requested.topic, owner, Scope::Managed, Kept::ALL)
}

/// Returns a note, which raises no alert, because the default may be deliberate. Only a new topic gets a Warning.
pub(super) fn finding(observed: &Observation, fields: &[Uninherited]) -> Option<Finding> {
    let clauses: Vec<String> = fields
        .iter()
        .map(|it| {
            format!(
                "{}: {} of the cluster does not apply to topic {}, which has the default of {}",
                it.of_cluster, it.cluster_value, observed.requested.topic, it.of_topic
            )
        })
        .collect();
    let note = Finding::note(Reason::SettingIgnored, crate::guard::list(&clauses)?);
    Some(if observed.has_served() {
        note
    } else {
        note.with_event()
    })
}
