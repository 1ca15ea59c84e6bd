//! Decides when a failed read counts, for all kinds: a 403 at once, and any other failure after a minute.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;
use rivven_fsm::reconcile::Meta;
use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};
use serde_json::json;
use tokio::time::Instant;
use tracing::warn;

use super::context::Context;
use super::reconciler::Reconciler;
use super::report::log_name;
use super::run::Run;
use crate::k8s::error::ObserveError;
use crate::k8s::failed_read;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::status::kubernetes_time;
use crate::memory::Reads;

/// A shorter failure, such as a restart of the API server, is not worth a write to every object.
const PATIENCE: Duration = Duration::from_mins(1);

/// Returns whether the failure is reported now.
pub(crate) fn counts(
    ctx: &Context,
    object: &impl Resource,
    reads: Reads,
    error: &ObserveError,
) -> bool {
    has_lasted(ctx, object, reads) || error.is_forbidden()
}

/// Returns whether the reads have failed for a minute. The minute begins with the first call since [`forget`].
pub(crate) fn has_lasted(ctx: &Context, object: &impl Resource, reads: Reads) -> bool {
    let uid = ObjectKey::of(object).uid;
    let since = ctx.observer.memory.update(uid, |state| {
        *state
            .unreadable_since
            .entry(reads)
            .or_insert_with(Instant::now)
    });
    since.elapsed() >= PATIENCE
}

/// Forgets the failures of reads that have succeeded, or that are no longer needed.
pub(crate) fn forget(ctx: &Context, object: &impl Resource, reads: Reads) {
    let uid = ObjectKey::of(object).uid;
    ctx.observer
        .memory
        .get(uid, |state| state.unreadable_since.remove(&reads));
}

/// Returns whether the reconcile ends without a change, because the failure does not count yet and nothing is urgent.
pub(super) fn waits_for_retry<K: Reconciler>(
    ctx: &Context,
    object: &K,
    view: &K::View,
    reads: Reads,
    error: &ObserveError,
) -> bool {
    let is_deleted = object.meta().deletion_timestamp.is_some();
    !counts(ctx, object, reads, error) && !is_deleted && !K::is_urgent(view)
}

/// Observes the object, and reports if that is impossible, because its last status would otherwise look current.
/// The next decided status replaces that report.
pub(super) async fn observe<K: Reconciler>(
    run: &Run<'_, K>,
    meta: Meta,
) -> Result<K::View, ObserveError> {
    let error = match observe_or_wait(run.ctx, &run.object, meta).await {
        Ok(view) => return Ok(view),
        Err(error) => error,
    };
    // The stand-in of a malformed object lacks the conditions that must be kept.
    if counts(run.ctx, &run.object, Reads::Observation, &error) && !run.is_malformed {
        Box::pin(report(run.ctx, &run.object, &error)).await;
    }
    Err(error)
}

/// Discards an observation with a failed read that does not count yet, unless the object cannot wait for a retry.
pub(super) async fn observe_or_wait<K: Reconciler>(
    ctx: &Context,
    object: &K,
    meta: Meta,
) -> Result<K::View, ObserveError> {
    let (view, failure) = failed_read::during(Box::pin(object.observe(ctx, meta))).await;
    let view = view?;
    match failure {
        Some(error) if waits_for_retry(ctx, object, &view, Reads::Observation, &error) => {
            return Err(error);
        }
        Some(_) => {}
        None => forget(ctx, object, Reads::Observation),
    }
    Ok(view)
}

/// Writes only the condition `Reconciling`, once for each generation. Other kinds act on the rest of the status,
/// and nothing is known that contradicts it.
async fn report<K: Reconciler>(ctx: &Context, object: &K, error: &ObserveError) {
    let (kind, reason) = (
        ConditionType::Reconciling.as_str(),
        Reason::Unreadable.as_str(),
    );
    let meta = object.meta();
    let earlier = object.conditions().iter().find(|it| it.type_ == kind);
    if earlier.is_some_and(|it| it.reason == reason && it.observed_generation == meta.generation) {
        return;
    }
    let mut conditions = object.conditions().to_vec();
    conditions.retain(|it| it.type_ != kind);
    conditions.push(Condition {
        type_: kind.to_owned(),
        status: ConditionStatus::True.as_str().to_owned(),
        reason: reason.to_owned(),
        message: format!("no change is applied and the rest of this status may be outdated, because a read fails: {error}"),
        observed_generation: meta.generation,
        last_transition_time: earlier.map_or_else(|| kubernetes_time(ctx.now()), |it| it.last_transition_time.clone()),
    });
    let (before, after) = (json!({}), json!({ "conditions": conditions }));
    match ctx.executor.write_status::<K>(meta, &before, &after).await {
        Ok(Some(written)) => ctx.record_write(&written),
        Ok(None) => {}
        Err(error) => {
            warn!(object = %log_name(K::KIND, meta), outcome = %format_args!("the failed read could not be reported: {error}"));
        }
    }
}
