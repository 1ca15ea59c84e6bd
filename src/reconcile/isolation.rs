//! A panic in a reconcile stops only its object. kube-runtime would pass it on to the controller.

use std::sync::Arc;

use futures::future::BoxFuture;
use kube::runtime::controller::Action;
use rivven_fsm::reconcile::Decision;
use tokio::time::Instant;
use tracing::{error, warn};

use super::context::{Context, ReconcileError, Reconciled};
use super::orphaning::is_orphaning;
use super::reconciler::{Cached, Reconciler, forget};
use super::report::{self, log_name};
use super::retry;
use crate::k8s::malformed::recorded_status;
use crate::process::metrics::Category;
use crate::process::panics::catch;

/// Runs `work`. A panic in it is reported on the object, and retried with back-off.
pub(crate) async fn isolate<K: Reconciler>(
    object: Arc<impl Cached<Kind = K>>,
    ctx: Arc<Context>,
    work: BoxFuture<'static, Reconciled>,
) -> Reconciled {
    let (kind, meta) = (K::KIND, object.meta());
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
    // This may be impossible to learn again.
    let is_orphaning = is_orphaning(memory, uid);
    // The panic may have left the object's in-memory state half updated.
    forget::<K>(&ctx, meta);
    let wait = retry::after_panic(last_retry);
    let next_retry = Some((Instant::now() + wait, wait));
    memory.update(uid, |state| {
        state.panic_retry = next_retry;
        state.is_orphaning = is_orphaning;
    });
    ctx.metrics.failed(kind, Category::Panic);
    error!(object = %log_name(kind, meta), outcome = %format_args!("the reconcile panicked: {panic:?}"), retry_in = %format_args!("{wait:.1?}"));
    let reported = catch(Box::pin(report_panic(object.as_ref(), &ctx))).await;
    if let Err(error) = reported.and_then(|reported| reported.map_err(|error| error.to_string())) {
        warn!(object = %log_name(kind, meta), outcome = %format_args!("the panic could not be reported: {error}"));
    }
    Ok(Action::requeue(wait))
}

async fn report_panic<K: Reconciler>(
    object: &impl Cached<Kind = K>,
    ctx: &Context,
) -> Result<(), ReconcileError> {
    // Not from the cache: the reconcile may have written a status before it panicked.
    let before = recorded_status::<K>(&ctx.observer.reader, object.meta()).await?;
    if before.metadata.uid != object.meta().uid {
        return Ok(());
    }
    let decision = Decision::<K::Step>::panicked(K::KIND, before.phase);
    let status = decision.status();
    if report::untyped::<K>(ctx, &before.metadata, &before, status).await? {
        report::count_transition(&ctx.metrics, K::KIND, before.phase, status);
        ctx.executor
            .record_warning(
                object,
                "Reconcile",
                status.reason(),
                status.message().to_owned(),
            )
            .await;
    }
    Ok(())
}
