//! Safety invariants for changes of Raft members, replicas and volumes.

use chrono::{DateTime, Duration, Utc};
use rivven_fsm::cluster::{Move, Observation, Partition, Partitions, ReclaimPolicy, Step};
use rivven_fsm::facts::{Answer, Broker, Claim, Membership, Pod};

use super::hold;

pub type Ordinals = std::collections::BTreeSet<u32>;

/// The voters and learners that the only leader reports.
pub fn leaders_membership(o: &Observation) -> Result<(&Ordinals, &Ordinals), String> {
    let mut reported = o.brokers.iter().filter_map(|b| match &b.answer {
        Answer::Reported {
            healthy: true,
            leader: true,
            membership: Membership::Of {
                voters, learners, ..
            },
            ..
        } => {
            // A leader that removes itself keeps leading for a moment, and then steps down.
            voters.contains(&b.ordinal).then_some((voters, learners))
        }
        _ => None,
    });
    match (reported.next(), reported.next()) {
        (Some(reported), None) => Ok(reported),
        _ => Err("a change while nobody, or more than one, leads".to_owned()),
    }
}

pub fn knows_of(broker: &Broker) -> Option<&Membership> {
    match &broker.answer {
        Answer::Reported { membership, .. } => Some(membership),
        _ => None,
    }
}

/// The claim with this name, and its broker.
pub fn named_claim<'a>(o: &'a Observation, name: &str) -> Result<(&'a Broker, &'a Claim), String> {
    let mut all = o
        .brokers
        .iter()
        .filter_map(|b| Some((b, b.claim.as_ref()?)));
    all.find(|(_, claim)| claim.name == name)
        .ok_or_else(|| format!("{name} is not there"))
}

/// The partitions, of which a broker without replication has none. No step may rely on unknown ones.
pub fn partitions(o: &Observation) -> Result<&[Partition], String> {
    match &o.membership.partitions {
        Partitions::Known(all) => Ok(all),
        Partitions::Unreplicated => Ok(&[]),
        _ => Err("the partitions are unknown".to_owned()),
    }
}

pub fn named_partition<'a>(
    o: &'a Observation,
    topic: &str,
    id: u32,
) -> Result<&'a Partition, String> {
    let mut all = partitions(o)?.iter();
    all.find(|p| &*p.topic == topic && p.id == id)
        .ok_or_else(|| format!("{topic}/{id} is not there"))
}

pub fn leads(broker: &Broker) -> bool {
    matches!(broker.answer, Answer::Reported { leader: true, .. })
}

pub fn is_healthy(broker: &Broker) -> bool {
    matches!(broker.answer, Answer::Reported { healthy: true, .. })
}

pub fn holds_none(o: &Observation, ordinal: u32) -> bool {
    match &o.membership.partitions {
        Partitions::Known(all) => all.iter().all(|p| !p.replicas.contains(&ordinal)),
        _ => false,
    }
}

pub fn lowers(o: &Observation, step: &Step) -> bool {
    let now = o
        .objects
        .stateful_set
        .as_ref()
        .map_or(0, |set| set.replicas);
    matches!(step, Step::Scale { replicas, .. } if *replicas < now)
}

/// A membership change requires that all other voters are healthy and remaining replicas are in sync.
pub fn change_holds(o: &Observation, but: u32) -> Result<(), String> {
    let (voters, _) = leaders_membership(o)?;
    for voter in voters.iter().filter(|voter| **voter != but) {
        let is_well = o
            .broker(*voter)
            .is_some_and(|b| b.pod.as_ref().is_some_and(Pod::is_up) && is_healthy(b));
        let leaves = *voter >= o.spec.replicas && voters.iter().all(|other| other <= voter);
        hold!(
            is_well || leaves,
            "the members change while broker {voter} is not well"
        );
    }
    for p in partitions(o)? {
        let mut staying = p.replicas.iter().filter(|r| **r < o.spec.replicas);
        hold!(
            staying.all(|r| p.in_sync.contains(r)),
            "the members change while a replica is behind"
        );
    }
    hold!(
        o.membership.moves.is_empty(),
        "the members change while replicas are on the move"
    );
    Ok(())
}

/// Exactly one voter is added or removed. A removed voter holds no replica, as was recorded earlier.
pub fn voters_hold(o: &Observation, wanted: &[u32], at: DateTime<Utc>) -> Result<(), String> {
    let (voters, learners) = leaders_membership(o)?;
    let wanted: Ordinals = wanted.iter().copied().collect();
    let (come, go): (Vec<_>, Vec<_>) = (
        wanted.difference(voters).collect(),
        voters.difference(&wanted).collect(),
    );
    hold!(
        come.len() + go.len() == 1,
        "{} come and {} go at once",
        come.len(),
        go.len()
    );
    for ordinal in come {
        hold!(
            learners.contains(ordinal),
            "broker {ordinal} is given a vote and has learnt nothing"
        );
        change_holds(o, *ordinal)?;
    }
    for ordinal in go {
        change_holds(o, *ordinal)?;
        hold!(
            *ordinal >= o.spec.replicas,
            "broker {ordinal} is wanted and taken out"
        );
        hold!(
            holds_none(o, *ordinal),
            "broker {ordinal} is taken out and not known to be empty"
        );
        hold!(
            voters.iter().all(|other| other <= ordinal),
            "broker {ordinal} leaves before one above it"
        );
        let leads = o.broker(*ordinal).is_some_and(leads);
        hold!(!leads, "broker {ordinal} is taken out while it leads");
        if let Some(claim) = o.claim(*ordinal).filter(|c| !c.deleting) {
            let seen = claim
                .empty_since
                .is_some_and(|since| at - since >= Duration::seconds(3));
            hold!(
                seen,
                "broker {ordinal} is taken out and was not seen empty before"
            );
        }
        hold!(
            wanted.iter().any(|voter| *voter < o.spec.replicas),
            "nobody is left"
        );
    }
    Ok(())
}

