//! Moves leadership away from a broker before it restarts, so that clients notice no election.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::restart::Restart;
use crate::cluster::observation::{Partition, Partitions};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::{Leadership, Step};
use crate::facts::Broker;
use crate::status::Reason;

/// How many partitions get another leader at each reconcile.
const ELECTED_AT_ONCE: usize = 100;

/// Moves the broker's partition leaderships first, then the controller's. `None`: there is nothing that
/// another broker can take over.
pub(crate) fn plan(next: &Restart<'_>) -> Option<Plan> {
    let (observed, ordinal) = (next.context.observed, next.broker.ordinal);
    let successors: Vec<u32> = next
        .others()
        .filter(|ordinal| observed.broker(*ordinal).is_some_and(Broker::serves))
        .collect();
    let leaders = new_leaders(&observed.membership.partitions, ordinal, &successors);
    if !leaders.is_empty() {
        let message =
            format!("moving partition leadership away from broker {ordinal} before it restarts");
        return Some(Plan::act(
            Step::ElectLeaders { leaders },
            Reason::HandingOver,
            message,
        ));
    }
    let leads_others = next.broker.leads_controller() && observed.spec.capabilities.clustering;
    let to = *successors.first().filter(|_| leads_others)?;
    let message =
        format!("broker {ordinal} hands the controller over to broker {to} before it restarts");
    Some(Plan::act(
        Step::TransferController { to },
        Reason::HandingOver,
        message,
    ))
}

/// New leaders for the partitions that broker `from` leads. A partition without an in-sync successor
/// keeps its leader.
fn new_leaders(partitions: &Partitions, from: u32, successors: &[u32]) -> Vec<Leadership> {
    let mut load = leader_counts(partitions, successors);
    let mut leaders = Vec::new();
    for partition in partitions.matching(|partition| partition.leader == Some(from)) {
        let Some(to) = least_loaded(partition, &load) else {
            continue;
        };
        load.entry(to).and_modify(|leads| *leads += 1);
        leaders.push(Leadership {
            topic: Arc::clone(&partition.topic),
            partition: partition.id,
            to,
        });
        if leaders.len() == ELECTED_AT_ONCE {
            break;
        }
    }
    leaders
}

/// How many partitions each successor leads.
fn leader_counts(partitions: &Partitions, successors: &[u32]) -> BTreeMap<u32, usize> {
    let mut counts: BTreeMap<u32, usize> =
        successors.iter().map(|successor| (*successor, 0)).collect();
    for leader in partitions
        .matching(|_| true)
        .iter()
        .filter_map(|partition| partition.leader)
    {
        counts.entry(leader).and_modify(|leads| *leads += 1);
    }
    counts
}

fn least_loaded(partition: &Partition, load: &BTreeMap<u32, usize>) -> Option<u32> {
    let in_sync = load
        .iter()
        .filter(|(successor, _)| partition.in_sync.contains(successor));
    in_sync
        .min_by_key(|(successor, leads)| (**leads, **successor))
        .map(|(successor, _)| *successor)
}
