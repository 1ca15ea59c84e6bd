//! Writes the logins and access rules of a cluster to the Secret that its proxy mounts, and follows
//! them until the proxy has confirmed them.
//!
//! It is a separate controller, so that a revocation waits for no rollout, refused spec or pause.

mod desired;
mod execute;
mod files;
mod policy;

use std::sync::Arc;
use std::time::Duration;

use kube::Resource;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use rivven_fsm::access::{Delivery, Proxy, Step};
use tokio::time::Instant;
use tracing::warn;

use crate::api::RivvenCluster;
use crate::k8s::changes::name_of;
use crate::k8s::failed_read;
use crate::k8s::key::ObjectKey;
use crate::k8s::read_cache::MAX_AGE;
use crate::memory::{Access, Reads};
use crate::names;
use crate::reconcile::{Context, ReconcileError, Reconciled, unreadable};
use crate::shared::access::{quotas, state};
use crate::shared::brokers::broker_pod;

const RETRY: Duration = Duration::from_secs(5);
/// How often the Secret is read while a pod may be waiting for it.
const WHILE_STARTING: Duration = Duration::from_secs(15);
/// How often the proxy is asked who has reached a quota.
const WITH_QUOTAS: Duration = Duration::from_secs(30);

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Reconciled {
    let observer = &ctx.observer;
    observer.caches.synced(object.meta()).await;
    let Ok(cluster) = &object.0 else {
        return Ok(Action::await_change());
    };
    let key = ObjectKey::of(cluster);
    if !state::has_logins(&observer.caches, key) {
        observer.memory.get(key.uid, |state| {
            state.roles = None;
            state.access.take()
        });
        return Ok(Action::await_change());
    }
    let (_lock, before) = state::lock(observer, key).await;
    let mut access = Access::clone(&before);
    access.problems.clear();
    access.lacks_file = false;
    let (requeue, failure) =
        failed_read::during(Box::pin(deliver(&ctx, cluster, &mut access))).await;
    let mut requeue = requeue.unwrap_or_else(|error| {
        warn!(cluster = key.name, %error, "logins and access rules could not be written");
        access.problems.push(error);
        access.read_at = None;
        Some(RETRY)
    });
    // Only the report waits for a retry. What could be read was written, because it may be a revocation.
    if let Some(error) = failure {
        if !unreadable::counts(&ctx, cluster, Reads::Access, &error) {
            access.problems.clone_from(&before.problems);
            access.lacks_file = before.lacks_file;
        }
        let retry = RETRY.max(ReconcileError::from(error).retry_after());
        requeue = Some(requeue.map_or(retry, |it| it.min(retry)));
    } else {
        unreadable::forget(&ctx, cluster, Reads::Access);
    }
    let has_changed = outcome(&access) != outcome(&before);
    state::remember(observer, key.uid, Arc::new(access));
    if has_changed {
        ctx.access_outcomes.send(name_of(&cluster.metadata));
    }
    Ok(Action::requeue(requeue.unwrap_or(ctx.resync)))
}

/// Returns what the statuses of other objects depend on.
fn outcome(access: &Access) -> impl PartialEq {
    let hashes = [&access.written, &access.confirmed].map(|it| it.as_ref().map(|it| &it.hash));
    let guests = access.guests.iter();
    let reached = guests.map(|(name, it)| (name, it.reached_storage(), it.reached_partitions()));
    (
        hashes,
        &access.problems,
        &access.left_out,
        (access.lacks_quotas, access.lacks_storage_quotas),
        (&access.limited_logins, reached.collect::<Vec<_>>()),
    )
}

async fn deliver(
    ctx: &Context,
    cluster: &RivvenCluster,
    access: &mut Access,
) -> Result<Option<Duration>, String> {
    let (observer, key) = (&ctx.observer, ObjectKey::of(cluster));
    let is_known = state::ask_proxy(observer, key, access).await;
    // A pod cannot start if somebody has deleted the Secret.
    let is_starting =
        access.proxy == Proxy::Absent && broker_pod(&observer.caches, key, 0).is_some();
    let max_age = if is_starting { WHILE_STARTING } else { MAX_AGE };
    if !is_known || access.read_at.is_none_or(|at| at.elapsed() >= max_age) {
        state::read_secret(observer, key, access).await?;
    }
    if matches!(access.proxy, Proxy::Absent | Proxy::Current) {
        access.waiting_since = None;
    } else {
        access.waiting_since.get_or_insert_with(Instant::now);
    }
    let desired = desired::secret(ctx, cluster, access).await?;

    let delivery = Delivery {
        is_written: desired.is_written(&observer.memory, key.uid, access),
        proxy: access.proxy,
        waited: access
            .waiting_since
            .map(|at| at.elapsed())
            .unwrap_or_default(),
        refreshed: access.refreshed_at.map(|at| at.elapsed()),
    };
    if delivery.is_overdue() {
        access.problems.push(format!(
            "the proxy has not confirmed the newest logins and rules: see kubectl logs {} -c {}",
            names::pod(key.name, 0),
            names::PROXY_CONTAINER
        ));
    }
    let (step, requeue) = delivery.decide();
    match step {
        Some(Step::WriteSecret) => execute::write_secret(&ctx.executor, desired, access).await?,
        Some(Step::RefreshPod) => execute::refresh_pod(ctx, key, access).await,
        _ => {}
    }
    let next_read = is_starting.then_some(WHILE_STARTING);
    let written = access.written.as_ref();
    let next_report = written
        .filter(|it| quotas::limit_anybody(&it.policy))
        .map(|_| WITH_QUOTAS);
    Ok(requeue
        .into_iter()
        .chain(next_read)
        .chain(next_report)
        .min())
}
