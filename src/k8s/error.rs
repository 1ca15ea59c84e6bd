//! Why something could not be read.

use crate::errors::in_words;

/// Why something could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    /// The API server refused or did not answer.
    #[error("{asked}: {}", in_words(source))]
    Kubernetes {
        /// What was asked for, as `StatefulSet default/rivven-x`.
        asked: String,
        /// What came of it.
        source: Box<kube::Error>,
    },
    /// The API server does not know the kind.
    #[error(
        "the API server knows no {kind} of {group}: install what brings it, or take out of the spec what asks for it"
    )]
    NoSuchKind {
        /// The API group.
        group: String,
        /// The kind.
        kind: &'static str,
    },
    /// A defect of the operator.
    #[error("{0}")]
    Internal(String),
}

impl ObserveError {
    /// For `map_err` of a request for this object.
    pub(crate) fn reading(
        kind: &str,
        namespace: &str,
        name: &str,
    ) -> impl FnOnce(kube::Error) -> Self {
        move |source| Self::Kubernetes {
            asked: format!("{kind} {namespace}/{name}"),
            source: Box::new(source),
        }
    }

    /// Why, without what was asked for: where a status names the object beside it.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Kubernetes { source, .. } => in_words(source),
            Self::NoSuchKind { .. } | Self::Internal(_) => self.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn what_was_asked_for_is_told_with_the_cause() {
        let refused = kube::Error::Service(io::Error::from_raw_os_error(111).into());
        let error = ObserveError::reading("StatefulSet", "default", "rivven-x")(refused);
        assert_eq!(
            error.to_string(),
            "StatefulSet default/rivven-x: connection refused"
        );
        assert_eq!(error.cause(), "connection refused");
    }
}
