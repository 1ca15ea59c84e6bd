//! One reconcile of a connect: observe, decide, execute.

pub(crate) mod execute;
pub(crate) mod observe;
pub mod render;
pub(crate) mod status;

use std::sync::Arc;
use std::time::Instant;

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use rivven_fsm::connect::{Step, decide, step_failed};
use rivven_fsm::warning::Warning;
use rivven_fsm::{Decision, Kind};

use self::execute::connect_step;
use self::observe::{ConnectView, observe_connect};
use self::render::risks;
use crate::api::RivvenConnect;
use crate::k8s::read::{Reading, read_latest};
use crate::k8s::write::error::StepError;
use crate::reconcile::context::{AFTER_REFUSAL, Context, ReconcileError};

const KIND: Kind = Kind::Connect;

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenConnect>>,
    ctx: Arc<Context>,
) -> Result<Action, ReconcileError> {
    let began = Instant::now();
    let read = object.0.clone().map_err(|invalid| invalid.error);
    let (mut connect, _turn) = match ctx.ready(KIND, object.meta(), read, began).await? {
        Ok(ready) => ready,
        Err(next) => return Ok(next),
    };
    let uid = connect.uid().unwrap_or_default();
    let mut view = observe_connect(&ctx.observer, &connect, Reading::Cached).await?;
    let mut decision = decide(&view.observation, ctx.now());
    let waits = crate::reconcile::retry::pending(&ctx.observer.memory, &uid, &decision)
        .is_some_and(|fault| !fault.wait.is_zero());
    // In a deletion all workers go, and each by its uid.
    if !waits
        && connect.metadata.deletion_timestamp.is_none()
        && decision.steps.iter().any(Step::places)
    {
        // Each cache may show a past of its own. Together they could free a connector that runs, or
        // stop one that moved.
        let newest = read_latest(&ctx.observer, &connect).await?;
        let Some(newest) = newest.filter(|newest| newest.uid().as_ref() == Some(&uid)) else {
            return Ok(Action::await_change());
        };
        connect = newest;
        drop(view);
        view = observe_connect(&ctx.observer, &connect, Reading::Newest).await?;
        decision = decide(&view.observation, ctx.now());
    }

    let fault = crate::reconcile::retry::pending(&ctx.observer.memory, &uid, &decision);
    if let Some(fault) = &fault {
        let failed = step_failed(&decision, &decision.steps[fault.step], &fault.error);
        record(&ctx, &mut connect, &view, &failed).await?;
        if !fault.wait.is_zero() {
            return Ok(Action::requeue(fault.wait));
        }
    } else {
        record(&ctx, &mut connect, &view, &decision).await?;
    }
    if run_steps(&ctx, &mut connect, &view, &decision).await? == Ran::Refused {
        return Ok(Action::requeue(AFTER_REFUSAL));
    }
    if fault.is_some() {
        record(&ctx, &mut connect, &view, &decision).await?;
    }
    if decision.steps.iter().any(Step::releases) {
        return Ok(ctx.released(KIND, connect.meta()));
    }
    Ok(ctx.next(KIND, connect.meta(), &decision, began))
}

/// What became of the steps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ran {
    /// All were run.
    All,
    /// The brokers do not make a topic, and the steps that need it were left out.
    Refused,
}

async fn run_steps(
    ctx: &Context,
    connect: &mut RivvenConnect,
    view: &ConnectView,
    decision: &Decision<Step>,
) -> Result<Ran, ReconcileError> {
    let mut ran = Ran::All;
    for (index, step) in decision.steps.iter().enumerate() {
        if ran == Ran::Refused && !step.outlives_refused_topic() {
            break;
        }
        let outcome =
            connect_step(&ctx.executor, connect, view, ctx.observer.brokers(), step).await;
        ctx.tell_step(KIND, connect, None, step.name(), &outcome)
            .await;
        match outcome {
            Ok(_) => {}
            Err(StepError::Noted(_)) => ran = Ran::Refused,
            Err(error) => {
                if error.is_fault() {
                    crate::reconcile::retry::record_failure(
                        &ctx.observer.memory,
                        &connect.uid().unwrap_or_default(),
                        decision,
                        index,
                        error.to_string(),
                    );
                    record(
                        ctx,
                        connect,
                        view,
                        &step_failed(decision, step, &error.to_string()),
                    )
                    .await?;
                }
                return Err(error.into());
            }
        }
    }
    Ok(ran)
}

async fn record(
    ctx: &Context,
    connect: &mut RivvenConnect,
    view: &ConnectView,
    decision: &Decision<Step>,
) -> Result<(), StepError> {
    let decision =
        Warning::SINK_LOSES_RECORDS.report(decision.clone(), &risks::losses(&connect.spec));
    let decision =
        &Warning::CREDENTIALS_IN_SPEC.report(decision, &risks::credentials(&connect.spec));
    let status = status::connect(connect, &view.observation, decision, ctx.now());
    ctx.record(
        KIND,
        connect,
        status,
        decision,
        (view.observation.recorded, None),
    )
    .await
}
