//! The reconcile loop of all kinds: observe, decide, write the status, execute.

mod confirm;
mod context;
mod execute;
pub(crate) mod isolation;
mod meta;
pub(crate) mod orphaning;
mod reconciler;
mod records;
mod report;
mod retry;
mod run;
pub(crate) mod slots;
mod steps;
pub(crate) mod unreadable;
pub(crate) mod warnings;

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use rivven_fsm::Kind;
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use tracing::debug;

use self::context::CACHE_LAG;
use self::execute::{Attempt, Basis, execute, needs_live_read};
use self::retry::Retry;
use self::run::Run;
use crate::k8s::caches::known::{allows, recorded_users};
use crate::k8s::caches::lists::Unconfirmed;
use crate::k8s::key::ObjectKey;
use crate::k8s::malformed::recorded_status;
use crate::k8s::read_once;
use crate::memory::Reads;
use crate::process::metrics::Outcome;
use crate::process::panics;
pub use context::Context;
pub(crate) use context::{ReconcileError, Reconciled};
pub(crate) use reconciler::{Cached, Reconciler, STATUS_INTERVAL, forget};
pub(crate) use retry::back_off;

pub(crate) async fn reconcile<K: Reconciler>(
    cached: Arc<impl Cached<Kind = K>>,
    ctx: Arc<Context>,
) -> Reconciled {
    let (began, meta) = (Instant::now(), cached.meta());
    ctx.observer.caches.synced(meta).await;
    if let Some(wait) = ctx.cache_lag(meta) {
        return Ok(Action::requeue(wait));
    }
    let namespace = ObjectKey::of_meta(meta).namespace;
    let Some(_slot) = ctx.slots.take(K::KIND, namespace) else {
        return Ok(Action::requeue(ctx.slots.retry_delay()));
    };
    let parsed = cached.parse();
    let is_malformed = parsed.is_err();
    let mut object = match parsed {
        Ok(object) => object,
        Err(message) => {
            let before = recorded_status::<K>(&ctx.observer.reader, meta).await?;
            if before.metadata.deletion_timestamp.is_none() {
                let decision = report::malformed::<K>(&ctx, meta, &before, &message).await?;
                let requeue = decision.requeue();
                return Ok(succeeded(&ctx, K::KIND, meta, &decision, requeue, began));
            }
            // Its finalizer still has to be removed.
            before.stand_in()?
        }
    };
    if ctx.injects_panics {
        panics::inject(object.meta());
    }
    records::write_back(&ctx, &mut object).await;
    announce_namespace(&ctx, namespace, object.cluster());
    orphaning::check(&ctx.observer, &object);
    let mut run = Run::new(&ctx, object, is_malformed);
    loop {
        // Boxed, so that a reconcile that must wait for a slot or a cache is small.
        if let Some(next) = Box::pin(pass(&mut run, began)).await? {
            return Ok(next);
        }
        if orphaning::is_unreported(meta, run.object.meta()) {
            return Ok(Action::await_change());
        }
    }
}

/// Triggers a cluster that has yet to record that this namespace has objects on it.
fn announce_namespace(ctx: &Context, namespace: &str, cluster: Option<(&str, &str)>) {
    if let Some((cluster_ns, name)) = cluster
        && cluster_ns != namespace
        && ctx.observer.caches.is_cluster(cluster_ns, name, |it| {
            allows(it, namespace) && !recorded_users(it).contains(namespace)
        })
    {
        ctx.findings.send((cluster_ns.to_owned(), name.to_owned()));
    }
}

/// A decision, and what it was made from.
struct Decided<K: Reconciler> {
    view: K::View,
    decision: Decision<K::Step>,
    retry: Option<Retry>,
    basis: Basis,
}

/// Observes and decides, from a live read if a step needs one. `Break`: the reconcile ends without a decision.
async fn decide<K: Reconciler>(
    run: &mut Run<'_, K>,
) -> Result<ControlFlow<Action, Decided<K>>, ReconcileError> {
    let ctx = run.ctx;
    let uid = run.object.uid().unwrap_or_default();
    let memory = &ctx.observer.memory;
    let decided = |view, basis| {
        let decision = K::decide(&view);
        Decided {
            retry: retry::pending(memory, &uid, &decision),
            view,
            decision,
            basis,
        }
    };
    let meta = meta::observe(ctx, &run.object, run.phase);
    let cached: Decided<K> = decided(unreadable::observe(run, meta).await?, Basis::Caches);
    let attempt = Attempt::after(cached.retry.as_ref());
    if !confirm::are_caches_behind(memory, &uid)
        && !needs_live_read(memory, &uid, &cached.decision, attempt)
    {
        return Ok(Continue(cached));
    }
    Ok(match Box::pin(confirm::observe_live(run)).await {
        Ok(Some(live)) => Continue(decided(live, Basis::LiveRead)),
        Ok(None) => Break(Action::await_change()),
        Err(Unconfirmed::Deferred(wait)) => Break(Action::requeue(wait)),
        Err(Unconfirmed::Failed(error)) => {
            let view = &cached.view;
            if unreadable::waits_for_retry(ctx, &run.object, view, Reads::BeforeStep, &error) {
                return Err(error.into());
            }
            let basis = Basis::FailedRead(error);
            Continue(Decided { basis, ..cached })
        }
    })
}

