//! What was observed of a RivvenConnect, as plain values.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};

use super::connector::Connector;
use super::placement::{Placement, is_job};
use super::topics::NewTopic;
use super::warnings::Warnings;
use crate::access::PolicySync;
use crate::certificate::Validity;
use crate::facts::{Cluster, Jobs, Pod, Prerequisite, Presence};
use crate::reconcile::Meta;
use crate::status::{Cause, Finding};

/// An enabled connector of the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedConnector {
    pub id: Connector,
    /// Why the connector is refused, if it is. It may still run with its last accepted settings.
    pub refusal: Option<Cause>,
    /// The connector has finished its work and does not run again.
    pub completed: bool,
}

/// The parts of the spec that decisions depend on. The rest affects only the rendered objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedSpec {
    pub replicas: u32,
    /// The enabled connectors.
    pub connectors: Vec<RequestedConnector>,
    /// Validation errors of the spec, each as `field: problem and remedy`.
    pub problems: Vec<String>,
    /// What this release of the operator does not support, each as `field: what`.
    pub unsupported: Vec<String>,
    /// A message for each setting that this installation of the operator does not allow.
    pub not_allowed: Vec<String>,
}

/// What the broker reported about topics. An unknown list never counts as empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topics {
    /// The broker was not queried, because the cluster is not Ready.
    NotAsked,
    /// The broker gave no usable answer.
    Unknown { why: String },
    Known {
        /// The topics to create.
        missing: Vec<NewTopic>,
        /// The topics that the broker refused to create some time ago, and that are due for a retry.
        again: Vec<NewTopic>,
    },
}

/// An object that the operator manages for a RivvenConnect. Objects are applied in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Object {
    /// ConfigMap `rivven-connect-{name}-config`, with a file for each worker and the assignments of
    /// connectors. It comes first, because assignments are stored before any worker changes.
    ConfigMap,
    /// The environment variables of a worker. The Secret has the name of the worker's Deployment.
    Secret(u32),
    /// Service `rivven-connect-{name}`
    Service,
    /// `ServiceMonitor` `rivven-connect-{name}`
    ServiceMonitor,
    /// Deployment `rivven-connect-{name}`, or `rivven-connect-{name}-w{i}`, or a Job of such a
    /// name: see [`is_job()`].
    Worker(u32),
    /// cert-manager's Certificate `rivven-connect-{name}`, if the spec names an issuer.
    Certificate,
    /// `NetworkPolicy` `rivven-connect-{name}`, if the spec has or had `networkPolicy`.
    NetworkPolicy,
    /// Job `rivven-connect-{name}-check`, which tests changed pod settings before any worker is stopped
    /// to apply them.
    CheckJob,
}

impl Object {
    /// The Kubernetes kind.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Secret(_) => "Secret",
            Self::ConfigMap => "ConfigMap",
            Self::Service => "Service",
            Self::Certificate => "Certificate",
            Self::ServiceMonitor => "ServiceMonitor",
            Self::NetworkPolicy => "NetworkPolicy",
            Self::CheckJob => "Job",
            Self::Worker(index) if is_job(index) => "Job",
            Self::Worker(_) => "Deployment",
        }
    }
}

/// What a worker reported about one of its connectors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// How often the connector has failed since the worker started. The worker restarts it each
    /// time.
    pub errors: u64,
    pub last_error: Option<String>,
    /// The connector failed recently and may still be failing. The worker itself always reports
    /// "starting".
    pub failing: bool,
}

/// A worker's response to the operator's poll. An unknown state never counts as healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The worker was not polled, because its pod is not ready or has no health endpoint.
    NotAsked,
    /// The worker did not answer.
    Missing {
        why: String,
    },
    Reported(BTreeMap<Connector, Report>),
}

/// The Deployment or Job of a worker, if it exists and is ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    /// The uid, which is the precondition of a delete request.
    pub uid: String,
    /// The connectors that its template runs.
    pub runs: BTreeSet<Connector>,
    /// `status.observedGeneration` has caught up: its controller has acted on the newest template.
    pub observed: bool,
    pub deleting: bool,
    /// Why the API server refuses its pods, if it does.
    pub refused: Option<String>,
}

/// A pod of a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerPod {
    pub name: String,
    /// The connectors that the pod runs.
    pub runs: BTreeSet<Connector>,
    /// The pod has the desired template.
    pub current: bool,
    pub pod: Pod,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    pub index: u32,
    pub deployment: Option<Deployment>,
    /// One pod, and during a replacement also the old one until it is gone.
    pub pods: Vec<WorkerPod>,
    /// What the pod with the desired template reported.
    pub answer: Answer,
}

impl Worker {
    /// The pod with the desired template, unless it is terminating.
    pub fn current(&self) -> Option<&WorkerPod> {
        self.pods
            .iter()
            .find(|pod| pod.current && !pod.pod.terminating)
    }

