//! Builders of clusters for the tests of guards and planners.

use rivven_fsm::cluster::{Observation, Partitions};
use rivven_fsm::facts::{Admission, Answer, Membership};
use rivven_fsm::status::Reason;
use rivven_fsm::window::Window;

use super::edit::pod_mut;
use super::{State, cluster, knows, now, one_partition, partition};

/// Partitions with these replicas, all in sync.
pub fn on(replicas: &[&[u32]]) -> Partitions {
    let one = |(id, replicas): (u32, &&[u32])| partition(id, replicas, replicas, 1);
    Partitions::Known((0..).zip(replicas).map(one).collect())
}

pub fn rolling(states: &[State], change: impl FnOnce(&mut Observation)) -> Observation {
    let mut observed = cluster(states);
    change(&mut observed);
    observed
}

/// Three brokers, of which the first is outdated.
pub fn upgrading(change: impl FnOnce(&mut Observation)) -> Observation {
    rolling(&[State::OutdatedWell, State::Well, State::Well], change)
}

/// Broker 0 is outdated, and the given replicas are in sync.
pub fn partitions(in_sync: &[u32]) -> Observation {
    upgrading(|o| o.membership.partitions = one_partition(&[0, 1, 2], in_sync, 2))
}

pub fn kept(reason: Reason) -> Admission {
    Admission::Kept(vec![rivven_fsm::status::Cause::new(
        reason,
        "broker 2 did not come back",
    )])
}

/// Broker 1 has been ready for `seconds`, and `minReadySeconds` is 10.
pub fn settled(seconds: i64) -> Observation {
    upgrading(|o| {
        o.spec.min_ready = std::time::Duration::from_secs(10);
        let since = now() - chrono::Duration::seconds(seconds);
        pod_mut(o, 1).ready_changed = Some(since);
    })
}

/// A window that opens in `hours`.
pub fn nightly(at: chrono::DateTime<chrono::Utc>, hours: i64) -> Window {
    let opens = at + chrono::Duration::hours(hours);
    Window {
        schedule: opens.format("%M %H * * *").to_string(),
        time_zone: "UTC".to_owned(),
        minutes: 30,
        frees_disk: false,
    }
}

pub fn never() -> Window {
    Window {
        schedule: "0 2 31 2 *".to_owned(),
        ..nightly(now(), 0)
    }
}

/// Three brokers that respond and were never bootstrapped.
pub fn unformed(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut observed = cluster(&[State::Well; 3]);
    observed.membership.formed = false;
    for ordinal in 0..3 {
        knows(&mut observed, ordinal, Membership::Unknown);
    }
    change(&mut observed);
    observed
}

/// Five brokers, of which three are desired. Brokers 3 and 4 are empty, and broker 4 was recorded as
/// empty three seconds ago.
pub fn shrinking(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut observed = cluster(&[State::Well; 5]);
    observed.spec.replicas = 3;
    observed.membership.partitions = on(&[&[0, 1, 2]]);
    for broker in &mut observed.brokers {
        if let Answer::Reported { leader, .. } = &mut broker.answer {
            *leader = broker.ordinal == 0;
        }
    }
    if let Some(claim) = &mut observed.brokers[4].claim {
        claim.empty_since = Some(now() - chrono::Duration::seconds(3));
    }
    change(&mut observed);
    observed
}
