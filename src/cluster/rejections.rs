//! Remembers the expansions, evictions and resizes that the API server refused. No object shows them.

use std::time::Duration;

use k8s_openapi::api::core::v1::ResourceRequirements;
use rivven_fsm::facts::RejectedRequest;
use tokio::time::Instant;

use crate::memory::{Memory, Rejection};

/// A refused eviction is reported after this time. In every rollout, the disruption budget counts a
/// restarted broker a moment later than the operator does.
const REPORT_AFTER: Duration = Duration::from_secs(10);

pub(crate) fn record_size(memory: &Memory, claim: &str, bytes: u64, message: String) {
    let rejected = Box::new((bytes, Rejection::new(message)));
    memory.update(claim, |state| state.rejected_size = Some(rejected));
}

pub(super) fn size(memory: &Memory, claim: &str, bytes: u64) -> Option<RejectedRequest> {
    memory.get(claim, |state| {
        let (size, rejection) = state.rejected_size.as_deref()?;
        (*size == bytes).then(|| rejection.observed())
    })
}

pub(crate) fn record_eviction(memory: &Memory, pod: &str, message: String) {
    memory.update(pod, |state| {
        let before = state.blocked_eviction.take().filter(|b| !b.1.is_expired());
        let since = before.map_or_else(Instant::now, |before| before.0);
        state.blocked_eviction = Some(Box::new((since, Rejection::new(message))));
    });
}

pub(super) fn eviction(memory: &Memory, pod: &str) -> Option<String> {
    memory.get(pod, |state| {
        let (since, last) = state.blocked_eviction.as_deref()?;
        (since.elapsed() >= REPORT_AFTER && !last.is_expired()).then(|| last.message.clone())
    })
}

/// Records that the claim was expanded, or the pod evicted.
pub(crate) fn clear(memory: &Memory, uid: &str) {
    memory.get(uid, |state| state.rejected_size.take());
    memory.get(uid, |state| state.blocked_eviction.take());
}

pub(super) fn record_resize(memory: &Memory, pod: &str, sizes: ResourceRequirements) {
    memory.update(pod, |state| state.rejected_resize = Some(Box::new(sizes)));
}

pub(super) fn is_resize_rejected(memory: &Memory, pod: &str, sizes: &ResourceRequirements) -> bool {
    memory
        .get(pod, |state| {
            Some(state.rejected_resize.as_deref()? == sizes)
        })
        .unwrap_or(false)
}
