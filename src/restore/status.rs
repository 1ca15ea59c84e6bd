//! Builds the status of a restore.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::status::Status;

use super::observe::RestoreView;
use crate::api::{BlockedBy, Confirmation, RivvenRestore, RivvenRestoreStatus};
use crate::k8s::remembered;
use crate::k8s::write::status::{kubernetes_time, new_conditions, percent};

/// The status of a restore into a running cluster.
pub(super) fn build(
    object: &RivvenRestore,
    view: &RestoreView,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenRestoreStatus {
    let done = view.observation.done();
    RivvenRestoreStatus {
        phase: Some(decided.phase()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: object.metadata.generation,
        progress: view.progress.map(percent),
        finished: done.map(|done| kubernetes_time(done.at)),
        written: done.map(|done| done.written),
        there: done.map(|done| done.there),
        headers_lost: done.map(|done| done.headers_lost),
        conditions: new_conditions(object, decided, now),
        blocked_by: BlockedBy::list(decided.blocked_by()),
        confirmations: Confirmation::list(decided),
        remembered: remembered::of(object.annotations()),
    }
}
