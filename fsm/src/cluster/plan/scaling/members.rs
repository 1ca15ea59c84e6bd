//! Changes the cluster's members and voters.

use super::guards;
use crate::cluster::observation::Observation;
use crate::cluster::observation::members::Members;
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::facts::Broker;
use crate::status::Reason;

/// Promotes a learner to voter once it has caught up, which it shows by reporting itself as a member.
pub(crate) fn plan_promotion(
    observed: &Observation,
    members: &Members<'_>,
    ordinal: u32,
    reason: Reason,
) -> Plan {
    let membership = observed.broker(ordinal).and_then(Broker::membership);
    if !membership.is_some_and(|membership| membership.has(ordinal)) {
        return Plan::wait_for_brokers(
            reason,
            format!("broker {ordinal} is catching up as a learner"),
        );
    }
    let voters = members.voters.iter().copied().chain([ordinal]).collect();
    let message = format!("broker {ordinal} has caught up and becomes a voter");
    guards::wait(observed)
        .unwrap_or_else(|| Plan::act(Step::ChangeVoters { voters }, reason, message))
}

pub(crate) fn plan_removal(observed: &Observation, members: &Members<'_>, ordinal: u32) -> Plan {
    let stays = |voter: &u32| *voter < observed.spec.replicas && observed.is_available(*voter);
    let Some(successor) = members.voters.iter().copied().find(stays) else {
        let message = format!("no other broker could lead without broker {ordinal}");
        return Plan::wait_for_brokers(Reason::ScalingIn, message);
    };
    if members.leader == ordinal {
        let message =
            format!("broker {ordinal} leads the cluster; it hands over to broker {successor}");
        return Plan::act(
            Step::TransferController { to: successor },
            Reason::ScalingIn,
            message,
        );
    }
    if !members.voters.contains(&ordinal) {
        // The brokers' Raft implementation was seen to be unable to remove a learner, so promote it first.
        return plan_promotion(observed, members, ordinal, Reason::ScalingIn);
    }
    let voters = members
        .voters
        .iter()
        .copied()
        .filter(|voter| *voter != ordinal)
        .collect();
    let message = format!("broker {ordinal} is empty and leaves the cluster");
    Plan::act(Step::ChangeVoters { voters }, Reason::ScalingIn, message)
}