/// Never scales in while the highest broker is a member or holds a replica, or while that is unknown.
pub fn scale_holds(o: &Observation, uid: &str, replicas: u32) -> Result<(), String> {
    let Some(set) = &o.objects.stateful_set else {
        return Err("scaled what is not there".to_owned());
    };
    hold!(
        set.uid == uid && set.replicas != replicas,
        "scaled another set, or to what it is"
    );
    for gone in replicas..set.replicas {
        if !o.spec.capabilities.clustering {
            hold!(gone >= o.spec.replicas, "the only broker is taken away");
            continue;
        }
        if !o.membership.formed {
            let alone = matches!(
                o.broker(0).and_then(knows_of),
                Some(Membership::Unknown | Membership::Alone)
            );
            hold!(
                gone >= o.spec.replicas && alone,
                "scaled in before it is known who is told"
            );
            continue;
        }
        let (voters, learners) = leaders_membership(o)?;
        hold!(
            !voters.contains(&gone) && !learners.contains(&gone),
            "broker {gone} is a member and taken away"
        );
        hold!(
            holds_none(o, gone),
            "broker {gone} is taken away and not known to be empty"
        );
        hold!(
            gone + 1 == set.replicas,
            "more than one broker is taken away at once"
        );
    }
    for comes in set.replicas..replicas {
        let claim = o.claim(comes);
        let is_listed = |m: &Membership| match m {
            Membership::Of {
                voters, learners, ..
            } => voters.contains(&comes) || learners.contains(&comes),
            _ => false,
        };
        // Without a leader, any broker's report counts.
        let is_member = match leaders_membership(o) {
            Ok((voters, learners)) => voters.contains(&comes) || learners.contains(&comes),
            Err(_) => o.brokers.iter().filter_map(knows_of).any(is_listed),
        };
        let stale = claim.is_some_and(|c| !c.ours || (!is_member && c.empty_since.is_some()));
        hold!(
            !stale,
            "broker {comes} is made with a volume that is not proven"
        );
    }
    Ok(())
}

/// A volume is deleted only if its broker was removed, has stopped, and was empty.
pub fn discard_holds(o: &Observation, claim: &str) -> Result<(), String> {
    hold!(
        o.spec.scale_in == ReclaimPolicy::Delete,
        "{claim} deleted although it is to stay"
    );
    let (broker, claim) = named_claim(o, claim)?;
    let (voters, learners) = leaders_membership(o)?;
    let ordinal = broker.ordinal;
    hold!(
        claim.ours && claim.empty_since.is_some(),
        "{} is not proven to be ours and empty",
        claim.name
    );
    hold!(
        broker.pod.is_none(),
        "the volume of a broker that runs is deleted"
    );
    hold!(
        o.objects
            .stateful_set
            .as_ref()
            .is_some_and(|s| ordinal >= s.replicas),
        "the volume of a broker that is to run"
    );
    hold!(
        !voters.contains(&ordinal) && !learners.contains(&ordinal),
        "the volume of a member is deleted"
    );
    hold!(
        holds_none(o, ordinal),
        "the volume of a broker that is not known to be empty is deleted"
    );
    Ok(())
}

pub fn moves_hold(o: &Observation, moves: &[Move]) -> Result<(), String> {
    if moves.is_empty() {
        hold!(!o.membership.moves.is_empty(), "no note is taken off");
        return Ok(());
    }
    hold!(
        o.membership.moves.is_empty(),
        "a note is written over another"
    );
    let (voters, _) = leaders_membership(o)?;
    hold!(moves.len() <= 16, "{} moves at once", moves.len());
    for m in moves {
        hold!(
            m.to < o.spec.replicas && voters.contains(&m.to),
            "a replica is to move to broker {}",
            m.to
        );
        let p = named_partition(o, &m.topic, m.partition)?;
        let fits = p.replicas.contains(&m.from) && !p.replicas.contains(&m.to);
        hold!(fits, "{m:?} is no move");
    }
    Ok(())
}

/// One replica is added, or one is dropped while the remaining ones are in sync and enough for writes.
pub fn reassign_holds(
    o: &Observation,
    topic: &str,
    id: u32,
    replicas: &[u32],
) -> Result<(), String> {
    let (voters, _) = leaders_membership(o)?;
    let p = named_partition(o, topic, id)?;
    hold!(
        o.membership
            .moves
            .iter()
            .any(|m| &*m.topic == topic && m.partition == id),
        "{p} is moved without a note"
    );
    let come: Vec<_> = replicas
        .iter()
        .filter(|r| !p.replicas.contains(r))
        .collect();
    let go: Vec<_> = p
        .replicas
        .iter()
        .filter(|r| !replicas.contains(r))
        .collect();
    hold!(
        come.len() + go.len() == 1,
        "{} come to {p} and {} go",
        come.len(),
        go.len()
    );
    hold!(
        come.iter()
            .all(|r| voters.contains(r) && **r < o.spec.replicas),
        "{p} is moved to {come:?}"
    );
    if !go.is_empty() {
        hold!(
            replicas.iter().all(|r| p.in_sync.contains(r)),
            "{p} loses a replica while others are behind"
        );
        hold!(
            replicas.len() >= p.min_in_sync as usize,
            "{p} falls below its minimum because of us"
        );
        hold!(!replicas.is_empty(), "{p} loses its last replica");
    }
    Ok(())
}
