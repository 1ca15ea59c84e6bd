//! Writes a record to the canary topic of each cluster, and triggers a reconcile when the outcome
//! changes. A controller of its own, because a whole reconcile may read from the API server.

use std::sync::Arc;
use std::time::Duration;

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use tracing::debug;

use super::context::{Context, ReconcileError};
use crate::api::RivvenCluster;
use crate::execute::StepError;
use crate::execute::canary::write_canary;
use crate::observe::canary;

/// A refused write is reported within a minute.
const EVERY: Duration = Duration::from_secs(45);

pub(super) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Result<Action, ReconcileError> {
    if let Ok(cluster) = &object.0
        && !cluster.spec.paused
        && cluster.metadata.deletion_timestamp.is_none()
        && let Err(error) = write(&ctx, cluster).await
    {
        debug!(%error, "the canary topic was not written");
    }
    Ok(Action::requeue(EVERY))
}

/// Fails unless the broker accepts writes, or has no canary.
pub(super) async fn write(ctx: &Context, cluster: &RivvenCluster) -> Result<(), StepError> {
    let recorded = canary::recorded(cluster);
    if !recorded.created {
        return Ok(());
    }
    let Some(topic) = canary::topic(&ctx.observer, cluster).await else {
        return Ok(());
    };
    if let Some(refusal) = recorded
        .refusal
        .filter(|refusal| refusal.container == topic.container_id)
    {
        return Err(StepError::Moved(refusal.message));
    }
    let before = topic.find().await;
    let written = write_canary(&ctx.executor, &topic).await;
    if topic.find().await != before {
        ctx.canaries.wake(&cluster.metadata);
    }
    written
}
