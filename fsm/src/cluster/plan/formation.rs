//! Forms the brokers into one cluster.
//!
//! Each broker starts alone, until the operator sends the initial members to one of them. This bootstrap
//! must happen only once. The brokers' own state ensures that, so the operator need not remember it.

use std::collections::BTreeSet;

use crate::cluster::observation::Observation;
use crate::cluster::observation::members::{leader, voters};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::facts::{Broker, Membership};
use crate::reconcile::{Group, Guard, refusals};
use crate::status::{self, Cause, Reason};

/// The broker that is bootstrapped. Duplicate requests, from two operators or after a lost reply, must
/// reach the same broker, which then refuses the second.
pub const FOUNDER: u32 = 0;

/// The guards on the bootstrap.
pub const GUARD_TABLE: &[Guard<Observation>] = &[
    Guard {
        reason: status::Reason::StaleVolume,
        refuses: foreign_members,
    },
    Guard {
        reason: status::Reason::BrokersStarting,
        refuses: not_all_answer,
    },
    Guard {
        reason: status::Reason::Forming,
        refuses: already_bootstrapped,
    },
    Guard {
        reason: status::Reason::MembershipLost,
        refuses: formed_before,
    },
];

pub fn plan(observed: &Observation) -> Plan {
    if !observed.spec.capabilities.clustering {
        return Plan::Done;
    }
    let refusals = refusals(Group::Formation, GUARD_TABLE, observed);
    match voters(observed) {
        Some(voters) if observed.membership.formed => keep_formed(observed, voters, refusals),
        _ => form(observed, refusals),
    }
}

/// Plans for a cluster that is recorded as formed and has one leader.
fn keep_formed(observed: &Observation, voters: &BTreeSet<u32>, refusals: Vec<Cause>) -> Plan {
    let stale = refusals
        .into_iter()
        .find(|refusal| refusal.reason == Reason::StaleVolume);
    if let Some(stale) = stale {
        return Plan::Stalled(stale);
    }
    match disagreement(observed, voters) {
        Some(Cause {
            reason, message, ..
        }) => Plan::wait_for_brokers(reason, message),
        None => Plan::Done,
    }
}

fn form(observed: &Observation, refusals: Vec<Cause>) -> Plan {
    let Some(Cause {
        reason, message, ..
    }) = refusals.into_iter().next()
    else {
        let message = format!(
            "all {} brokers answer; forming the cluster",
            observed.spec.replicas
        );
        return Plan::act(
            Step::Bootstrap { founder: FOUNDER },
            Reason::Forming,
            message,
        );
    };
    match reason {
        Reason::StaleVolume | Reason::MembershipLost => Plan::needs_user_action(reason, message),
        Reason::Forming => finish_forming(observed),
        _ => Plan::wait_for_brokers(reason, message),
    }
}

/// One broker was bootstrapped, and the others are learning the members from it.
fn finish_forming(observed: &Observation) -> Plan {
    // The members may differ from the desired brokers: adopted volumes keep their old members, and the
    // spec may have changed since the bootstrap. Scaling corrects that once the cluster is recorded as
    // formed.
    let agreed = voters(observed).is_some_and(|voters| disagreement(observed, voters).is_none());
    if !observed.membership.formed && agreed {
        return Plan::act(
            Step::MarkFormed,
            Reason::Forming,
            "recording that the cluster has formed",
        );
    }
    if let Some(message) = not_all_voters(observed) {
        let reason = if observed.membership.formed {
            Reason::MembershipDiffers
        } else {
            Reason::Forming
        };
        return Plan::wait_for_brokers(reason, message);
    }
    if !observed.desired_brokers().any(Broker::leads_controller) {
        return Plan::wait_for_brokers(Reason::NoLeader, "no broker leads the cluster");
    }
    if observed.membership.formed {
        return Plan::Done;
    }
    Plan::wait_for_brokers(Reason::Forming, "the brokers do not agree on a leader yet")
}

