//! Reports decisions in the status, in Events, in metrics and in the log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use rivven_fsm::warning::Warning;
use rivven_fsm::{
    Condition, ConditionStatus, ConditionType, Decision, Kind, Phase, Reason, Subject,
};
use serde::Serialize;
use serde_json::json;
use tracing::{error, info, warn};

use super::context::Context;
use super::reconciler::Reconciler;
use crate::k8s::key::identity;
use crate::k8s::malformed::RecordedStatus;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::write::status;
use crate::process::metrics::Metrics;

fn new_status<K: Reconciler>(
    ctx: &Context,
    object: &K,
    observed: &K::Observed,
    decision: &Decision<K::Step>,
) -> K::Status {
    let [.., uid] = identity(object.meta());
    let refusal = ctx.observer.memory.get(uid, |state| {
        let (step, refusal) = state.refused_additions.first()?;
        Some(format!("{} is refused: {}", step.name(), refusal.message))
    });
    let mut status = object.new_status(observed, decision, ctx.now());
    K::set_message(
        &mut status,
        K::additions(observed).message(decision, refusal.as_deref()),
    );
    status
}

/// Returns how long a changed status waits, so that changes in quick succession cost one write.
///
/// A new phase and the answer to a new spec never wait. Nor does the status before a step: that write
/// fails if the object was stale, and so prevents the step.
pub(super) fn status_delay<K: Reconciler>(
    ctx: &Context,
    object: &K,
    observed: &K::Observed,
    from: Option<Phase>,
    decision: &Decision<K::Step>,
) -> Option<Duration> {
    let (meta, phase) = (object.meta(), Some(decision.phase));
    let is_new_spec = object.conditions().first()?.observed_generation != meta.generation;
    if from != phase || object.phase() != phase || is_new_spec || !decision.steps.is_empty() {
        return None;
    }
    let memory = &ctx.observer.memory;
    let written_at = memory.get(meta.uid.as_deref()?, |state| state.status_written_at)?;
    let wait = K::status_interval(decision.phase).saturating_sub(written_at.elapsed());
    let has_changed =
        || json!(new_status(ctx, object, observed, decision)) != json!(object.status());
    (!wait.is_zero() && has_changed()).then_some(wait)
}

/// Writes the status if it has changed. `from` is the phase before the decision.
pub(super) async fn decision<K: Reconciler>(
    ctx: &Context,
    object: &mut K,
    observed: &K::Observed,
    from: Option<Phase>,
    decision: &Decision<K::Step>,
) -> Result<(), StepError> {
    let (executor, empty) = (&ctx.executor, K::Status::default());
    let status = new_status(ctx, object, observed, decision);
    let (before, began) = (object.status().unwrap_or(&empty), Instant::now());
    let written = executor
        .write_status::<K>(object.meta(), before, &status)
        .await?;
    let before = object.status_mut().replace(status);
    let [namespace, name, uid] = identity(object.meta());
    let added = K::additions(observed).conditions;
    ctx.metrics
        .object_with(K::KIND, namespace, name, decision, &added);
    object.export_metrics(ctx, observed);
    let Some(written) = written else {
        return Ok(());
    };
    ctx.slots.record_write_latency(K::KIND, began.elapsed());
    ctx.record_write(&written);
    ctx.observer.memory.update(uid, |state| {
        state.status_written_at = Some(tokio::time::Instant::now());
    });
    *object.meta_mut() = written;

    let new = |kind| {
        decision
            .condition(kind)
            .filter(|c| !has_condition(&before, c.kind.as_str(), &c.message))
    };
    for warning in Warning::ALL {
        if let Some(warning) = new(warning.condition) {
            warn_about(executor, object, warning).await;
        }
    }
    for it in added {
        let kind = it.kind.as_str();
        if !has_condition(&before, kind, &it.message) {
            executor
                .warning_event_with_code(object, kind, it.reason.as_str(), it.message)
                .await;
        }
    }
    let name = log_name(K::KIND, object.meta());
    if count_transition(&ctx.metrics, K::KIND, from, decision) {
        let outcome = format!(
            "{} -> {}: {}",
            from.map_or("new", Phase::as_str),
            decision.phase,
            decision.message
        );
        if decision.phase == Phase::Degraded {
            warn!(object = %name, %outcome, reason = %decision.reason);
        } else {
            info!(object = %name, %outcome, reason = %decision.reason);
        }
        // The Event of the step that adds the finalizer says the same.
        if (from, decision.phase, decision.reason) != (None, Phase::Pending, Reason::Applying) {
            executor
                .transition_event(object, K::event_group(observed), from, decision)
                .await;
        }
    } else if let Some(refusal) = new(ConditionType::SpecAccepted)
        && refusal.status == ConditionStatus::False
        // Every upgrade passes through the check of its image.
        && refusal.reason != Reason::CheckingImage
    {
        // A running object stays Ready when a change is refused, so no transition reports it.
        info!(object = %name, outcome = %refusal.message, reason = %refusal.reason);
        warn_about(executor, object, refusal).await;
    }
    Ok(())
}

