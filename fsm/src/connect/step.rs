//! What the operator may do to a RivvenConnect, one write at a time.

use super::connector::Connector;
use super::observation::{Object, Worker};
use super::topics::NewTopic;
use crate::reconcile::{HasRules, Rules};
use crate::status::Reason;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Adds the finalizer, before anything starts that a deletion would have to stop.
    AddFinalizer,
    /// Creates a topic that a connector needs. A sink that starts before its topic exists reads only
    /// one partition.
    CreateTopic {
        topic: NewTopic,
        /// The replicas of each partition by ordinal, the leader first. Empty where brokers do not
        /// replicate.
        assignments: Vec<Vec<u32>>,
    },
    /// Creates the object, or updates it to the desired one.
    Apply(Object),
    /// Deletes the Deployment or Job of a worker without connectors, or an outdated Job.
    DeleteWorker {
        index: u32,
        uid: String,
    },
    DeleteObject {
        object: Object,
        uid: String,
    },
    RemoveFinalizer,
    /// Commits the start offsets of these sinks, in each partition where their group has no offset.
    CommitStartOffsets {
        sinks: Vec<Connector>,
    },
}

impl Step {
    /// The step that deletes a worker, unless its Deployment or Job is gone or being deleted.
    pub fn delete(worker: &Worker) -> Option<Self> {
        let deployment = worker
            .deployment
            .as_ref()
            .filter(|deployment| !deployment.deleting)?;
        Some(Self::DeleteWorker {
            index: worker.index,
            uid: deployment.uid.clone(),
        })
    }

    /// Whether the step lets Kubernetes delete the object, unless it has other finalizers.
    pub const fn releases(&self) -> bool {
        matches!(self, Self::RemoveFinalizer)
    }

    /// Whether the step changes which worker runs what. Such a step needs an up-to-date observation.
    pub const fn places(&self) -> bool {
        matches!(
            self,
            Self::DeleteWorker { .. } | Self::Apply(Object::Worker(_) | Object::ConfigMap)
        )
    }

    /// Whether the step still runs after the broker has refused a topic. The other steps expect that
    /// topic to exist.
    pub const fn outlives_refused_topic(&self) -> bool {
        matches!(self, Self::CreateTopic { .. })
    }

    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::AddFinalizer => "AddFinalizer",
            Self::CreateTopic { .. } => "CreateTopic",
            Self::Apply(_) => "Apply",
            Self::DeleteWorker { .. } => "DeleteWorker",
            Self::DeleteObject { .. } => "DeleteObject",
            Self::RemoveFinalizer => "RemoveFinalizer",
            Self::CommitStartOffsets { .. } => "CommitStartOffsets",
        }
    }
}

impl HasRules for Step {
    fn rules(&self) -> Rules {
        Rules {
            failure: match self {
                Self::CreateTopic { .. } | Self::CommitStartOffsets { .. } => Reason::BrokerRefused,
                _ => Reason::StepFailed,
            },
            needs_live_read: !matches!(
                self,
                Self::AddFinalizer
                    | Self::CreateTopic { .. }
                    | Self::Apply(
                        Object::Service
                            | Object::ServiceMonitor
                            | Object::Certificate
                            | Object::NetworkPolicy
                            | Object::CheckJob
                    )
            ),
            runs_after_rejection: self.outlives_refused_topic(),
            removes_finalizer: self.releases(),
            ..Rules::named(self.name())
        }
    }
}