/// Finds a desired voter that disagrees with the controller's leader about the voters. Differences from
/// the desired brokers are left to scaling, which adds and removes voters.
fn disagreement(observed: &Observation, voters: &BTreeSet<u32>) -> Option<Cause> {
    let mut desired = voters.range(..observed.spec.replicas);
    desired.find_map(
        |ordinal| match observed.broker(*ordinal).and_then(Broker::membership) {
            None => Some(Cause::new(
                Reason::BrokersStarting,
                format!("broker {ordinal} has not answered yet"),
            )),
            Some(Membership::Of { voters: known, .. }) if known == voters => None,
            Some(Membership::Of { .. }) => {
                let message = format!("broker {ordinal} and the leader report different voters");
                Some(Cause::new(Reason::MembershipDiffers, message))
            }
            Some(Membership::Alone | Membership::Unknown) => {
                let message = format!("broker {ordinal} does not know the members yet");
                Some(Cause::new(Reason::MembershipDiffers, message))
            }
        },
    )
}

/// Prevents a race with a broker that starts late. If brokers 0 and 1 of three were bootstrapped, they
/// would form a cluster of two, and broker 2 would never join.
fn not_all_answer(observed: &Observation) -> Option<String> {
    let missing = observed.desired_brokers_without(|broker| broker.membership().is_some());
    let missing: Vec<String> = missing.map(|ordinal| ordinal.to_string()).collect();
    match missing.as_slice() {
        [] => None,
        [one] => Some(format!("broker {one} has not answered yet")),
        several => Some(format!(
            "brokers {} have not answered yet",
            several.join(", ")
        )),
    }
}

/// Prevents a second bootstrap after a lost reply, after the operator was killed during the request, or
/// by a second operator. The bootstrapped broker informs the others.
fn already_bootstrapped(observed: &Observation) -> Option<String> {
    let knows_members =
        |broker: &&Broker| matches!(broker.membership(), Some(Membership::Of { .. }));
    let reported = observed.desired_brokers().find(knows_members)?;
    Some(format!(
        "broker {} is sending the membership to the others",
        reported.ordinal
    ))
}

/// The cluster was formed, but no broker knows its members any more, so the volumes are lost. A new,
/// empty cluster would hide that.
fn formed_before(observed: &Observation) -> Option<String> {
    observed.membership.formed.then(|| {
        "this cluster was formed before, and no broker has its membership any more: all volumes are new or empty".to_owned()
    })
}

/// A volume of another cluster would bring that cluster's members and records.
///
/// The controller's leader is checked even if it is being removed, because its member list counts for
/// all brokers. Other surplus brokers are removed regardless of what they report.
fn foreign_members(observed: &Observation) -> Option<String> {
    let surplus_leader = leader(observed).filter(|leader| *leader >= observed.spec.replicas);
    let surplus_leader = surplus_leader.and_then(|ordinal| observed.broker(ordinal));
    observed.desired_brokers().chain(surplus_leader).find_map(|broker| match broker.membership() {
        Some(Membership::Of { foreign, .. }) if !foreign.is_empty() => Some(format!(
            "broker {} is in a cluster with {}, which is not a broker of this cluster: its volume belongs to another cluster",
            broker.ordinal,
            foreign.join(", ")
        )),
        _ => None,
    })
}

/// Whether a desired broker reports that the voters are not exactly the desired brokers.
fn not_all_voters(observed: &Observation) -> Option<String> {
    observed.desired_brokers().find_map(|broker| {
        let Some(Membership::Of { voters, .. }) = broker.membership() else {
            return Some(format!(
                "broker {} does not know the members yet",
                broker.ordinal
            ));
        };
        let eyes = format!("according to broker {}", broker.ordinal);
        if let Some(missing) = (0..observed.spec.replicas).find(|ordinal| !voters.contains(ordinal))
        {
            return Some(format!("broker {missing} is not a voter {eyes}"));
        }
        let surplus = voters.range(observed.spec.replicas..).next()?;
        Some(format!("broker {surplus} is an unexpected voter {eyes}"))
    })
}
