//! The errors of retention.

use std::time::Duration;

use crate::broker;
use crate::k8s::caches::known::Unknown;
use crate::k8s::caches::lists::Unconfirmed;
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepError;
use crate::reconcile::ReconcileError;

/// Why expired records were not deleted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Step(#[from] StepError),
    #[error("the undelivered records of RivvenConnect {0} must be counted on it first: {1}")]
    Uncounted(String, ReconcileError),
    #[error("{0}, where an object may need them")]
    Unknown(#[from] Unknown),
    #[error("the operator must first read {0}")]
    Unread(ObserveError),
    /// It is not a fault, and is not reported.
    #[error("the next shared list is due in {0:?}")]
    Deferred(Duration),
}

impl From<broker::Error> for Failure {
    fn from(error: broker::Error) -> Self {
        Self::Step(error.into())
    }
}

impl From<Unconfirmed> for Failure {
    fn from(why: Unconfirmed) -> Self {
        match why {
            Unconfirmed::Deferred(wait) => Self::Deferred(wait),
            Unconfirmed::Failed(error) => Self::Unread(error),
        }
    }
}
