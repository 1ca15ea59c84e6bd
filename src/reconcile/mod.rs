//! The reconcile loop of all kinds: observe, decide, write the status, execute.

mod context;
pub(crate) mod isolation;
mod reconciler;
mod report;
mod retry;
pub(crate) mod slots;
mod steps;

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use rivven_fsm::{Decision, Kind, StepRules};
use tracing::warn;

use self::context::CACHE_LAG;
use self::steps::StepReporter;
use crate::k8s::key::identity;
use crate::k8s::malformed::recorded_status;
use crate::k8s::read::Reading;
use crate::k8s::write::error::StepError;
use crate::memory::Rejection;
use crate::process::metrics::Outcome;
use crate::process::panics;
pub(crate) use context::Reconciled;
pub use context::{Context, ReconcileError};
pub(crate) use reconciler::{Cached, Pass, Reconciler, STATUS_INTERVAL, forget};

/// A rejected step is remembered and changes the next decision, so that follows soon.
const AFTER_REJECTION: Duration = Duration::from_millis(100);
/// A failed step of the additions has no back-off, because that would delay the other steps.
const AFTER_FAILED_ADDITION: Duration = Duration::from_secs(10);

pub(crate) async fn reconcile<K: Reconciler>(
    cached: Arc<impl Cached<Kind = K>>,
    ctx: Arc<Context>,
) -> Reconciled {
    let (began, meta) = (Instant::now(), cached.meta());
    ctx.observer.caches.synced(meta).await;
    if let Some(wait) = ctx.cache_lag(meta) {
        return Ok(Action::requeue(wait));
    }
    let [namespace, ..] = identity(meta);
    let Some(_slot) = ctx.slots.take(K::KIND, namespace) else {
        return Ok(Action::requeue(ctx.slots.retry_delay()));
    };
    let object = match cached.parse() {
        Ok(object) => object,
        Err(message) => {
            let before = recorded_status::<K>(&ctx.observer.reader, meta).await?;
            if before.metadata.deletion_timestamp.is_none() {
                let decision = report::malformed::<K>(&ctx, meta, &before, &message).await?;
                let requeue = decision.requeue;
                return Ok(succeeded(&ctx, K::KIND, meta, &decision, requeue, began));
            }
            // Its finalizer still has to be removed.
            before.stand_in()?
        }
    };
    if ctx.injects_panics {
        panics::inject(object.meta());
    }
    let mut run = Run::new(&ctx, object, Reading::Cached);
    loop {
        if let Some(next) = run.pass(began).await? {
            return Ok(next);
        }
    }
}

/// One reconcile of one object.
struct Run<'a, K> {
    ctx: &'a Context,
    /// The object as it was read, or as this reconcile has written it since.
    object: K,
    pass: Pass,
    /// Only one transient phase is not written, so that an object that never settles shows it.
    skipped_phase: bool,
}

impl<'a, K: Reconciler> Run<'a, K> {
    fn new(ctx: &'a Context, object: K, reading: Reading) -> Self {
        let phase = object.phase();
        Self {
            ctx,
            object,
            pass: Pass { reading, phase },
            skipped_phase: false,
        }
    }

    /// Returns `None` if another pass follows at once.
    async fn pass(&mut self, began: Instant) -> Result<Option<Action>, ReconcileError> {
        let (ctx, uid) = (self.ctx, self.object.uid().unwrap_or_default());
        let observed = self.object.observe(ctx, self.pass).await?;
        let decision = K::decide(&report::subject(ctx, &self.object), &observed);
        let is_recorded = self.execute_additions(&observed).await;
        let retry = retry::pending(&ctx.observer.memory, &uid, &decision);

        let backs_off = retry.as_ref().is_some_and(|retry| !retry.wait.is_zero());
        if !backs_off && self.needs_live_read(&decision) {
            let live = ctx.observer.reader.latest(&self.object).await?;
            let Some(live) = live.filter(|live| live.uid().as_ref() == Some(&uid)) else {
                return Ok(Some(Action::await_change()));
            };
            *self = Self::new(ctx, live, Reading::Newest);
            return Ok(None);
        }

        // The status comes first, so that users see what is about to happen.
        let is_transient = K::Step::is_transient(&decision) && !self.skipped_phase;
        let again = (!is_recorded).then_some(AFTER_FAILED_ADDITION);
        let mut requeue = decision.requeue.into_iter().chain(again).min();
        if let Some(retry) = &retry {
            let step = &decision.steps[retry.step];
            let failed = step.failed(&decision, &retry.error);
            self.record(&observed, &failed).await?;
            if backs_off {
                let wait = step.retry_after(&decision, retry.wait);
                return Ok(Some(Action::requeue(wait)));
            }
        } else if let Some(wait) =
            report::status_delay(ctx, &self.object, &observed, self.pass.phase, &decision)
        {
            requeue = Some(requeue.map_or(wait, |sooner| sooner.min(wait)));
        } else if !is_transient {
            self.record(&observed, &decision).await?;
        }

        if let Some(wait) = self.execute(&observed, &decision, retry.is_some()).await? {
            return Ok(Some(Action::requeue(wait)));
        }
        if decision.steps.iter().any(StepRules::removes_finalizer) {
            // The object may be gone already, and then nothing else would remove its metrics.
            self.enter_phase(&decision);
            forget::<K>(ctx, self.object.meta());
            return Ok(Some(Action::await_change()));
        }
        if is_transient {
            self.enter_phase(&decision);
            self.skipped_phase = true;
            return Ok(None);
        }
        if retry.is_some() {
            self.record(&observed, &decision).await?;
        }
        let meta = self.object.meta();
        let action = succeeded(ctx, K::KIND, meta, &decision, requeue, began);
        Ok(Some(action))
    }

