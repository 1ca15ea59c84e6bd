//! The cluster's members, its voters and the controller's leader.

use std::collections::BTreeSet;

use super::whole::Observation;
use crate::facts::{Answer, Broker, Membership, Pod, READY_WITHIN};

/// The members as reported by the controller's leader, which learns of a change first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Members<'a> {
    pub leader: u32,
    pub voters: &'a BTreeSet<u32>,
    pub learners: &'a BTreeSet<u32>,
}

impl Members<'_> {
    pub fn has(&self, ordinal: u32) -> bool {
        self.voters.contains(&ordinal) || self.learners.contains(&ordinal)
    }
}

/// Returns the members if exactly one broker is the leader. Two brokers may both report that they lead,
/// because they were queried at different times.
pub fn members(observed: &Observation) -> Option<Members<'_>> {
    let mut reported_by_leaders = observed.brokers.iter().filter_map(reported_as_leader);
    let members = reported_by_leaders.next()?;
    reported_by_leaders.next().is_none().then_some(members)
}

fn reported_as_leader(broker: &Broker) -> Option<Members<'_>> {
    match &broker.answer {
        // A leader that has removed itself keeps leading until that is committed, and then steps down.
        Answer::Reported {
            healthy: true,
            leader: true,
            membership: Membership::Of {
                voters, learners, ..
            },
            ..
        } if voters.contains(&broker.ordinal) => Some(Members {
            leader: broker.ordinal,
            voters,
            learners,
        }),
        _ => None,
    }
}

/// The controller's leader, if known. All membership and replica changes are sent to this broker.
pub fn leader(observed: &Observation) -> Option<u32> {
    members(observed).map(|members| members.leader)
}

/// The voters, as the controller's leader reports them.
pub fn voters(observed: &Observation) -> Option<&BTreeSet<u32>> {
    members(observed).map(|members| members.voters)
}

/// The number of members that stay, if every member takes clients, and otherwise 0. A broker that has yet
/// to join does not count, and neither do the other containers of a pod.
pub fn serving_members(observed: &Observation) -> u32 {
    let serves = |ordinal| observed.broker(ordinal).is_some_and(Broker::serves);
    if !observed.spec.capabilities.clustering {
        return serves(0).into();
    }
    let Some(voters) = voters(observed) else {
        return 0;
    };
    if observed.membership.partitions.unknown().is_some() || !voters.iter().copied().all(serves) {
        return 0;
    }
    u32::try_from(voters.range(..observed.spec.replicas).count()).unwrap_or(0)
}

/// An unavailable voter that is being removed. If one more voter fails, the majority may be lost.
pub(crate) fn unavailable_surplus_voter(observed: &Observation) -> Option<u32> {
    let mut surplus = voters(observed)?.range(observed.spec.replicas..).copied();
    surplus.find(|ordinal| !observed.is_available(*ordinal))
}

/// Whether a broker has just joined or left, and no voter has failed. The time limit lets a lasting
/// disagreement count as a fault.
pub(crate) fn are_settling(observed: &Observation) -> bool {
    let is_recent = |at| at > observed.meta.now - READY_WITHIN;
    let is_new = |pod: &Pod| is_recent(pod.created) && !pod.terminating;
    let joins = |broker: &Broker| {
        let starts = |pod| is_new(pod) && pod.is_starting() && broker.has_answered();
        voters(observed).is_some_and(|voters| {
            !voters.contains(&broker.ordinal) || broker.pod.as_ref().is_some_and(starts)
        })
    };
    let mut pods = observed.brokers.iter().flat_map(|broker| &broker.pod);
    let mut drained = observed.claims().filter_map(|claim| claim.empty_since);
    (pods.any(is_new) || drained.any(is_recent))
        && observed
            .desired_brokers()
            .all(|broker| !broker.is_unavailable() || joins(broker))
}
