//! The errors of observing.

use crate::errors::in_words;

/// A failed read.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    /// The API server returned an error or did not respond.
    #[error("{asked}: {}", in_words(source))]
    Kubernetes {
        /// The requested object, such as `StatefulSet default/rivven-x`.
        asked: String,
        /// The client's error.
        source: Box<kube::Error>,
    },
    /// The API server does not know the kind.
    #[error(
        "the API server does not serve {kind} of {group}: install its CRD, or remove the field that needs it"
    )]
    NoSuchKind {
        /// The API group.
        group: String,
        /// The kind.
        kind: &'static str,
    },
    /// A bug in the operator.
    #[error("{0}")]
    Internal(String),
}

impl ObserveError {
    /// Returns a `map_err` function for a request for this object.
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

    /// Whether the operator lacks a permission, so that a retry would fail too.
    pub(crate) fn is_forbidden(&self) -> bool {
        let Self::Kubernetes { source, .. } = self else {
            return false;
        };
        matches!(&**source, kube::Error::Api(status) if status.code == 403)
    }

    /// Returns the cause without the object's name, for a status that already names it.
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
    fn error_names_the_object_and_the_cause() {
        let refused = kube::Error::Service(io::Error::from_raw_os_error(111).into());
        let error = ObserveError::reading("StatefulSet", "default", "rivven-x")(refused);
        assert_eq!(
            error.to_string(),
            "StatefulSet default/rivven-x: connection refused"
        );
        assert_eq!(error.cause(), "connection refused");
    }
}
