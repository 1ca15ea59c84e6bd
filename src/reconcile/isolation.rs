//! A panic in a reconcile stops only its object. kube-runtime would pass it on to the controller.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kube::Resource;
use kube::runtime::controller::Action;
use rivven_fsm::{Decision, Kind};
use tokio::time::Instant;
use tracing::{error, warn};

use super::context::{Context, ReconcileError, named};
use super::retry;
use crate::k8s::malformed::recorded_status;
use crate::process::metrics::Category;
use crate::process::panics::catch;

type Reconciled = Result<Action, ReconcileError>;

/// `reconcile`, with its panics reported on the object and retried with back-off.
pub(crate) fn isolated<K, F>(
    kind: Kind,
    reconcile: fn(Arc<K>, Arc<Context>) -> F,
) -> impl Fn(Arc<K>, Arc<Context>) -> BoxFuture<'static, Reconciled>
where
    K: Resource<DynamicType = ()> + Send + Sync + 'static,
    F: Future<Output = Reconciled> + Send + 'static,
{
    move |object, ctx| {
        let work = reconcile(Arc::clone(&object), Arc::clone(&ctx)).boxed();
        async move { run(kind, object.as_ref(), &ctx, work).await }.boxed()
    }
}

async fn run<K>(
    kind: Kind,
    object: &K,
    ctx: &Context,
    work: BoxFuture<'_, Reconciled>,
) -> Reconciled
where
    K: Resource<DynamicType = ()>,
{
    let meta = object.meta();
    let uid = meta.uid.as_deref().unwrap_or_default();
    // The status that reports a panic triggers the next reconcile at once.
    let memory = &ctx.observer.memory;
    let last_retry = memory.get(uid, |state| state.panic_retry);
    if let Some((at, _)) = last_retry.filter(|(at, _)| *at > Instant::now()) {
        return Ok(Action::requeue(at - Instant::now()));
    }
    let panic = match catch(work).await {
        Ok(reconciled) => return reconciled,
        Err(panic) => panic,
    };
    // The panic may have left it half updated.
    ctx.forget(kind, meta);
    let wait = retry::after_panic(last_retry);
    let next_retry = Some((Instant::now() + wait, wait));
    memory.update(uid, |state| state.panic_retry = next_retry);
    ctx.metrics.failed(kind, Category::Panic);
    error!(object = %named(kind, meta), outcome = %format_args!("the reconcile panicked: {panic:?}"), retry_in = %format_args!("{wait:.1?}"));
    let reported = catch(Box::pin(report(kind, object, ctx))).await;
    if let Err(error) = reported.and_then(|reported| reported.map_err(|error| error.to_string())) {
        warn!(object = %named(kind, meta), outcome = %format_args!("the panic could not be reported: {error}"));
    }
    Ok(Action::requeue(wait))
}

async fn report<K>(kind: Kind, object: &K, ctx: &Context) -> Result<(), ReconcileError>
where
    K: Resource<DynamicType = ()>,
{
    // Not from the cache: the reconcile may have written a status before it panicked.
    let before = recorded_status::<K>(&ctx.observer, object.meta()).await?;
    if before.metadata.uid != object.meta().uid {
        return Ok(());
    }
    let decision = Decision::panicked(kind, before.phase);
    if ctx
        .record_untyped::<K>(kind, &before.metadata, &before, &decision)
        .await?
    {
        ctx.count_transition(kind, before.phase, &decision);
        ctx.executor
            .tell_warning(object, "Reconcile", decision.reason, decision.message)
            .await;
    }
    Ok(())
}
