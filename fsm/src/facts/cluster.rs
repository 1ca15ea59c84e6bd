//! A cluster as the resources that refer to it see it.

use crate::phase::Phase;
use crate::reconcile::Meta;
use crate::status::{Cause, Reason};

/// The cluster that a topic or a RivvenConnect refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cluster {
    Missing,
    /// The cluster's namespace cannot be read.
    Unknown {
        why: String,
    },
    /// The cluster is in another namespace and does not allow this object's namespace.
    NotAllowed,
    Terminating,
    /// The cluster is not Ready, so the operator sends no requests to its brokers.
    NotReady {
        uid: String,
        phase: Phase,
    },
    /// The cluster is Ready, or waits only until a broker may restart.
    Ready {
        uid: String,
        replicates: bool,
        brokers: u32,
    },
    /// The cluster's `spec.stopped` is set.
    Stopped {
        uid: String,
    },
}

impl Cluster {
    /// Like [`Self::standing`], but names a cluster that does not exist.
    pub(crate) fn describe(&self, meta: &Meta, objects: &str) -> Cause {
        match (self, &meta.missing_cluster) {
            (Self::Missing, Some(named)) => Cause::new(Reason::ClusterNotFound, named),
            _ => self.standing(objects),
        }
    }

    /// Whether it is Ready, with a broker that does not replicate.
    pub(crate) const fn is_standalone(&self) -> bool {
        matches!(self, Self::Ready { replicates, .. } if !*replicates)
    }

    /// Returns the number of its brokers, if it is Ready and they replicate.
    pub const fn replicating_brokers(&self) -> Option<u32> {
        match self {
            Self::Ready {
                replicates,
                brokers,
                ..
            } if *replicates => Some(*brokers),
            _ => None,
        }
    }

    /// Whether its brokers are unavailable only because of a planned change.
    pub(crate) const fn is_changing(&self) -> bool {
        matches!(
            self,
            Self::NotReady {
                phase: Phase::Upgrading | Phase::Scaling,
                ..
            }
        )
    }

    /// The phase of an object that waits for this cluster. Neither a stop nor a planned change is a fault.
    pub(crate) fn waiting_phase(&self, last_phase: Option<Phase>) -> Phase {
        match self {
            Self::Stopped { .. } => Phase::Pending,
            _ if self.is_changing() && last_phase.is_some_and(Phase::has_served) => {
                Phase::Upgrading
            }
            _ if self.delays_creation(last_phase) => Phase::Provisioning,
            _ => Phase::waiting(last_phase),
        }
    }

    /// Whether an object that is being created waits only for a planned change, and so does not go back to Pending.
    pub(crate) fn delays_creation(&self, last_phase: Option<Phase>) -> bool {
        last_phase == Some(Phase::Provisioning)
            && matches!(self, Self::NotReady { phase, .. } if phase.is_change())
    }

    /// Describes the cluster's state as a cause. Unless it is Ready, the `referring` objects wait for it.
    pub fn standing(&self, referring: &str) -> Cause {
        let (reason, message) = match self {
            Self::Missing => (
                Reason::ClusterNotFound,
                "the cluster that clusterRef names does not exist".to_owned(),
            ),
            Self::Unknown { why } => (
                Reason::Unreadable,
                format!("whether the cluster exists is not known: {why}"),
            ),
            Self::NotAllowed => (
                Reason::NamespaceNotAllowed,
                format!(
                    "the cluster does not allow {referring} from this namespace (spec.allowedNamespaces)"
                ),
            ),
            Self::Terminating => (
                Reason::ClusterTerminating,
                "the cluster is being deleted".to_owned(),
            ),
            Self::NotReady { phase, .. } => {
                (Reason::ClusterNotReady, format!("the cluster is {phase}"))
            }
            Self::Stopped { .. } => (Reason::ClusterStopped, "the cluster is stopped".to_owned()),
            Self::Ready { .. } => (Reason::AsWanted, "the cluster is Ready".to_owned()),
        };
        Cause::new(reason, message)
    }
}
