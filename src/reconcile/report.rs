//! Reports decisions in the status, in Events, in metrics and in the log.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::cluster::Permissions;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{Reason, Status};
use rivven_fsm::{Kind, Phase};
use serde_json::json;
use tracing::{error, info, warn};

use super::context::Context;
use super::reconciler::Reconciler;
use super::warnings::{Reported, Warning};
use crate::k8s::key::ObjectKey;
use crate::k8s::malformed::RecordedStatus;
use crate::k8s::remembered::is_unrecorded;
use crate::k8s::status::permissions;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::write::status;
use crate::process::metrics::Metrics;

/// Returns how long a changed status waits, so that changes in quick succession cost one write.
///
/// A new phase and the answer to a new spec never wait. Nor does the status before a step, or one that changes
/// what other kinds may do, or keeps the copy of a record or a request.
pub(super) fn status_delay<K: Reconciler>(
    ctx: &Context,
    object: &K,
    view: &K::View,
    from: Option<Phase>,
    decision: &Decision<K::Step>,
) -> Option<Duration> {
    let meta = object.meta();
    let status = decision.status();
    let phase = Some(status.phase());
    let is_new_spec = object.conditions().first()?.observed_generation != meta.generation;
    if from != phase || object.phase() != phase || is_new_spec || !decision.steps().is_empty() {
        return None;
    }
    let decided = Permissions::from_conditions(|kind| Some(status.condition(kind)?.status));
    if decided != permissions(object.conditions()) {
        return None;
    }
    let memory = &ctx.observer.memory;
    let written_at = memory.last_write(meta.uid.as_deref()?).status_at?;
    let interval = K::status_interval(status.phase(), has_news(object, status));
    let wait = interval.saturating_sub(written_at.elapsed());
    let has_changed = || object.status() != Some(&object.new_status(view, status, ctx.now()));
    let records_request = || {
        is_unrecorded(
            K::KIND.as_str(),
            object.annotations(),
            &json!(object.status()),
        )
    };
    (!wait.is_zero() && has_changed() && !records_request()).then_some(wait)
}

/// Returns whether the message, or the state of a condition, differs from the recorded one.
fn has_news<K: Reconciler>(object: &K, status: &Status) -> bool {
    let recorded = object.conditions().iter();
    let recorded = recorded.map(|it| [&*it.type_, &*it.status, &*it.reason]);
    let decided = status.conditions().iter();
    let decided = decided.map(|it| [it.kind.as_str(), it.status.as_str(), it.reason.as_str()]);
    object.message() != Some(status.message()) || !recorded.eq(decided)
}

/// Writes the status if it has changed. `from` is the phase before the decision.
pub(super) async fn write<K: Reconciler>(
    ctx: &Context,
    object: &mut K,
    view: &K::View,
    from: Option<Phase>,
    decided: &Status,
) -> Result<(), StepError> {
    let executor = &ctx.executor;
    let empty = K::Status::default();
    let status = object.new_status(view, decided, ctx.now());
    let before = object.status().unwrap_or(&empty);
    let began = Instant::now();
    // Most reconciles change nothing, and this comparison needs no JSON.
    let written = if *before == status {
        None
    } else {
        executor
            .write_status::<K>(object.meta(), before, &status)
            .await?
    };
    let reported = Reported {
        message: object.message().unwrap_or_default().to_owned(),
        conditions: object.conditions().to_vec(),
    };
    *object.status_mut() = Some(status);
    let ObjectKey {
        namespace,
        name,
        uid,
    } = ObjectKey::of(object);
    ctx.metrics.status(K::KIND, namespace, name, decided);
    ctx.metrics
        .object_cluster(K::KIND, namespace, name, object.cluster());
    object.export_metrics(ctx, view);
    let Some(written) = written else {
        return Ok(());
    };
    ctx.slots.record_write_latency(K::KIND, began.elapsed());
    ctx.record_write(&written);
    ctx.observer.memory.update_last_write(uid, |last| {
        last.status_at = Some(tokio::time::Instant::now());
    });
    *object.meta_mut() = written;

    let name = log_name(K::KIND, object.meta());
    let changes_phase = count_transition(&ctx.metrics, K::KIND, from, decided);
    if changes_phase {
        log_transition(&name, from, decided);
    }
    // A new object that only waits for its finalizer is no news.
    let has_event = changes_phase
        && (from, decided.phase(), decided.cause()) != (None, Phase::Pending, Reason::Applying);
    let (warnings, group) = (reported.warnings(decided, has_event), K::event_group(view));
    warn_about(executor, object, group, warnings.others).await;
    if has_event {
        executor
            .record_transition(object, group, from, decided, warnings.of_transition)
            .await;
    }
    Ok(())
}

