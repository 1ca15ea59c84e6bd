//! Tells the proxy of a cluster which topics have a `RivvenTopic`.
//!
//! The proxy hides the records of a topic that a client has deleted. But a `RivvenTopic` gets its records back.

use crate::api::{RivvenCluster, RivvenTopic};
use crate::broker::CanaryTopic;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::reconcile::Context;
use crate::shared::canary;

/// Sends nothing while an object may be missing from the list. The proxy then keeps the last list, or hides nothing.
pub(super) async fn send(ctx: &Context, cluster: &RivvenCluster) -> Result<(), StepError> {
    let (caches, key) = (&ctx.observer.caches, ObjectKey::of(cluster));
    caches.synced(&cluster.metadata).await;
    let canary = canary::topic(&ctx.observer, cluster).await;
    let Some(canary) = canary.filter(CanaryTopic::takes_managed_topics) else {
        return Ok(());
    };
    if !caches.unknown_on::<RivvenTopic>(cluster).is_empty() {
        return Ok(());
    }
    let topics = caches.topic_names.topics(key.namespace, key.name);
    ctx.executor.ensure_leader()?;
    Ok(canary.name_managed_topics(&topics).await?)
}
