//! A broker: its pod, what it reported about itself, its volume claim and its external address.

use std::collections::BTreeSet;

use crate::facts::pod::{MissingPod, Pod};
use crate::facts::volume::Claim;

/// A broker's response to the operator's query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The broker was not queried, because its pod is not ready.
    NotAsked,
    /// The broker did not respond.
    Missing { why: String },
    /// The broker runs with a different token than the operator's.
    TokenRefused {
        /// How the user can fix the token mismatch.
        remedy: String,
    },
    Reported {
        /// `/health` answered 200, and the controller's leader can read its metadata linearizably.
        healthy: bool,
        /// The broker has been unhealthy for longer than an election takes. During an election every
        /// broker reports that it is unhealthy, and one of them may hold the only in-sync replica.
        down: bool,
        /// From the metric `rivven_info`.
        version: String,
        node_id: String,
        /// The broker leads the controller. A standalone broker leads its own controller.
        leader: bool,
        membership: Membership,
    },
}

/// The cluster membership that a broker reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The broker runs standalone.
    Alone,
    /// The broker knows no members: it was never bootstrapped, or its volume is new.
    Unknown,
    Of {
        /// The voters among this cluster's brokers, by ordinal.
        voters: BTreeSet<u32>,
        /// The non-voting members, by ordinal. They catch up before they become voters.
        learners: BTreeSet<u32>,
        /// Node ids of members that are not brokers of this cluster.
        foreign: Vec<String>,
    },
}

impl Membership {
    pub fn has(&self, ordinal: u32) -> bool {
        match self {
            Self::Of {
                voters, learners, ..
            } => voters.contains(&ordinal) || learners.contains(&ordinal),
            Self::Alone | Self::Unknown => false,
        }
    }
}

/// The Service of a broker for external clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct External {
    /// The external addresses, each as `host:port`.
    pub addresses: Vec<String>,
    /// The Service has type `LoadBalancer`, so another controller has to provide the address.
    pub balanced: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The ordinal in the StatefulSet.
    pub ordinal: u32,
    /// The broker's pod, if it exists and belongs to our StatefulSet.
    pub pod: Option<Pod>,
    /// Why the broker has no pod.
    pub missing: MissingPod,
    pub answer: Answer,
    pub claim: Option<Claim>,
    pub external: Option<External>,
}

impl Broker {
    /// A broker that has no objects yet.
    pub const fn unseen(ordinal: u32) -> Self {
        Self {
            ordinal,
            pod: None,
            missing: MissingPod::Expected,
            answer: Answer::NotAsked,
            claim: None,
            external: None,
        }
    }

    /// Whether the broker is known not to serve: its pod is not up, or it has been unhealthy for some
    /// time.
    pub fn is_unavailable(&self) -> bool {
        !self.pod.as_ref().is_some_and(Pod::is_up)
            || matches!(self.answer, Answer::Reported { down: true, .. })
    }

    /// Whether the broker is known to serve. This is not the opposite of [`Self::is_unavailable`]: both
    /// are false for a broker that is up but does not respond.
    pub fn is_available(&self) -> bool {
        !self.is_unavailable() && self.reports_healthy()
    }

    /// Like [`Self::is_available`], and the pod has this revision of the template.
    pub(crate) fn is_available_on(&self, revision: &str) -> bool {
        self.is_available()
            && self
                .pod
                .as_ref()
                .is_some_and(|pod| pod.revision == revision)
    }

    /// Whether the broker has a pod that is not terminating.
    pub(crate) fn has_live_pod(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| !pod.terminating)
    }

    /// Whether the broker is healthy and not terminating. Pod readiness may lag by up to a second.
    pub fn serves(&self) -> bool {
        self.has_live_pod() && self.reports_healthy()
    }

    pub const fn has_answered(&self) -> bool {
        matches!(self.answer, Answer::Reported { .. })
    }

    pub const fn leads_controller(&self) -> bool {
        matches!(self.answer, Answer::Reported { leader: true, .. })
    }

    pub const fn reports_healthy(&self) -> bool {
        matches!(self.answer, Answer::Reported { healthy: true, .. })
    }

    /// The version that this broker reports.
    pub fn version(&self) -> Option<&str> {
        match &self.answer {
            Answer::Reported { version, .. } => Some(version),
            _ => None,
        }
    }

    /// The members that this broker reports.
    pub const fn membership(&self) -> Option<&Membership> {
        match &self.answer {
            Answer::Reported { membership, .. } => Some(membership),
            Answer::NotAsked | Answer::Missing { .. } | Answer::TokenRefused { .. } => None,
        }
    }

    /// Whether the broker is stopping, or is starting without a fault and has not responded yet.
    pub fn is_restarting(&self) -> bool {
        let Some(pod) = &self.pod else { return true };
        pod.terminating || (pod.is_starting() && !self.has_answered())
    }
}