fn log_transition(name: &str, from: Option<Phase>, decided: &Status) {
    let outcome = format!(
        "{} -> {}: {}",
        from.map_or("new", Phase::as_str),
        decided.phase(),
        decided.message()
    );
    if decided.phase() == Phase::Degraded {
        warn!(object = %name, %outcome, reason = %decided.reason());
    } else {
        info!(object = %name, %outcome, reason = %decided.reason());
    }
}

async fn warn_about<K: Reconciler>(
    executor: &Executor,
    object: &K,
    group: Option<&ObjectReference>,
    warnings: Vec<Warning>,
) {
    for Warning {
        action,
        reason,
        message,
    } in warnings
    {
        info!(object = %log_name(K::KIND, object.meta()), outcome = %message, %reason);
        executor
            .record_warning_among(object, group, action, reason, message)
            .await;
    }
}

/// Returns whether the decision changes the phase.
pub(super) fn count_transition(
    metrics: &Metrics,
    kind: Kind,
    from: Option<Phase>,
    decided: &Status,
) -> bool {
    if let Some(refused) = decided.illegal_transition() {
        error!(%refused, "an illegal phase transition was refused");
        metrics.illegal_transition(&refused);
    }
    let changes = from != Some(decided.phase());
    if changes {
        metrics.transition(kind, from, decided.phase());
    }
    changes
}

/// Reports an object that cannot be parsed on the object itself.
pub(super) async fn malformed<K: Reconciler>(
    ctx: &Context,
    meta: &ObjectMeta,
    before: &RecordedStatus,
    message: &str,
) -> Result<Decision<K::Step>, StepError> {
    let decision = Decision::malformed(K::KIND, before.phase, message);
    if untyped::<K>(ctx, meta, before, decision.status()).await? {
        warn!(object = %log_name(K::KIND, meta), outcome = %format_args!("malformed: {message}"));
        if let Ok(object) = before.stand_in::<K>() {
            let reported = Reported {
                message: String::new(),
                conditions: before.conditions.clone(),
            };
            let warnings = reported.warnings(decision.status(), false);
            warn_about(&ctx.executor, &object, None, warnings.others).await;
        }
    }
    Ok(decision)
}

/// Writes phase, reason, message and conditions, and keeps the rest of the status. Returns whether
/// that changed it.
pub(super) async fn untyped<K: Reconciler>(
    ctx: &Context,
    meta: &ObjectMeta,
    before: &RecordedStatus,
    decided: &Status,
) -> Result<bool, StepError> {
    let mut after = before.raw.clone();
    let now = status::kubernetes_time(ctx.now());
    let conditions = status::conditions(decided, &before.conditions, meta.generation, &now);
    after["phase"] = json!(decided.phase().as_str());
    after["reason"] = json!(decided.reason().as_str());
    after["message"] = json!(decided.message());
    after["observedGeneration"] = json!(meta.generation);
    after["conditions"] = json!(conditions);
    let write = ctx.executor.write_status::<K>(meta, &before.raw, &after);
    let written = write.await?.inspect(|written| ctx.record_write(written));
    let key = ObjectKey::of_meta(meta);
    ctx.metrics
        .status(K::KIND, key.namespace, key.name, decided);
    Ok(written.is_some())
}

/// Returns a name such as `RivvenCluster default/quickstart`.
pub(super) fn log_name(kind: Kind, meta: &ObjectMeta) -> String {
    let ObjectKey {
        namespace, name, ..
    } = ObjectKey::of_meta(meta);
    format!("{kind} {namespace}/{name}")
}
