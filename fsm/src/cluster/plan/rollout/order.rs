//! Which broker restarts next.

use std::cmp::Reverse;

use chrono::TimeDelta;

use crate::cluster::facts::{Answer, Broker, Observation, Partitions, Pod};
use crate::window;

/// The minimum uptime before a broker restarts to free its disk. This allows one restart in each nightly
/// window, however long the window is.
const DISK_FREED_AFTER: TimeDelta = TimeDelta::hours(20);

/// The broker that restarts next. It is looked up once, and all guards check the same one.
pub struct NextRestart<'a> {
    pub observed: &'a Observation,
    pub broker: &'a Broker,
    pub pod: &'a Pod,
}

impl<'a> NextRestart<'a> {
    pub fn of(observed: &'a Observation) -> Option<Self> {
        Self::among(observed, |_| true)
    }

    /// Like [`Self::of`], but considers only some brokers, by their ordinals.
    pub(crate) fn among(observed: &'a Observation, counts: impl Fn(u32) -> bool) -> Option<Self> {
        let (broker, pod) = to_restart(observed)
            .filter(|(broker, _)| counts(broker.ordinal))
            .min_by_key(|(broker, pod)| turn(observed, broker, pod))?;
        Some(Self {
            observed,
            broker,
            pod,
        })
    }

    /// The ordinals of the other desired brokers.
    pub fn others(&self) -> impl Iterator<Item = u32> {
        let next = self.broker.ordinal;
        (0..self.observed.replicas).filter(move |ordinal| *ordinal != next)
    }
}

/// Returns the brokers that need a restart: the revision is outdated, a user requested it, or the open
/// maintenance window frees their disk space.
fn to_restart(observed: &Observation) -> impl Iterator<Item = (&Broker, &Pod)> {
    let desired = observed
        .stateful_set
        .as_ref()
        .and_then(|set| set.update_revision.as_ref());
    let is_outdated = move |pod: &Pod| desired.is_some_and(|desired| pod.revision != *desired);
    let pods = observed
        .desired_brokers()
        .filter_map(|broker| Some((broker, broker.pod.as_ref()?)));
    pods.filter(move |(_, pod)| is_outdated(pod) || pod.restart_asked || frees_disk(observed, pod))
}

/// Whether the pod is due to restart to free disk space. A standalone broker writes each record to both
/// its write-ahead log and a segment, and empties the log only when it starts.
pub fn frees_disk(observed: &Observation, pod: &Pod) -> bool {
    let is_standalone = observed.partitions == Partitions::Unreplicated;
    let is_due = observed.seen_at - pod.created >= DISK_FREED_AFTER;
    is_standalone && is_due && window::frees_disk(&observed.windows, observed.seen_at)
}

/// The sort key of the restart order. Requested restarts come first during a halt, when no others run.
fn turn(observed: &Observation, broker: &Broker, pod: &Pod) -> (bool, u8, Reverse<u32>) {
    let is_halted = observed.halt().is_some();
    (
        is_halted && !pod.restart_asked,
        rank(broker),
        Reverse(broker.ordinal),
    )
}

/// Unavailable brokers come first: a restart costs nothing, and may repair them.
///
/// Brokers that have not responded come next, so that the rollout waits for them before it restarts an
/// available one. The leader comes last, so that there is only one election.
fn rank(broker: &Broker) -> u8 {
    match &broker.answer {
        _ if !broker.pod.as_ref().is_some_and(Pod::is_up) => 0,
        Answer::Reported { healthy: false, .. } => 1,
        Answer::NotAsked | Answer::Missing { .. } | Answer::TokenRefused { .. } => 2,
        Answer::Reported { leader: false, .. } => 3,
        Answer::Reported { leader: true, .. } => 4,
    }
}