/// Observes, decides and acts once. Returns `None` if another pass follows at once.
async fn pass<K: Reconciler>(
    run: &mut Run<'_, K>,
    began: Instant,
) -> Result<Option<Action>, ReconcileError> {
    let ctx = run.ctx;
    let Decided {
        view,
        decision,
        retry,
        basis,
    } = match read_once::during(Box::pin(decide(run))).await? {
        Continue(decided) => decided,
        Break(next) => return Ok(Some(next)),
    };
    log_decision(ctx, &run.object, &basis, &decision);
    let backoff = retry.as_ref().and_then(|it| it.backoff);
    // During a back-off nothing is read, which does not show that the reads work again.
    if !matches!(basis, Basis::FailedRead(_)) && backoff.is_none() {
        unreadable::forget(ctx, &run.object, Reads::BeforeStep);
    }

    // The status comes first, so that users see what is about to happen.
    let is_transient = decision.is_transient() && !run.skipped_phase;
    let is_status_last = retry.is_none() && decision.is_status_last();
    let delay = report::status_delay(ctx, &run.object, &view, run.phase, &decision);
    let written = match &retry {
        Some(retry) => run.record(&view, &retry.status).await,
        None if is_transient || is_status_last || delay.is_some() => Ok(()),
        None => run.record(&view, decision.status()).await,
    };

    let attempt = match &written {
        Ok(()) => Attempt::after(retry.as_ref()),
        Err(_) => Attempt::WithoutStatus,
    };
    let executed = execute(run, &view, &decision, attempt, &basis).await?;
    written?;
    if is_status_last && !executed.has_reported_failure {
        run.record(&view, decision.status()).await?;
    }
    if let Some(wait) = backoff.or(executed.interrupted_for) {
        return Ok(Some(Action::requeue(wait)));
    }

    if decision
        .steps()
        .iter()
        .any(|it| it.policy().removes_finalizer)
    {
        // The object may be gone already, and then nothing else would remove its metrics.
        run.enter_phase(decision.status());
        forget::<K>(ctx, run.object.meta());
        return Ok(Some(Action::await_change()));
    }
    if is_transient {
        run.enter_phase(decision.status());
        run.skipped_phase = true;
        return Ok(None);
    }
    if retry.is_some() {
        run.record(&view, decision.status()).await?;
    }
    let requeue = [decision.requeue(), delay, executed.requeue_after]
        .into_iter()
        .flatten()
        .min();
    Ok(Some(succeeded(
        ctx,
        K::KIND,
        run.object.meta(),
        &decision,
        requeue,
        began,
    )))
}

/// Logs only the names of steps and the codes of reasons, because their arguments and messages can quote a Secret.
fn log_decision<K: Reconciler>(
    ctx: &Context,
    object: &K,
    basis: &Basis,
    decision: &Decision<K::Step>,
) {
    let status = decision.status();
    let steps = decision.steps().iter().map(ReconcileStep::name);
    let blockers = status.blocked_by().iter().map(|it| it.reason().as_str());
    debug!(
        object = %report::log_name(K::KIND, object.meta()),
        basis = basis.name(),
        phase = %status.phase(),
        reason = %status.reason(),
        steps = steps.collect::<Vec<_>>().join(","),
        blockers = blockers.collect::<Vec<_>>().join(","),
        next_look = ?decision.requeue().unwrap_or(ctx.resync),
    );
}

fn succeeded<S>(
    ctx: &Context,
    kind: Kind,
    meta: &ObjectMeta,
    decision: &Decision<S>,
    requeue: Option<Duration>,
    began: Instant,
) -> Action {
    let outcome = match (
        decision.steps().is_empty(),
        decision.status().blocked_by().is_empty(),
    ) {
        (false, _) => Outcome::Progressing,
        (true, false) => Outcome::Waiting,
        (true, true) => Outcome::Converged,
    };
    ctx.metrics.reconciled(kind, outcome, began.elapsed());
    let uid = ObjectKey::of_meta(meta).uid;
    retry::reset(&ctx.observer.memory, uid);
    // Up to a tenth earlier, so that a thousand objects do not resync at once.
    let hash = |sum: u32, byte: u8| sum.wrapping_mul(31).wrapping_add(byte.into());
    let jitter = f64::from(uid.bytes().fold(0, hash) % 100) / 1000.0;
    let resync = ctx.resync.mul_f64(1.0 - jitter);
    Action::requeue(requeue.unwrap_or(resync).max(CACHE_LAG))
}
