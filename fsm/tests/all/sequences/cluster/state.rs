//! The true state of a cluster, of which the operator observes a part.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::{Object, Observation, Partition, Partitions};
use rivven_fsm::facts::{Claim, Container, Pod, Presence};

use super::csi::Expansion;
use super::disk::Disk;
use super::losses::Losses;
use super::network::Access;
use super::restarts::RestartRequest;
use super::spec::{History, Obstacles, Spec, Template};

pub const BROKERS: u32 = 5;
pub const GIB: u64 = 1 << 30;

#[derive(Clone, Default, PartialEq)]
pub struct Members {
    pub voters: BTreeSet<u32>,
    pub learners: BTreeSet<u32>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    Silent,
    RefusesToken,
    BrieflyUnhealthy,
    /// It neither replicates nor learns of new members.
    Slow,
    Down,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Volume {
    #[default]
    Empty,
    BeingRestored,
    Restored,
    WithCanary,
    OfAnotherCluster,
}

/// What Kubernetes does not know about a broker.
#[derive(Clone, Default)]
pub struct Process {
    /// The members that are stored on its volume.
    pub members: Option<Members>,
    pub volume: Volume,
    pub fault: Option<Fault>,
    /// What its pod was created from.
    pub template: Option<Template>,
    pub memory: u32,
    pub refuses_writes: bool,
    pub node: Node,
    pub expansion: Expansion,
}

/// The only node that reaches a broker's volume.
#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Node {
    pub is_off: bool,
    pub is_dead: bool,
    pub dead_since: Option<DateTime<Utc>>,
    pub is_volume_retained: bool,
    pub has_run_broker: bool,
}

#[derive(Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Cluster {
    pub spec: Spec,
    pub access: Access,
    pub restart_request: RestartRequest,
    /// The number of the request that the desired template has, as of the last observation.
    pub restarts: u32,
    /// `None`: the spec disables the disruption budget.
    pub max_unavailable: Option<u32>,
    /// The deletion has `--cascade=orphan`.
    pub is_orphaning: bool,
    /// The number of the operator's image.
    pub operator: u8,
    pub obstacles: Obstacles,
    /// The annotations and the template of the StatefulSet.
    pub history: History,
    pub template: Option<Template>,
    /// What applying the StatefulSet would write, as of the last observation.
    pub desired: History,
    pub desired_template: Option<Template>,
    /// The template that was live at the last halt.
    pub failed_template: Option<Template>,
    /// The spec that an earlier operator has refused.
    pub refused_before_upgrade: Option<Spec>,
    pub skips_pod_check: bool,
    /// The Kubernetes objects and the other facts, with a place for every broker.
    pub objects: Observation,
    /// One object stands for all besides the StatefulSet.
    pub other_object: Object,
    pub service: Presence,
    pub processes: [Process; BROKERS as usize],
    pub members: Members,
    pub leader: Option<u32>,
    pub partitions: Vec<Partition>,
    /// What the operator sees instead of the partitions.
    pub hidden_partitions: Option<Partitions>,
    pub is_storage_broken: bool,
    pub disk: Disk,
    /// A fault has destroyed a volume.
    pub is_damaged: bool,
    pub losses: Losses,
    pub pods_created: u32,
    /// The bytes that each broker has written.
    pub written: u64,
}

impl Cluster {
    pub fn pod(&self, n: u32) -> Option<&Pod> {
        self.objects.brokers[n as usize].pod.as_ref()
    }

    pub fn edit_pod(&mut self, n: u32, edit: impl FnOnce(&mut Pod)) {
        if let Some(pod) = &mut self.objects.brokers[n as usize].pod {
            edit(pod);
        }
    }

    pub fn edit_claim(&mut self, n: u32, edit: impl FnOnce(&mut Claim)) {
        if let Some(claim) = &mut self.objects.brokers[n as usize].claim {
            edit(claim);
        }
    }

    pub fn process(&self, n: u32) -> &Process {
        &self.processes[n as usize]
    }

    pub fn is_clustered(&self) -> bool {
        self.objects.spec.capabilities.clustering
    }

    pub fn runs(&self, n: u32) -> bool {
        !self.process(n).node.is_off
            && self
                .pod(n)
                .is_some_and(|pod| !pod.terminating && pod.container == Container::Running)
    }

    pub fn is_member(&self, n: u32) -> bool {
        self.members.voters.contains(&n) || self.members.learners.contains(&n)
    }

    pub fn has_majority(&self) -> bool {
        2 * self
            .members
            .voters
            .iter()
            .filter(|n| self.runs(**n))
            .count()
            > self.members.voters.len()
    }

    pub fn working_leader(&self) -> Option<u32> {
        self.leader
            .filter(|n| self.runs(*n) && self.process(*n).members.is_some() && self.has_majority())
    }

    /// Whether the broker works, apart from a running election.
    pub fn works(&self, n: u32) -> bool {
        self.runs(n)
            && (!self.is_clustered()
                || (self.is_member(n) && self.process(n).members.is_some() && self.has_majority()))
    }

    pub fn serves(&self, n: u32) -> bool {
        self.works(n) && self.pod(n).is_some_and(Pod::is_up)
    }
}
