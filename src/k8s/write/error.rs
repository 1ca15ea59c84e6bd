//! Why a step did not take effect.

use crate::errors::in_words;

/// A successful step returns the message of its Event.
pub(crate) type StepResult = Result<String, StepError>;

/// A step's failure.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// This process does not lead, or its lease is about to run out.
    #[error("this process does not hold the lease")]
    NotLeading,
    /// The object changed since it was looked at; the next reconcile decides anew. Not a fault.
    #[error("the object changed meanwhile: {0}")]
    Moved(String),
    /// The API server holds the step back for now: a disruption budget, a quota of requests. Not a
    /// fault.
    #[error("held back: {0}")]
    Held(String),
    /// The API server or a broker refused what may be refused: that is noted, the next reconcile
    /// takes it into account, and other steps go on. Not a fault.
    #[error("refused: {0}")]
    Noted(String),
    /// The API server refused or did not answer.
    #[error("{}", in_words(.0))]
    Kubernetes(Box<kube::Error>),
    /// The broker refused or did not answer.
    #[error(transparent)]
    Broker(crate::broker::Error),
    /// A defect of the operator.
    #[error("{0}")]
    Internal(String),
}

impl From<kube::Error> for StepError {
    fn from(error: kube::Error) -> Self {
        match &error {
            kube::Error::Api(status) if status.code == 409 => Self::Moved(in_words(&error)),
            kube::Error::Api(status) if status.code == 429 => Self::Held(in_words(&error)),
            // The API server calls it an internal error: there is a budget beside the operator's
            // own.
            kube::Error::Api(status)
                if status.message.contains("more than one PodDisruptionBudget") =>
            {
                Self::Held(in_words(&error))
            }
            // The object goes with its namespace. Nothing can be made there meanwhile, and nothing
            // need be.
            kube::Error::Api(status) if is_namespace_going(status) => Self::Moved(in_words(&error)),
            _ => Self::Kubernetes(Box::new(error)),
        }
    }
}

fn is_namespace_going(status: &kube::core::Status) -> bool {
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

    /// Whether the API server or the broker understood the request and will not do it: a rule, a
    /// quota, a missing right.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Kubernetes(error) => {
                matches!(error.as_ref(), kube::Error::Api(s) if matches!(s.code, 403 | 422))
            }
            Self::Broker(error) => error.is_refusal(),
            _ => false,
        }
    }

    /// Whether a person should see the failure. Races settle with the next reconcile.
    pub const fn is_fault(&self) -> bool {
        !matches!(
            self,
            Self::NotLeading | Self::Moved(_) | Self::Held(_) | Self::Noted(_)
        )
    }
}
