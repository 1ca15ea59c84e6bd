//! Writes a record to the canary topic of each cluster, and triggers a reconcile when the outcome
//! changes. A controller of its own, because a whole reconcile may read from the API server.

use std::sync::Arc;
use std::time::Duration;

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use tracing::debug;

use super::managed_topics;
use crate::api::RivvenCluster;
use crate::reconcile::{Context, Reconciled};
use crate::shared::canary::write;

/// A refused write is reported within a minute.
const INTERVAL: Duration = Duration::from_secs(45);

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Reconciled {
    // The write is boxed, because the futures of all clusters are created at once.
    if let Ok(cluster) = &object.0
        && !cluster.spec.paused
        && cluster.metadata.deletion_timestamp.is_none()
        && let Err(error) = Box::pin(write(&ctx, cluster)).await
    {
        debug!(%error, "the canary topic was not written");
    }
    if let Ok(cluster) = &object.0
        && !cluster.spec.paused
        && let Err(error) = Box::pin(managed_topics::send(&ctx, cluster)).await
    {
        debug!(%error, "the proxy was not told the managed topics");
    }
    Ok(Action::requeue(INTERVAL))
}
