//! Moves replicas away from a broker that is being removed and, if the spec enables rebalancing, to
//! brokers that hold fewer.
//!
//! Moves are recorded on the cluster before they begin. Each replica is then added on the new broker,
//! and dropped from the old one when all others are in sync.

use std::collections::BTreeMap;

use super::guards;
use crate::cluster::observation::members::Members;
use crate::cluster::observation::{Move, Observation, Partition, Partitions, named};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::status::Reason;

/// How many replicas move at once. Each move copies a whole partition, on top of the usual load.
pub(crate) const BATCH: usize = 16;

/// What a recorded move needs next.
enum Next {
    /// The partition gets these replicas.
    Reassign(Vec<u32>),
    /// Replicas have to catch up, or a guard refuses.
    Wait,
    /// The move is complete or obsolete.
    Nothing,
}

/// Continues the recorded moves. A move whose target can no longer take the replica is rolled back.
pub(crate) fn plan_recorded_moves(observed: &Observation, members: &Members<'_>) -> Plan {
    let Some(partitions) = observed.known_partitions() else {
        let message = "replicas are moving, and their placement is not known";
        return Plan::wait_for_brokers(Reason::PartitionsUnknown, message);
    };
    let blocked = guards::wait(&without_moved_partitions(observed, partitions));
    let mut steps = Vec::new();
    let mut moving = Vec::new();
    let mut without_leader = Vec::new();
    for recorded in observed.membership.moves.iter().take(BATCH) {
        let Some(partition) = partitions
            .iter()
            .find(|partition| recorded.is_of(partition))
        else {
            continue;
        };
        match next(
            recorded,
            partition,
            may_arrive(recorded, observed, members),
            blocked.is_some(),
        ) {
            Next::Reassign(replicas) if keeps_a_leader(observed, partition, &replicas) => {
                steps.push(reassign(partition, replicas));
            }
            Next::Reassign(_) => without_leader.push(partition),
            Next::Wait => {}
            Next::Nothing if is_catching_up(observed, partition) => {}
            Next::Nothing => continue,
        }
        moving.push(partition);
    }
    let Some(names) = named(&moving) else {
        let message = "the replicas have moved; clearing the list of moves";
        return Plan::act(
            Step::RecordMoves { moves: Vec::new() },
            Reason::ReplicasMoving,
            message,
        );
    };
    let message = format!("replicas of {names} are moving");
    if !steps.is_empty() {
        return Plan::act_all(steps, Reason::ReplicasMoving, message);
    }
    if let Some(names) = named(&without_leader) {
        let message = format!("replicas of {names} move once an available broker can lead them");
        return Plan::wait_for_brokers(Reason::ReplicasMoving, message);
    }
    let all_in_sync = moving.iter().all(|partition| !partition.is_behind(None));
    blocked
        .filter(|_| all_in_sync)
        .unwrap_or_else(|| Plan::wait_for_brokers(Reason::ReplicasMoving, message))
}

/// Prevents a race with the brokers' failover: after a reassignment, only the leader counts as in sync. If it
/// has failed, or there is none, the replicas that hold the records could never be elected.
fn keeps_a_leader(observed: &Observation, partition: &Partition, replicas: &[u32]) -> bool {
    partition
        .leader_among(replicas)
        .is_some_and(|leader| observed.is_available(leader))
}

/// The last reassignment takes the followers out of sync too. That is a part of the move, and no fault.
fn is_catching_up(observed: &Observation, partition: &Partition) -> bool {
    let is_behind = |it: &u32| observed.is_available(*it) && !partition.in_sync.contains(it);
    partition.leader.is_some() && partition.replicas.iter().any(is_behind)
}

/// Hides the moving partitions from the guards, because their replicas may be out of sync.
fn without_moved_partitions(observed: &Observation, partitions: &[Partition]) -> Observation {
    let is_moved = |partition: &Partition| {
        observed
            .membership
            .moves
            .iter()
            .any(|recorded| recorded.is_of(partition))
    };
    let others: Vec<Partition> = partitions
        .iter()
        .filter(|partition| !is_moved(partition))
        .cloned()
        .collect();
    let mut without = observed.clone();
    without.membership.partitions = Partitions::Known(others.into());
    without
}

/// Whether the target broker of the move is desired and is a voter.
fn may_arrive(recorded: &Move, observed: &Observation, members: &Members<'_>) -> bool {
    recorded.to < observed.spec.replicas && members.voters.contains(&recorded.to)
}

fn next(recorded: &Move, partition: &Partition, may_arrive: bool, is_blocked: bool) -> Next {
    let replicas = &partition.replicas;
    let at_rest = recorded.copies as usize;
    match (
        replicas.contains(&recorded.from),
        replicas.contains(&recorded.to),
    ) {
        (true, false) if may_arrive && replicas.len() == at_rest => {
            if is_blocked {
                return Next::Wait;
            }
            Next::Reassign(replicas.iter().copied().chain([recorded.to]).collect())
        }
        // Without an extra replica, both brokers hold regular replicas, and the recorded move is
        // obsolete.
        (true, true) if replicas.len() > at_rest => {
            let dropped = if may_arrive {
                recorded.from
            } else {
                recorded.to
            };
            if !partition.can_drop(dropped) {
                return Next::Wait;
            }
            Next::Reassign(
                replicas
                    .iter()
                    .copied()
                    .filter(|replica| *replica != dropped)
                    .collect(),
            )
        }
        _ => Next::Nothing,
    }
}

