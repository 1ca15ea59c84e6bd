//! Turns a failed read into a fact.

use crate::k8s::error::ObserveError;

pub(super) fn describe(error: &ObserveError) -> String {
    match error {
        ObserveError::Kubernetes { .. } => format!("the operator cannot read {error}"),
        _ => error.to_string(),
    }
}
