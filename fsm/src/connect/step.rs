//! What the operator may do to a RivvenConnect, one write at a time.

use super::connector::Connector;
use super::observation::{Object, Worker};
use super::topics::NewTopic;
use crate::reconcile::{JobStep, ReconcileStep, StepPolicy};
use crate::status::Reason;

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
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
    /// Records on the cluster to which topics a connect writes packed changes.
    RecordPacks,
    /// Creates the Job in which the worker validates the changed connectors of a connect.
    ValidateConnectors,
    #[strum(transparent)]
    Job(JobStep),
}

impl Step {
    const fn needs_live_read(&self) -> bool {
        match self {
            Self::AddFinalizer
            | Self::CreateTopic { .. }
            | Self::RecordPacks
            | Self::ValidateConnectors
            | Self::Apply(
                Object::Service
                | Object::ServiceMonitor
                | Object::Certificate
                | Object::NetworkPolicy
                | Object::CheckJob,
            ) => false,
            Self::Apply(_)
            | Self::DeleteWorker { .. }
            | Self::DeleteObject { .. }
            | Self::RemoveFinalizer
            | Self::CommitStartOffsets { .. }
            | Self::Job(_) => true,
        }
    }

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
}

impl ReconcileStep for Step {
    fn policy(&self) -> StepPolicy {
        if matches!(
            self,
            Self::RecordPacks | Self::ValidateConnectors | Self::Job(_)
        ) {
            return StepPolicy {
                needs_live_read: self.needs_live_read(),
                has_event: *self != Self::RecordPacks,
                ..StepPolicy::background(self)
            };
        }
        StepPolicy {
            failure: match self {
                Self::CreateTopic { .. } | Self::CommitStartOffsets { .. } => Reason::BrokerRefused,
                _ => Reason::StepFailed,
            },
            needs_live_read: self.needs_live_read(),
            // The other steps expect a refused topic to exist.
            runs_after_rejection: matches!(self, Self::CreateTopic { .. }),
            has_event: !matches!(self, Self::AddFinalizer | Self::RemoveFinalizer),
            removes_finalizer: *self == Self::RemoveFinalizer,
            ..StepPolicy::named(self)
        }
    }
}
