//! The errors of steps.

use crate::errors::in_words;

/// A successful step returns the message of its Event.
pub(crate) type StepResult = Result<String, StepError>;

/// A step's failure.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// This process does not lead, or its lease is about to run out.
    #[error("this process does not hold the lease")]
    NotLeading,
    /// A conflict: the object changed since it was observed, so reconcile again. Not a fault.
    #[error("the object changed meanwhile: {0}")]
    Moved(String),
    /// A disruption budget or a rate limit blocks the step for now. Not a fault.
    #[error("blocked: {0}")]
    Held(String),
    /// An expected rejection by the API server or a broker. It is recorded for the next reconcile,
    /// and other steps may continue. Not a fault.
    #[error("refused: {0}")]
    Noted(String),
    /// The API server returned an error or did not respond.
    #[error("{}", in_words(.0))]
    Kubernetes(Box<kube::Error>),
    /// The broker returned an error or did not respond.
    #[error(transparent)]
    Broker(crate::broker::Error),
    /// A bug in the operator.
    #[error("{0}")]
    Internal(String),
}

impl From<kube::Error> for StepError {
    fn from(error: kube::Error) -> Self {
        match &error {
            kube::Error::Api(status) if status.code == 409 => Self::Moved(in_words(&error)),
            kube::Error::Api(status) if status.code == 429 => Self::Held(in_words(&error)),
            // The API server reports a second budget for the pod as an internal error.
            kube::Error::Api(status)
                if status.message.contains("more than one PodDisruptionBudget") =>
            {
                Self::Held(in_words(&error))
            }
            // The object is being deleted with its namespace, so nothing needs to be created.
            kube::Error::Api(status) if is_terminating(status) => Self::Moved(in_words(&error)),
            _ => Self::Kubernetes(Box::new(error)),
        }
    }
}

fn is_terminating(status: &kube::core::Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes
        .into_iter()
        .any(|cause| cause.reason == "NamespaceTerminating")
}

impl From<crate::broker::Error> for StepError {
    fn from(error: crate::broker::Error) -> Self {
        if error.is_not_leader() {
            Self::Moved(error.to_string())
        } else {
            Self::Broker(error)
        }
    }
}

impl StepError {
    /// The state has changed since it was observed.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::Moved(message.into())
    }

    pub(crate) fn into_remembered_rejection(self) -> Self {
        Self::Noted(self.to_string())
    }

    pub(crate) const fn is_remembered_rejection(&self) -> bool {
        matches!(self, Self::Noted(_))
    }

    /// Returns whether the request was rejected, such as by a policy, a quota or RBAC.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Kubernetes(error) => {
                matches!(error.as_ref(), kube::Error::Api(s) if matches!(s.code, 400 | 403 | 422))
            }
            Self::Broker(error) => error.is_refusal(),
            _ => false,
        }
    }

    /// Returns whether to report the failure to users. Races resolve with the next reconcile.
    pub const fn is_fault(&self) -> bool {
        !matches!(
            self,
            Self::NotLeading | Self::Moved(_) | Self::Held(_) | Self::Noted(_)
        )
    }
}