async fn warn_about(executor: &Executor, object: &impl Reconciler, about: &Condition) {
    let (action, note) = (about.kind.as_str(), about.message.clone());
    executor
        .warning_event(object, action, about.reason, note)
        .await;
}

fn has_condition(status: &impl Serialize, kind: &str, message: &str) -> bool {
    let status = json!(status);
    let mut all = status["conditions"].as_array().into_iter().flatten();
    all.any(|c| c["type"] == kind && c["message"] == message)
}

/// Returns whether the decision changes the phase.
pub(super) fn count_transition<S>(
    metrics: &Metrics,
    kind: Kind,
    from: Option<Phase>,
    decision: &Decision<S>,
) -> bool {
    if let Some(refused) = &decision.illegal_transition {
        error!(%refused, "an illegal phase transition was refused");
        metrics.illegal_transition(refused);
    }
    let changes = from != Some(decision.phase);
    if changes {
        metrics.transition(kind, from, decision.phase);
    }
    changes
}

/// Reports an object that cannot be parsed on the object itself.
pub(super) async fn malformed<K: Reconciler>(
    ctx: &Context,
    meta: &ObjectMeta,
    before: &RecordedStatus,
    message: &str,
) -> Result<Decision<()>, StepError> {
    let decision = Decision::malformed(K::KIND, before.phase, message);
    if untyped::<K>(ctx, meta, before, &decision).await? {
        warn!(object = %log_name(K::KIND, meta), outcome = %format_args!("malformed: {}", decision.message));
    }
    Ok(decision)
}

/// Writes phase, reason, message and conditions, and keeps the rest of the status. Returns whether
/// that changed it.
pub(super) async fn untyped<K: Reconciler>(
    ctx: &Context,
    meta: &ObjectMeta,
    before: &RecordedStatus,
    decision: &Decision<()>,
) -> Result<bool, StepError> {
    let (mut after, now) = (before.raw.clone(), status::kubernetes_time(ctx.now()));
    let conditions = status::conditions(decision, &before.conditions, meta.generation, &now);
    after["phase"] = json!(decision.phase.as_str());
    after["reason"] = json!(decision.reason.as_str());
    after["message"] = json!(decision.message);
    after["observedGeneration"] = json!(meta.generation);
    after["conditions"] = json!(conditions);
    let write = ctx.executor.write_status::<K>(meta, &before.raw, &after);
    let written = write.await?.inspect(|written| ctx.record_write(written));
    let [namespace, name, _] = identity(meta);
    ctx.metrics.object(K::KIND, namespace, name, decision);
    Ok(written.is_some())
}

/// Returns a name such as `RivvenCluster default/quickstart`.
pub(super) fn log_name(kind: Kind, meta: &ObjectMeta) -> String {
    let [namespace, name, _] = identity(meta);
    format!("{kind} {namespace}/{name}")
}

/// Returns the names for messages: the object's, and if its cluster is missing, the existing ones.
/// Clusters of other namespaces are not listed, because the object's readers may not see them.
pub(super) fn subject<'a>(ctx: &Context, object: &'a impl Reconciler) -> Subject<'a> {
    let ([own, name, _], mut subject) = (identity(object.meta()), Subject::default());
    (subject.key, subject.now) = ((own, name), ctx.now());
    let is_missing = |it: &(&str, &str)| ctx.observer.caches.clusters.get(it.0, it.1).is_none();
    let Some((namespace, name)) = object.cluster().filter(is_missing) else {
        return subject;
    };
    let clusters = ctx.observer.caches.clusters.select(own, |_| true);
    let names: BTreeSet<_> = clusters
        .iter()
        .map(|cluster| identity(cluster.meta())[1])
        .collect();
    let names = if names.is_empty() {
        "none".to_owned()
    } else {
        names.into_iter().take(10).collect::<Vec<_>>().join(", ")
    };
    let message =
        format!("RivvenCluster {namespace}/{name} does not exist; clusters in {own}: {names}");
    subject.missing_cluster = Some(message);
    subject
}
