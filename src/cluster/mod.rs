//! One reconcile of a cluster: observe, decide, execute.

pub(crate) mod canary;
pub(crate) mod execute;
pub(crate) mod moves;
pub mod observe;
pub(crate) mod rejections;
pub mod render;
pub(crate) mod status;

use std::sync::Arc;
use std::time::Instant;

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::{Step, decide_with_canary, retry_after, step_failed};
use rivven_fsm::warning::Warning;
use rivven_fsm::{Decision, Kind};

use self::execute::canary::record_canary;
use self::execute::cluster_step;
use self::observe::conditions::{not_allowed_in_force, retention_status};
use self::observe::volumes::poll_interval;
use self::observe::{ClusterView, observe_cluster};
use crate::api::RivvenCluster;
use crate::k8s::write::error::StepError;
use crate::process::clusters::ClusterFacts;
use crate::reconcile::context::{AFTER_REFUSAL, Context, ReconcileError};

const KIND: Kind = Kind::Cluster;

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Result<Action, ReconcileError> {
    let began = Instant::now();
    let read = object.0.clone().map_err(|invalid| invalid.error);
    let (mut cluster, _turn) = match ctx.ready(KIND, object.meta(), read, began).await? {
        Ok(ready) => ready,
        Err(next) => return Ok(next),
    };
    let now = ctx.now();
    let view = observe_cluster(&ctx.observer, &cluster, now).await?;
    let canary = observe::canary::observe(&ctx.observer, &cluster, &view.observation).await;
    let mut decision = decide_with_canary(&view.observation, &canary, now);
    if let Some(enforcement) = retention_status(&ctx.observer, &cluster, &view.observation) {
        decision = enforcement.tell(decision);
    }
    if let Some(again) = poll_interval(&ctx.observer, &view.observation) {
        decision = decision.look_again_in(again);
    }

    if !view.observation.admission.refusals().is_empty() {
        decision =
            Warning::NOT_ALLOWED.report(decision, &not_allowed_in_force(&ctx.observer, &cluster));
    }
    let uid = cluster.uid().unwrap_or_default();
    let fault = crate::reconcile::retry::pending(&ctx.observer.memory, &uid, &decision);
    if let Some(fault) = &fault {
        let step = &decision.steps[fault.step];
        record(
            &ctx,
            &mut cluster,
            &view,
            &step_failed(&decision, step, &fault.error),
        )
        .await?;
        if !fault.wait.is_zero() {
            return Ok(Action::requeue(retry_after(&decision, step, fault.wait)));
        }
    } else {
        record(&ctx, &mut cluster, &view, &decision).await?;
    }
    let ran = run_steps(&ctx, &mut cluster, &view, &decision).await?;
    if let Some((step, error)) = ran.failed {
        let wait = ctx.back_off(KIND, cluster.meta(), &error);
        return Ok(Action::requeue(retry_after(&decision, step, wait)));
    }
    if ran.refused {
        return Ok(Action::requeue(AFTER_REFUSAL));
    }
    if fault.is_some() {
        record(&ctx, &mut cluster, &view, &decision).await?;
    }
    if decision.steps.iter().any(Step::releases) {
        return Ok(ctx.released(KIND, cluster.meta()));
    }
    Ok(ctx.next(KIND, cluster.meta(), &decision, began))
}

/// What became of the steps.
#[derive(Default)]
struct Ran<'a> {
    /// The first step that failed, and why.
    failed: Option<(&'a Step, ReconcileError)>,
    /// A volume may not grow.
    refused: bool,
}

async fn run_steps<'a>(
    ctx: &Context,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    decision: &'a Decision<Step>,
) -> Result<Ran<'a>, ReconcileError> {
    let mut ran = Ran::default();
    for (index, step) in decision.steps.iter().enumerate() {
        // External access neither holds the rest up nor waits for it.
        if ran.failed.is_some() && !step.is_external_access() {
            continue;
        }
        // The brokers would stop for a growth that was refused.
        if ran.refused && matches!(step, Step::Scale { replicas: 0, .. }) {
            break;
        }
        let outcome = if let Step::RecordCanary(state) = step {
            // Later writes, and the next reconcile, need the new `resourceVersion`.
            let outcome = record_canary(&ctx.executor, cluster, state).await;
            ctx.wrote(cluster.meta());
            outcome
        } else {
            cluster_step(&ctx.executor, cluster, view, ctx.observer.brokers(), step).await
        };
        ctx.tell_step(KIND, cluster, None, step.name(), &outcome)
            .await;
        match outcome {
            Ok(_) => {}
            Err(StepError::Noted(_)) => ran.refused = true,
            // What fails after the first failure is tried again with it.
            Err(_) if ran.failed.is_some() => {}
            Err(error) => {
                if error.is_fault() {
                    crate::reconcile::retry::record_failure(
                        &ctx.observer.memory,
                        &cluster.uid().unwrap_or_default(),
                        decision,
                        index,
                        error.to_string(),
                    );
                    record(
                        ctx,
                        cluster,
                        view,
                        &step_failed(decision, step, &error.to_string()),
                    )
                    .await?;
                }
                ran.failed = Some((step, error.into()));
            }
        }
    }
    Ok(ran)
}

async fn record(
    ctx: &Context,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    decision: &Decision<Step>,
) -> Result<(), StepError> {
    let seen = &view.observation;
    let status = status::cluster(cluster, seen, decision, ctx.now());
    // Only a broker that runs alone tells of consumer groups.
    let lags = view
        .members
        .first()
        .map(|(_, broker)| ctx.observer.brokers().shown_lags(broker))
        .unwrap_or_default();
    let facts = ClusterFacts::of(seen, &status.brokers, lags);
    ctx.record(KIND, cluster, status, decision, (seen.recorded, None))
        .await?;
    ctx.metrics.cluster(
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
        facts,
    );
    Ok(())
}

#[allow(clippy::needless_pass_by_value, reason = "the signature is kube's")]
pub(crate) fn back_off(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    error: &ReconcileError,
    ctx: Arc<Context>,
) -> Action {
    Action::requeue(ctx.back_off(KIND, object.meta(), error))
}
