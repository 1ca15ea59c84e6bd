//! Whether the brokers have formed a cluster, and where its partitions are.

use std::fmt;
use std::sync::Arc;

use crate::status::{Cause, Reason};

/// What the brokers have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipState {
    /// Whether the resource records that its brokers formed a cluster. A record from an earlier resource
    /// with the same name does not count.
    pub formed: bool,
    pub partitions: Partitions,
    /// The replica moves that are recorded on the cluster resource.
    pub moves: Vec<Move>,
}

/// The ordinal of a replica on a node outside the StatefulSet. Such a replica affects no restart.
pub const ELSEWHERE: u32 = u32::MAX;

/// The partitions in the brokers' metadata. The list is shared, because there may be thousands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Partitions {
    /// The brokers do not replicate: each record is on one broker.
    Unreplicated,
    /// No broker could be queried.
    Unknown {
        why: String,
    },
    /// The brokers reject the operator's login, so the partitions are unknown.
    AccessDenied {
        why: String,
    },
    Known(Arc<[Partition]>),
}

/// One partition. Brokers are named by ordinal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    pub topic: Arc<str>,
    pub id: u32,
    /// `None`: the partition is offline.
    pub leader: Option<u32>,
    pub replicas: Vec<u32>,
    /// The replicas that hold every acknowledged record.
    pub in_sync: Vec<u32>,
    /// `min.insync.replicas`: with fewer in sync, the brokers refuse writes.
    pub min_in_sync: u32,
}

/// The move of a replica from one broker to another. It is recorded before it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub topic: Arc<str>,
    pub partition: u32,
    pub from: u32,
    pub to: u32,
    /// The partition's normal replica count. One extra replica means that this move is under way.
    pub copies: u32,
}

impl Move {
    pub(crate) fn is_of(&self, partition: &Partition) -> bool {
        self.topic == partition.topic && self.partition == partition.id
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.id)
    }
}

impl Partition {
    /// Whether the partition has more replicas than writes need, so that one may be unavailable.
    pub(crate) fn can_spare_one(&self) -> bool {
        self.replicas.len() > self.min_in_sync as usize
    }

    /// Whether a replica is out of sync, ignoring the one on broker `except`.
    pub fn is_behind(&self, except: Option<u32>) -> bool {
        // Nearly always all replicas are in sync, and there are thousands of partitions.
        self.in_sync.len() < self.replicas.len()
            && self
                .replicas
                .iter()
                .any(|replica| Some(*replica) != except && !self.in_sync.contains(replica))
    }

    /// The leader after a reassignment to `replicas`. Rivven does not check that it has the records.
    pub(crate) fn leader_among(&self, replicas: &[u32]) -> Option<u32> {
        let leader = self.leader?;
        replicas
            .contains(&leader)
            .then_some(leader)
            .or(replicas.first().copied())
    }

    /// Whether a replica may be dropped: all others are in sync, and are enough for writes.
    ///
    /// All others must be in sync, because any of them may be elected if the dropped replica is the
    /// leader.
    pub(crate) fn can_drop(&self, replica: u32) -> bool {
        let others = self.replicas.iter().filter(|other| **other != replica);
        let in_sync = others
            .clone()
            .filter(|other| self.in_sync.contains(other))
            .count();
        in_sync == others.count() && in_sync > 0 && in_sync >= self.min_in_sync as usize
    }
}

impl Partitions {
    /// The partitions for which `holds` is true. Empty if the partitions are unknown.
    pub fn matching(&self, holds: impl Fn(&Partition) -> bool) -> Vec<&Partition> {
        match self {
            Self::Known(all) => all.iter().filter(|partition| holds(partition)).collect(),
            Self::Unreplicated | Self::Unknown { .. } | Self::AccessDenied { .. } => Vec::new(),
        }
    }

    /// The worst problem of the partitions, which keeps the cluster from being Ready.
    pub fn problem(&self) -> Option<Cause> {
        if let Some(unknown) = self.unknown() {
            return Some(unknown);
        }
        // A single pass, because there may be thousands of partitions.
        let affected =
            self.matching(|partition| partition.leader.is_none() || partition.is_behind(None));
        let (offline, behind): (Vec<_>, Vec<_>) =
            affected.into_iter().partition(|p| p.leader.is_none());
        offline_cause(&offline).or_else(|| out_of_sync_cause(&behind))
    }

    /// Why the in-sync replicas are unknown.
    pub fn unknown(&self) -> Option<Cause> {
        match self {
            Self::Unknown { why } => {
                let message = format!("the state of the partitions is not known: {why}");
                Some(Cause::new(Reason::PartitionsUnknown, message))
            }
            Self::AccessDenied { why } => {
                let message = format!("the brokers reject the operator's login: {why}");
                Some(Cause::new(Reason::LoginRefused, message))
            }
            Self::Unreplicated | Self::Known(_) => None,
        }
    }

    /// Returns whether this broker has a replica that is out of sync.
    pub fn is_lagging(&self, ordinal: u32) -> bool {
        let lags =
            |it: &Partition| it.replicas.contains(&ordinal) && !it.in_sync.contains(&ordinal);
        matches!(self, Self::Known(all) if all.iter().any(lags))
    }

    /// Reports the replicas that are out of sync, ignoring those on broker `except`.
    pub fn out_of_sync(&self, except: Option<u32>) -> Option<Cause> {
        out_of_sync_cause(&self.matching(|partition| partition.is_behind(except)))
    }

    /// Names the partitions that have no replica to spare, and so are unavailable while this broker
    /// restarts. Empty if there are none.
    pub(crate) fn out_of_service_without(&self, ordinal: u32) -> String {
        let lost = self.matching(|partition| {
            !partition.can_spare_one() && partition.replicas.contains(&ordinal)
        });
        named(&lost).unwrap_or_default()
    }
}

fn offline_cause(offline: &[&Partition]) -> Option<Cause> {
    let message = format!("no broker leads {}", named(offline)?);
    Some(Cause::new(Reason::PartitionOffline, message))
}

fn out_of_sync_cause(behind: &[&Partition]) -> Option<Cause> {
    let message = format!("replicas are catching up in {}", named(behind)?);
    Some(Cause::new(Reason::ReplicaOutOfSync, message))
}

/// Lists the names of the first few partitions. `None` if the list is empty.
pub(crate) fn named(partitions: &[&Partition]) -> Option<String> {
    const NAMED: usize = 3;
    if partitions.is_empty() {
        return None;
    }
    let names: Vec<String> = partitions
        .iter()
        .take(NAMED)
        .map(ToString::to_string)
        .collect();
    let names = names.join(", ");
    Some(match partitions.len().saturating_sub(NAMED) {
        0 => names,
        more => format!("{names} and {more} more"),
    })
}
