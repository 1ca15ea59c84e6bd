//! Makes the brokers one cluster.
//!
//! Each broker starts alone and knows no other, until one of them is told, once, who the first
//! members are. What makes it "once" is not a memory of the operator but what the brokers
//! themselves know.

use std::collections::BTreeSet;

use crate::cluster::facts::members::{leader, voters};
use crate::cluster::facts::{Broker, Observation};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::guard::{Guard, refusals};
use crate::reason::{Cause, Reason};

#[doc(hidden)]
pub use crate::cluster::facts::Membership;

/// The broker that is told. Two calls, of two operators or of one that lost a reply, must meet at
/// one broker, which then refuses the second.
pub const FOUNDER: u32 = 0;

/// The guards on telling the first members.
pub const GUARDS: &[Guard<Observation>] = &[
    Guard {
        reason: Reason::StaleVolume,
        refuses: foreign_members,
    },
    Guard {
        reason: Reason::BrokersStarting,
        refuses: not_all_answer,
    },
    Guard {
        reason: Reason::Forming,
        refuses: already_bootstrapped,
    },
    Guard {
        reason: Reason::MembershipLost,
        refuses: formed_before,
    },
];

pub fn plan(observed: &Observation) -> Plan {
    plan_with(GUARDS, observed)
}

/// As [`plan`], under other guards: a test takes each one out and expects another result.
pub fn plan_with(guards: &[Guard<Observation>], observed: &Observation) -> Plan {
    if !observed.capabilities.clustering {
        return Plan::Done;
    }
    let refusals = refusals(guards, observed);
    match voters(observed) {
        Some(voters) if observed.formed => keep_formed(observed, voters, refusals),
        _ => form(observed, refusals),
    }
}

/// The cluster is recorded as formed, and one broker leads it.
fn keep_formed(observed: &Observation, voters: &BTreeSet<u32>, refusals: Vec<Cause>) -> Plan {
    let stale = refusals
        .into_iter()
        .find(|refusal| refusal.reason == Reason::StaleVolume);
    if let Some(stale) = stale {
        return Plan::NeedsPerson(stale);
    }
    match disagreement(observed, voters) {
        Some(Cause { reason, message }) => Plan::wait_for_brokers(reason, message),
        None => Plan::Done,
    }
}

fn form(observed: &Observation, refusals: Vec<Cause>) -> Plan {
    let Some(Cause { reason, message }) = refusals.into_iter().next() else {
        let message = format!(
            "all {} brokers answer; forming the cluster",
            observed.replicas
        );
        return Plan::act(
            Step::Bootstrap { founder: FOUNDER },
            Reason::Forming,
            message,
        );
    };
    match reason {
        Reason::StaleVolume | Reason::MembershipLost => Plan::needs_person(reason, message),
        Reason::Forming => finish_forming(observed),
        _ => Plan::wait_for_brokers(reason, message),
    }
}

/// One broker was told, and the others are learning from it.
fn finish_forming(observed: &Observation) -> Plan {
    // The members need not be the desired brokers: adopted volumes bring the members that they had,
    // and the spec may have changed since the bootstrap. Scaling corrects that once the cluster is
    // recorded as formed.
    let agreed = voters(observed).is_some_and(|voters| disagreement(observed, voters).is_none());
    if !observed.formed && agreed {
        return Plan::act(
            Step::MarkFormed,
            Reason::Forming,
            "recording that the cluster has formed",
        );
    }
    if let Some(message) = not_all_voters(observed) {
        let reason = if observed.formed {
            Reason::MembershipDiffers
        } else {
            Reason::Forming
        };
        return Plan::wait_for_brokers(reason, message);
    }
    if !observed.desired_brokers().any(Broker::leads_controller) {
        return Plan::wait_for_brokers(Reason::NoLeader, "no broker leads the cluster");
    }
    if observed.formed {
        return Plan::Done;
    }
    Plan::wait_for_brokers(Reason::Forming, "the brokers do not agree on a leader yet")
}

/// Which desired voter reports other voters than the controller's leader. Scaling adds the desired
/// brokers that have no vote, and removes the voters that are not desired.
fn disagreement(observed: &Observation, voters: &BTreeSet<u32>) -> Option<Cause> {
    let mut desired = voters.range(..observed.replicas);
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

/// Closes the race with a broker that starts late. Of three brokers, 0 and 1 answer and are
/// bootstrapped: they go on as a cluster of two, and broker 2 never joins it.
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

/// Closes the race with a lost reply, with an operator that was killed during the call, and with a
/// second operator: the broker that was told tells the others, and none is told twice.
fn already_bootstrapped(observed: &Observation) -> Option<String> {
    let knows_members =
        |broker: &&Broker| matches!(broker.membership(), Some(Membership::Of { .. }));
    let told = observed.desired_brokers().find(knows_members)?;
    Some(format!(
        "broker {} is sending the membership to the others",
        told.ordinal
    ))
}

/// The cluster was formed, and no broker knows it any more, so its volumes are lost. A new, empty
/// cluster would hide that.
fn formed_before(observed: &Observation) -> Option<String> {
    observed.formed.then(|| {
        "this cluster was formed before, and no broker has its membership any more: all volumes are new or empty".to_owned()
    })
}

/// A volume of another cluster would bring that cluster's members and records.
///
/// The controller's leader is checked although it may not be desired any more, as its report on the
/// members counts for all. Other brokers that are not desired leave, whatever they know.
fn foreign_members(observed: &Observation) -> Option<String> {
    let surplus_leader = leader(observed).filter(|leader| *leader >= observed.replicas);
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
        if let Some(missing) = (0..observed.replicas).find(|ordinal| !voters.contains(ordinal)) {
            return Some(format!("broker {missing} is not a voter {eyes}"));
        }
        let surplus = voters.range(observed.replicas..).next()?;
        Some(format!("broker {surplus} is an unexpected voter {eyes}"))
    })
}
