//! One reconcile of a topic: observe, decide, execute.

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod status;

use std::sync::Arc;
use std::time::Instant;

use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use rivven_fsm::topic::{Step, decide, is_passing, step_failed};
use rivven_fsm::{Decision, Kind, Phase};

use self::execute::topic_step;
use self::observe::{TopicView, observe_topic};
use crate::api::RivvenTopic;
use crate::k8s::caches::packed::Packed;
use crate::k8s::write::error::StepError;
use crate::process::topics::TopicFacts;
use crate::reconcile::context::{Context, ReconcileError};

const KIND: Kind = Kind::Topic;

pub(crate) async fn reconcile(
    object: Arc<Packed<RivvenTopic>>,
    ctx: Arc<Context>,
) -> Result<Action, ReconcileError> {
    let began = Instant::now();
    let (topic, _turn) = match ctx
        .ready(KIND, object.meta(), object.unpack(), began)
        .await?
    {
        Ok(ready) => ready,
        Err(next) => return Ok(next),
    };
    let phase = topic
        .status
        .as_ref()
        .and_then(|status| status.phase)
        .map(Into::into);
    let mut standing = Standing {
        topic,
        phase,
        passed: false,
    };
    loop {
        if let Some(next) = look(&ctx, &mut standing, began).await? {
            return Ok(next);
        }
    }
}

/// A topic within one reconcile.
struct Standing {
    /// As it was read, or as this process wrote it since.
    topic: RivvenTopic,
    /// Where it stands, which is not written if it passes.
    phase: Option<Phase>,
    /// A phase passed: a new topic is made in one look, read back in the next, and written as what
    /// it is then. No more than one phase passes, so that a topic which does not come to rest is
    /// seen.
    passed: bool,
}

/// One look and its steps. `None`: the phase passed, and the next look follows at once.
async fn look(
    ctx: &Context,
    standing: &mut Standing,
    began: Instant,
) -> Result<Option<Action>, ReconcileError> {
    let view = observe_topic(&ctx.observer, &standing.topic, standing.phase).await;
    let decision = decide(&view.observation, ctx.now());
    if let Some(state) = &view.state {
        let (namespace, name) = (
            standing.topic.namespace().unwrap_or_default(),
            standing.topic.name_any(),
        );
        ctx.metrics
            .topic(&namespace, &name, TopicFacts::of(&standing.topic, state));
    }
    let passes = is_passing(&decision) && !standing.passed;
    let fault = crate::reconcile::retry::pending(
        &ctx.observer.memory,
        &standing.topic.uid().unwrap_or_default(),
        &decision,
    );
    if let Some(fault) = &fault {
        let failed = step_failed(&decision, &decision.steps[fault.step], &fault.error);
        record(ctx, standing, &view, &failed).await?;
        if !fault.wait.is_zero() {
            return Ok(Some(Action::requeue(fault.wait)));
        }
    } else if !passes {
        record(ctx, standing, &view, &decision).await?;
    }
    run_steps(ctx, standing, &view, &decision).await?;
    if decision.steps.iter().any(Step::releases) {
        standing.enter(ctx, &decision);
        return Ok(Some(ctx.released(KIND, standing.topic.meta())));
    }
    if passes {
        standing.enter(ctx, &decision);
        standing.passed = true;
        return Ok(None);
    }
    if fault.is_some() {
        record(ctx, standing, &view, &decision).await?;
    }
    Ok(Some(ctx.next(
        KIND,
        standing.topic.meta(),
        &decision,
        began,
    )))
}

async fn run_steps(
    ctx: &Context,
    standing: &mut Standing,
    view: &TopicView,
    decision: &Decision<Step>,
) -> Result<(), ReconcileError> {
    for (index, step) in decision.steps.iter().enumerate() {
        let topic = &mut standing.topic;
        let outcome = topic_step(&ctx.executor, topic, view, ctx.observer.brokers(), step).await;
        ctx.wrote(&topic.metadata);
        if outcome.is_ok() && step.is_told_by_the_phase() {
            ctx.count_step(KIND, topic, step.name(), &outcome);
        } else {
            ctx.tell_step(KIND, topic, view.among.as_ref(), step.name(), &outcome)
                .await;
        }
        if let Err(error) = outcome {
            if error.is_fault() {
                crate::reconcile::retry::record_failure(
                    &ctx.observer.memory,
                    &topic.uid().unwrap_or_default(),
                    decision,
                    index,
                    error.to_string(),
                );
                standing.enter(ctx, decision);
                record(
                    ctx,
                    standing,
                    view,
                    &step_failed(decision, step, &error.to_string()),
                )
                .await?;
            }
            return Err(error.into());
        }
    }
    Ok(())
}

impl Standing {
    /// Enters a phase that is not written. The Event of the next phase, or of the step, tells of
    /// it.
    fn enter(&mut self, ctx: &Context, decision: &Decision<Step>) {
        if self.phase != Some(decision.phase) {
            ctx.count_transition(KIND, self.phase, decision);
            self.phase = Some(decision.phase);
        }
    }
}

async fn record(
    ctx: &Context,
    standing: &mut Standing,
    view: &TopicView,
    decision: &Decision<Step>,
) -> Result<(), StepError> {
    let topic = &mut standing.topic;
    let status = status::topic(topic, &view.observation, decision, ctx.now());
    ctx.record(
        KIND,
        topic,
        status,
        decision,
        (standing.phase, view.among.as_ref()),
    )
    .await?;
    standing.phase = Some(decision.phase);
    Ok(())
}

#[allow(clippy::needless_pass_by_value, reason = "the signature is kube's")]
pub(crate) fn back_off(
    object: Arc<Packed<RivvenTopic>>,
    error: &ReconcileError,
    ctx: Arc<Context>,
) -> Action {
    Action::requeue(ctx.back_off(KIND, object.meta(), error))
}
