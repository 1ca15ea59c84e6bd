//! Notices the reads that fail during an observation, also if the observation goes on without their result.
//!
//! If the operator cannot read something that an object needs, such as a Secret, it retries and leaves the object
//! unchanged. The object's status reports the failure after a minute, or at once if the read was forbidden (403).
//!
//! Without some reads, the operator cannot tell what state the object is in. For example, it cannot judge a cluster
//! whose StatefulSet it fails to read. The status then keeps showing the last known phase, and only the condition
//! `Reconciling` changes: it gets the reason `Unreadable`.
//!
//! Some changes are too urgent to wait for those retries. Even while a Secret or another input is unreadable, the
//! operator acts at once when a user wants to:
//!
//! - stop a cluster with `stopped`, or the workers of a `RivvenConnect` with `replicas: 0`;
//! - suspend a backup;
//! - delete an object;
//! - revoke a password;
//! - edit a CDC source so that it may publish less data, for example by masking a column;
//! - change the credentials of a webhook source.
//!
//! Even an urgent stop or deletion waits while the operator cannot read the very objects that it would stop or delete.
//! The status reports that failure like any other failed read.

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