fn reassign(partition: &Partition, replicas: Vec<u32>) -> Step {
    Step::Reassign {
        topic: partition.topic.to_string(),
        partition: partition.id,
        replicas,
    }
}

/// Moves replicas until the brokers' replica counts differ by at most one.
pub(crate) fn plan_rebalancing(observed: &Observation) -> Plan {
    let Some(partitions) = observed.known_partitions() else {
        return Plan::Done;
    };
    let mut loads = loads(observed, partitions);
    let mut moves: Vec<Move> = Vec::new();
    while moves.len() < BATCH {
        let Some(next) = next_balancing_move(&loads, partitions, &moves) else {
            break;
        };
        loads.entry(next.from).and_modify(|load| *load -= 1);
        loads.entry(next.to).and_modify(|load| *load += 1);
        moves.push(next);
    }
    if moves.is_empty() {
        return Plan::Done;
    }
    let message = format!(
        "{} replicas will move to brokers that hold fewer",
        moves.len()
    );
    guards::wait(observed)
        .unwrap_or_else(|| Plan::act(Step::RecordMoves { moves }, Reason::ReplicasMoving, message))
}

/// How many replicas each desired broker holds.
fn loads(observed: &Observation, partitions: &[Partition]) -> BTreeMap<u32, i64> {
    let mut loads: BTreeMap<u32, i64> = (0..observed.spec.replicas)
        .map(|ordinal| (ordinal, 0))
        .collect();
    for replica in partitions.iter().flat_map(|partition| &partition.replicas) {
        loads.entry(*replica).and_modify(|load| *load += 1);
    }
    loads
}

/// Picks the move that reduces the largest imbalance. Prefers moving a follower to moving a leader.
fn next_balancing_move(
    loads: &BTreeMap<u32, i64>,
    partitions: &[Partition],
    moves: &[Move],
) -> Option<Move> {
    let mut pairs: Vec<(i64, u32, u32)> = Vec::new();
    for (from, much) in loads {
        let fewer = loads.iter().filter(|(_, few)| much - **few > 1);
        pairs.extend(fewer.map(|(to, few)| (few - much, *from, *to)));
    }
    pairs.sort_unstable();
    pairs.into_iter().find_map(|(_, from, to)| {
        let movable = partitions.iter().filter(|partition| {
            let is_moved = moves.iter().any(|recorded| recorded.is_of(partition));
            partition.replicas.contains(&from) && !partition.replicas.contains(&to) && !is_moved
        });
        let partition = movable.min_by_key(|partition| partition.leader == Some(from))?;
        Some(new_move(partition, from, to))
    })
}

fn new_move(partition: &Partition, from: u32, to: u32) -> Move {
    let copies = u32::try_from(partition.replicas.len()).unwrap_or(u32::MAX);
    Move {
        topic: partition.topic.clone(),
        partition: partition.id,
        from,
        to,
        copies,
    }
}

/// Moves the replicas of a broker that is being removed to the least loaded other brokers.
pub(crate) fn plan_drain(
    observed: &Observation,
    partitions: &[Partition],
    members: &Members<'_>,
    ordinal: u32,
) -> Plan {
    let mut loads = loads(observed, partitions);
    let (mut moves, mut last_replicas, mut without_place) = (Vec::new(), Vec::new(), Vec::new());
    for partition in partitions
        .iter()
        .filter(|partition| partition.replicas.contains(&ordinal))
    {
        let other_in_sync = partition.in_sync.iter().any(|replica| *replica != ordinal);
        if !other_in_sync && !observed.is_available(ordinal) {
            last_replicas.push(partition);
        } else if let Some(to) = least_loaded(&loads, partition, members) {
            loads.entry(to).and_modify(|load| *load += 1);
            moves.push(new_move(partition, ordinal, to));
        } else {
            without_place.push(partition);
        }
        if moves.len() == BATCH {
            break;
        }
    }
    if !moves.is_empty() {
        let message = format!(
            "{} replicas will move away from broker {ordinal}",
            moves.len()
        );
        return Plan::act(Step::RecordMoves { moves }, Reason::ReplicasMoving, message);
    }
    if let Some(names) = named(&last_replicas) {
        let message =
            format!("broker {ordinal} is down and has the only in-sync replica of {names}");
        return Plan::needs_user_action(Reason::LastReplica, message);
    }
    let names = named(&without_place).unwrap_or_default();
    let message = format!(
        "{names} of broker {ordinal} have a replica on each of the {} remaining brokers: raise replicas, or give the topics fewer replicas",
        observed.spec.replicas
    );
    Plan::needs_user_action(Reason::ScaleRefused, message)
}

/// The least loaded broker that can take a replica of this partition.
fn least_loaded(
    loads: &BTreeMap<u32, i64>,
    partition: &Partition,
    members: &Members<'_>,
) -> Option<u32> {
    let takes =
        |broker: &u32| members.voters.contains(broker) && !partition.replicas.contains(broker);
    let able = loads.iter().filter(|(broker, _)| takes(broker));
    able.min_by_key(|(broker, load)| (**load, **broker))
        .map(|(broker, _)| *broker)
}
