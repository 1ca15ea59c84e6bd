//! What the operator may do to a connect, one write at a time.

use super::connector::Connector;
use super::observation::{Object, Worker};
use super::topics::NewTopic;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Before anything runs that a deletion must stop.
    AddFinalizer,
    /// Creates a topic that a connector needs. A sink that starts before its topic exists reads one
    /// partition of it only.
    CreateTopic {
        topic: NewTopic,
        /// The replicas of each partition by ordinal, the leader first. Empty where brokers do not
        /// replicate.
        assignments: Vec<Vec<u32>>,
    },
    /// Creates the object, or updates it to the desired one.
    Apply(Object),
    /// Deletes the Deployment or Job of a worker that runs no connector any more, or a Job that
    /// runs another one than desired.
    DeleteWorker {
        index: u32,
        uid: String,
    },
    DeleteObject {
        object: Object,
        uid: String,
    },
    RemoveFinalizer,
    /// Commits where these sinks start, in each partition where their group has no offset.
    CommitStartOffsets {
        sinks: Vec<Connector>,
    },
}

impl Step {
    /// Deletes this worker, unless nothing of it is left to delete or it is being deleted.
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

    /// The object goes with it, unless others hold it.
    pub const fn releases(&self) -> bool {
        matches!(self, Self::RemoveFinalizer)
    }

    /// It decides which worker runs what, so the observation that it follows from must be up to
    /// date.
    pub const fn places(&self) -> bool {
        matches!(
            self,
            Self::DeleteWorker { .. } | Self::Apply(Object::Worker(_) | Object::ConfigMap)
        )
    }

    /// It is useful although the broker refused an earlier topic. The other steps expect that topic
    /// to exist.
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