    /// A deletion needs none, because it deletes each owned object by its uid.
    fn needs_live_read(&self, decision: &Decision<K::Step>) -> bool {
        self.pass.reading == Reading::Cached
            && self.object.meta().deletion_timestamp.is_none()
            && decision.steps.iter().any(StepRules::needs_live_read)
    }

    /// Returns false if a step failed. A refusal is remembered for the status, and is retried only rarely.
    async fn execute_additions(&mut self, observed: &K::Observed) -> bool {
        let mut events = StepReporter::new(self.ctx, observed);
        let mut is_done = true;
        let memory = &self.ctx.observer.memory;
        let uid = self.object.uid().unwrap_or_default();
        let steps = K::additions(observed).steps;
        let mut refused = memory.update(&uid, |it| std::mem::take(&mut it.refused_additions));
        refused.retain(|(step, refusal)| steps.contains(step) && !refusal.observed().retry);
        for step in steps {
            if refused.iter().any(|it| it.0 == step) {
                is_done = false;
                continue;
            }
            let result = Box::pin(self.object.execute_addition(self.ctx, observed, &step)).await;
            self.ctx.record_write(self.object.meta());
            Box::pin(events.outcome(&self.object, step.name(), &result)).await;
            is_done &= result.is_ok();
            if let Some(error) = result.err().filter(StepError::is_refusal) {
                refused.push((step, Rejection::new(error.to_string())));
            }
        }
        memory.update(&uid, |it| it.refused_additions = refused);
        is_done
    }

    /// Runs the steps. Returns when to retry if one failed or was rejected.
    async fn execute(
        &mut self,
        observed: &K::Observed,
        decision: &Decision<K::Step>,
        is_retry: bool,
    ) -> Result<Option<Duration>, StepError> {
        let (ctx, uid) = (self.ctx, self.object.uid().unwrap_or_default());
        let (mut failed, mut rejected) = (None, false);
        let mut events = StepReporter::new(ctx, observed);
        for (index, step) in decision.steps.iter().enumerate() {
            if failed.is_some() && !step.runs_after_failure() {
                continue;
            }
            if rejected && !step.runs_after_rejection() {
                break;
            }
            let result = self.object.execute(ctx, observed, step).await;
            ctx.record_write(self.object.meta());
            events.step(&self.object, step, &result).await;
            match result {
                Err(error) if error.is_remembered_rejection() => rejected = true,
                Err(error) if failed.is_none() => {
                    if error.is_fault() {
                        let message = error.to_string();
                        let reported = step.failed(decision, &message);
                        retry::record_failure(&ctx.observer.memory, &uid, decision, index, message);
                        // During a retry, the object has stayed in the phase of the failure.
                        if !is_retry {
                            self.enter_phase(decision);
                        }
                        self.record(observed, &reported).await?;
                    }
                    failed = Some((step, error));
                }
                // Later failures are retried together with the first.
                _ => {}
            }
        }
        events.flush(&self.object).await;
        let Some((step, error)) = failed else {
            return Ok(rejected.then_some(AFTER_REJECTION));
        };
        let backoff = back_off(ctx, K::KIND, self.object.meta(), &error.into());
        Ok(Some(step.retry_after(decision, backoff)))
    }

    async fn record(
        &mut self,
        observed: &K::Observed,
        decision: &Decision<K::Step>,
    ) -> Result<(), StepError> {
        let from = self.pass.phase.replace(decision.phase);
        report::decision(self.ctx, &mut self.object, observed, from, decision).await
    }

    /// Counts a transition without writing the status.
    fn enter_phase(&mut self, decision: &Decision<K::Step>) {
        let from = self.pass.phase.replace(decision.phase);
        if from != Some(decision.phase) {
            report::count_transition(&self.ctx.metrics, K::KIND, from, decision);
        }
    }
}

fn succeeded<S>(
    ctx: &Context,
    kind: Kind,
    meta: &ObjectMeta,
    decision: &Decision<S>,
    requeue: Option<Duration>,
    began: Instant,
) -> Action {
    let outcome = match (decision.steps.is_empty(), decision.blocked_by.is_empty()) {
        (false, _) => Outcome::Progressing,
        (true, false) => Outcome::Waiting,
        (true, true) => Outcome::Converged,
    };
    ctx.metrics.reconciled(kind, outcome, began.elapsed());
    let [.., uid] = identity(meta);
    retry::reset(&ctx.observer.memory, uid);
    // Up to a tenth earlier, so that a thousand objects do not resync at once.
    let hash = |sum: u32, byte: u8| sum.wrapping_mul(31).wrapping_add(byte.into());
    let jitter = f64::from(uid.bytes().fold(0, hash) % 100) / 1000.0;
    let resync = ctx.resync.mul_f64(1.0 - jitter);
    Action::requeue(requeue.unwrap_or(resync).max(CACHE_LAG))
}

/// Counts a failure, and returns the delay before the retry. Conflicts back off too: usually a
/// watch event triggers the retry sooner, and if none does, a constant rate would not help.
pub(crate) fn back_off(
    ctx: &Context,
    kind: Kind,
    meta: &ObjectMeta,
    error: &ReconcileError,
) -> Duration {
    ctx.metrics.failed(kind, error.category());
    let [.., uid] = identity(meta);
    let wait = retry::next_delay(&ctx.observer.memory, uid);
    if !matches!(error, ReconcileError::Step(step) if !step.is_fault()) {
        warn!(object = %report::log_name(kind, meta), outcome = %error, retry_in = %format_args!("{wait:.1?}"));
    }
    wait
}
