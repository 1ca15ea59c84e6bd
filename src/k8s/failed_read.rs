//! Notices the reads that fail during an observation, also if the observation goes on without their result.

use std::cell::RefCell;

use super::error::ObserveError;
use crate::errors::in_words;

tokio::task_local! {
    static FIRST: RefCell<Option<ObserveError>>;
}

/// Returns the result of an observation, and the first of its failed reads that a retry may fix.
pub(crate) async fn during<T>(observation: impl Future<Output = T>) -> (T, Option<ObserveError>) {
    let with_failure = async { (observation.await, FIRST.with(RefCell::take)) };
    FIRST.scope(RefCell::default(), with_failure).await
}

pub(super) fn record(error: &ObserveError) {
    let ObserveError::Kubernetes { asked, source } = error else {
        return;
    };
    if error.is_forbidden() {
        return;
    }
    // The client's error cannot be cloned. Its status has the delay that the API server asks for.
    let source = match &**source {
        kube::Error::Api(status) => kube::Error::Api(status.clone()),
        other => kube::Error::Service(in_words(other).into()),
    };
    let copy = ObserveError::Kubernetes {
        asked: asked.clone(),
        source: Box::new(source),
    };
    // Steps read too, and fail with the error.
    let _ = FIRST.try_with(|first| {
        first.borrow_mut().get_or_insert(copy);
    });
}