    /// Whether the worker's only pod has the desired template and is ready.
    pub fn is_up(&self) -> bool {
        self.pods.len() == 1 && self.current().is_some_and(|pod| pod.pod.is_up())
    }

    /// Whether a Deployment, Job or pod is left that may run a connector.
    pub const fn exists(&self) -> bool {
        self.deployment.is_some() || !self.pods.is_empty()
    }
}

/// What is known about the last error of a connector, besides its text.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastError {
    /// When the operator noticed it.
    pub at: Option<DateTime<Utc>>,
    /// The connector has stopped for a cause that is not the broker, such as missing changes.
    pub has_other_cause: bool,
}

/// How far a change of the pods is. The default changes no decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    /// Why the requested pod settings are not in force: their check has not passed, or their rollout
    /// was halted. The observation then has the last settings that ran.
    pub refusal: Option<Cause>,
    /// What follows, while a worker with new pod settings has a fault.
    pub outlook: Option<Finding>,
    /// The Job that tests new pod settings, if it is desired or exists.
    pub job: Option<Presence>,
    /// The workers' TLS settings, compared with the brokers'.
    pub certificate: Option<Validity>,
    /// Why the workers do not have the requested `tls` yet.
    pub pending_tls: Option<String>,
    /// The next write of the ConfigMap forgets an old start time of a sink. Offsets must then be committed first,
    /// even if no worker's file changes.
    pub needs_offsets: bool,
}

/// Why the workers keep the last accepted spec as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    Refused(Finding),
    /// The cluster of a changed `clusterRef` cannot be used.
    Target(Cluster),
    /// The target is checked, and the previous cluster may have records that sinks have not delivered.
    Draining {
        why: String,
        generation: i64,
    },
}

/// How far the requested spec is from being in force. The default changes no decision.
#[derive(Clone, Debug, Default)]
pub struct Edit {
    /// If set, the last accepted spec is in force.
    pub hold: Option<Hold>,
    /// The name and the state of the Job that validates changed connectors, if it is desired or exists.
    pub job: Option<(String, Presence)>,
    /// The connectors that may not go on with their accepted settings.
    pub must_stop: BTreeSet<Connector>,
    /// Those of them that may expose a column or admit a sender against their owner's wish.
    pub(super) restricted: BTreeSet<Connector>,
    /// Such a connector, or every worker, has to stop. The decision must then be made even if a read has failed.
    pub is_urgent: bool,
}

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Observation {
    pub meta: Meta,
    /// When the object was created.
    pub created: Option<DateTime<Utc>>,
    /// When the deletion of the object was requested, if it was.
    pub deletion: Option<DateTime<Utc>>,
    /// The operator's finalizer is on the object.
    pub finalizer: bool,
    pub paused: bool,
    pub edit: Edit,
    /// The spec in force: the requested one, or the last accepted one while the edit is held.
    pub spec: SpecObservation,
    /// Whether the proxy has the workers' login and rights.
    pub login: PolicySync,
    /// The Jobs of finite sources.
    pub jobs: Jobs,
    /// The pod of the broker that restarted last.
    pub newest_broker: Option<Pod>,
    pub last_errors: BTreeMap<Connector, LastError>,
    /// A source packs changes for a topic that the cluster's record lacks.
    pub has_unrecorded_packs: bool,
    /// A source may read a replication slot, which another connect may want too.
    pub may_read_slot: bool,
    pub warnings: Warnings,
}

/// One spec, compared with what exists. During an edit, the [`choice`](super::choice) looks at up to two.
#[derive(Clone, Debug)]
pub struct SpecObservation {
    pub requested: RequestedSpec,
    /// The worker has not validated the changed connectors yet, so nothing is rendered.
    pub is_validating: bool,
    /// The read that has failed, so that nothing is rendered.
    pub unreadable: Option<String>,
    pub cluster: Cluster,
    pub prerequisites: Vec<Prerequisite>,
    pub topics: Topics,
    pub placement: Placement,
    /// The desired objects, compared with the live ones.
    pub objects: Vec<(Object, Presence)>,
    /// Objects that the RivvenConnect owns and no longer needs, each with its uid.
    pub leftovers: Vec<(Object, String)>,
    /// The workers that are desired or exist.
    pub workers: Vec<Worker>,
    /// Workers have a health endpoint, so they can be polled.
    pub health: bool,
    /// The spec asks for a `ServiceMonitor`, and its CRD is not installed.
    pub unmonitored: bool,
    pub rollout: Rollout,
}

impl SpecObservation {
    /// The worker of this index, if it was observed.
    pub fn worker(&self, index: u32) -> Option<&Worker> {
        self.workers.iter().find(|worker| worker.index == index)
    }

    /// How a desired object compares with the live one.
    pub fn presence(&self, object: Object) -> Option<&Presence> {
        self.objects
            .iter()
            .find(|(other, _)| *other == object)
            .map(|(_, presence)| presence)
    }
}
