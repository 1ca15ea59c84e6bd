//! What the choice can ask for, and the answers.

use std::collections::{BTreeMap, BTreeSet};

use super::selection::{Refusals, Selection, Settings, Spec};
use super::tls::Transport;
use crate::connect::connector::Connector;
use crate::connect::edit::{failed_read, has_active_source};
use crate::connect::observation::{Hold, SpecObservation};
use crate::connect::validation::Unvalidated;
use crate::facts::Cluster;

/// `Checks` describes each.
pub(super) enum Query {
    Transport(Box<Selection>),
    Refusals(Box<Selection>),
    Validation(BTreeSet<Connector>),
    Observation(Box<Selection>),
    Backlog(Vec<(Connector, Settings)>),
}

#[derive(Default)]
pub(super) struct Answers {
    pub transports: BTreeMap<Spec, Transport>,
    /// One answer for each round of checks.
    pub refusals: BTreeMap<Spec, Vec<Option<Refusals>>>,
    pub validation: Option<Verdict>,
    pub states: BTreeMap<Spec, SpecState>,
    pub backlog: Option<Backlog>,
}

/// The connectors that the worker finds invalid, or what follows while its Job has no result.
pub type Verdict = Result<Refusals, Unvalidated>;

/// What sinks have yet to deliver from the cluster that a connect leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backlog {
    Delivered,
    /// The first sink with undelivered records.
    Undelivered {
        sink: Connector,
        topic: String,
    },
    Unknown {
        why: String,
    },
}

/// What the choice needs from the observation of one spec.
#[derive(Clone, Debug)]
pub struct SpecState {
    /// Its sources have replication slots.
    pub(super) has_slots: bool,
    pub(super) refusal: Option<Hold>,
    pub(super) unreadable: Option<Hold>,
    pub(super) tls_problem: Option<Hold>,
    pub(super) target_problem: Option<Hold>,
    pub(super) is_cluster_ready: bool,
    pub(super) has_active_source: bool,
}

impl SpecState {
    pub fn of(observed: &SpecObservation, has_slots: bool) -> Self {
        Self {
            has_slots,
            refusal: Hold::of_spec(observed),
            unreadable: failed_read(observed).map(Hold::Refused),
            tls_problem: Hold::of_tls(observed),
            target_problem: Hold::of_target(observed),
            is_cluster_ready: matches!(observed.cluster, Cluster::Ready { .. }),
            has_active_source: has_active_source(observed),
        }
    }
}
