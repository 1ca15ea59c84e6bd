//! Access to the parts of a cluster that a test has built, and now changes.
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use rivven_fsm::cluster::Observation;
use rivven_fsm::facts::{Claim, Pod, StatefulSet};

pub fn set_mut(o: &mut Observation) -> &mut StatefulSet {
    o.objects.stateful_set.as_mut().unwrap()
}

pub fn pod_mut(o: &mut Observation, ordinal: u32) -> &mut Pod {
    o.brokers[ordinal as usize].pod.as_mut().unwrap()
}

pub fn claim_mut(o: &mut Observation, ordinal: u32) -> &mut Claim {
    o.brokers[ordinal as usize].claim.as_mut().unwrap()
}

pub fn claims_mut(o: &mut Observation) -> impl Iterator<Item = &mut Claim> {
    o.brokers.iter_mut().filter_map(|it| it.claim.as_mut())
}

/// Returns the observation after an edit.
pub fn with(mut o: Observation, edit: impl FnOnce(&mut Observation)) -> Observation {
    edit(&mut o);
    o
}
