//! Deletes the expired records of a cluster whose brokers do not do it themselves.
//!
//! It is a separate controller, so that cluster reconciles do not wait while a broker scans files.

mod backups;
mod checkpoints;
mod confirm;
mod deletion;
pub(crate) mod execute;
mod failure;
pub(crate) mod observe;
mod room;
mod sinks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use rivven_fsm::retention::{Holds, Permission, Risks, Schedule};
use tokio::time::Instant;
use tracing::warn;

use self::deletion::{count_kept, delete};
use self::failure::Failure;
use self::observe::{
    RetentionTarget, expired_offsets, partition_logs, permission, record_sizes, target,
    topics_and_time,
};
use crate::api::RivvenCluster;
use crate::broker::Error::{Timeout, Unreachable};
use crate::k8s::changes::name_of;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::memory::{Memory, Reads, RetentionResult, SinkRisks};
use crate::reconcile::{Context, Reconciled, unreadable};
use crate::shared::retention::hold;
use crate::shared::sinks::Readers;

/// The number of pages to read before deleting expired records and yielding to other clusters.
const MAX_PAGES: usize = 100;
/// Sinks are checked at most this often in a resync interval.
const SINK_CHECKS: u32 = 5;

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Reconciled {
    ctx.observer.caches.synced(object.meta()).await;
    let Ok(cluster) = &object.0 else {
        return Ok(Action::await_change());
    };
    let (memory, uid) = (&ctx.observer.memory, ObjectKey::of(cluster).uid);
    let permission = permission(&ctx.observer.caches, cluster);
    if permission == Permission::Off {
        remember_holds(&ctx, cluster, Holds::default());
        remember_risks(memory, uid, BTreeMap::new());
    }
    if permission.scope().is_none() {
        return Ok(Action::requeue(ctx.resync));
    }
    let Some(target) = target(&ctx.observer, cluster, permission).await else {
        return Ok(Action::requeue(ctx.resync));
    };
    // Taking the schedule is safe, because reconciles of one cluster never overlap.
    let schedule = memory.get(uid, |state| state.retention_schedule.take());
    let mut schedule = schedule.unwrap_or_default();
    let wait = if let Permission::Delete(_) | Permission::Count(_) = permission {
        Box::pin(enforce_if_due(&ctx, cluster, &target, &mut schedule)).await
    } else {
        remember_holds(&ctx, cluster, Holds::default());
        ctx.resync
    };
    Box::pin(check_sinks(&ctx, cluster, &target, &schedule)).await;
    memory.update(uid, |state| state.retention_schedule = Some(schedule));
    Ok(Action::requeue(wait))
}

/// Returns the time until the next check.
async fn enforce_if_due(
    ctx: &Context,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    schedule: &mut Schedule,
) -> Duration {
    let now = ctx.now().timestamp_millis();
    if let Ok(backups) = backups::observe(&ctx.observer, cluster, target, now) {
        schedule.review_holds(&backups, &target.rules);
    }
    Box::pin(sinks::review_waits(
        &ctx.observer,
        cluster,
        target,
        schedule,
    ))
    .await;
    if schedule.is_due(&target.container_id, &target.rules, now) {
        let outcome = enforce(ctx, cluster, target, schedule).await;
        if let Err(Failure::Deferred(wait)) = outcome {
            return wait;
        }
        if let Err(error) = &outcome {
            warn!(cluster = cluster.name_any(), %error, "expired records could not be deleted");
            schedule.give_up();
        }
        let is_reported = match &outcome {
            Err(Failure::Unread(error)) => {
                unreadable::counts(ctx, cluster, Reads::Retention, error)
            }
            Err(Failure::Step(StepError::Broker(Timeout(_) | Unreachable(_)))) => {
                unreadable::has_lasted(ctx, cluster, Reads::Retention)
            }
            _ => {
                unreadable::forget(ctx, cluster, Reads::Retention);
                true
            }
        };
        if is_reported {
            let result = RetentionResult {
                failure: outcome.err().map(|error| error.to_string()),
                fewest_bytes: target.rules.fewest_bytes(),
            };
            remember_result(ctx, cluster, result);
        }
    }
    if let Some(holds) = schedule.holds() {
        remember_holds(ctx, cluster, holds.clone());
    }
    schedule.wait(ctx.now().timestamp_millis(), ctx.resync)
}

async fn enforce(
    ctx: &Context,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    schedule: &mut Schedule,
) -> Result<(), Failure> {
    let (now, grace) = (ctx.now().timestamp_millis(), ctx.resync * 2);
    let may_delete = matches!(target.permission, Permission::Delete(_));
    let (listed, broker_time) = topics_and_time(&ctx.observer.brokers, target).await?;
    let shortened = schedule.begin(&target.rules, listed, now, broker_time);
    for shortened in shortened.into_iter().filter(|_| may_delete) {
        let (reason, message) = shortened.announcement(grace);
        ctx.executor
            .record_warning(cluster, "DeleteExpired", reason, message)
            .await;
    }
    let measured = measure(ctx, target, schedule, grace).await;
    let mut failed = measured.err().map(Failure::from);
    let mut expired = Vec::new();
    let mut responses = std::pin::pin!(expired_offsets(
        &ctx.observer.brokers,
        target,
        schedule.questions(grace)
    ));
    while let Some((request, response)) = responses.next().await {
        match response {
            Ok(response) => expired.extend(schedule.learn(&request, &response)),
            Err(error) => failed = Some(error.into()),
        }
    }
    expired.extend(std::iter::from_fn(|| schedule.answered()));
    for topic in schedule.take_checkpoint_topics(ctx.checkpoint_period, grace) {
        match checkpoints::expired(ctx, target, &topic).await {
            Ok(found) => expired.extend(found),
            Err(error) => {
                schedule.forget(&topic);
                failed = Some(error.into());
            }
        }
    }
    let key = ObjectKey::of(cluster);
    if may_delete {
        failed = Box::pin(delete(ctx, key, target, schedule, expired))
            .await
            .err()
            .or(failed);
    } else {
        for expired in expired {
            schedule.forget(&expired.topic);
            failed = count_kept(&ctx.observer, key.uid, target, expired)
                .await
                .err()
                .or(failed);
        }
    }
    // A check that was deferred stays due.
    if !matches!(failed, Some(Failure::Deferred(_))) {
        schedule.over(grace);
    }
    failed.map_or(Ok(()), Err)
}

/// Measures the partitions that have a size limit by reading their newest records.
async fn measure(
    ctx: &Context,
    target: &RetentionTarget,
    schedule: &mut Schedule,
    grace: Duration,
) -> Result<(), StepError> {
    let logs = partition_logs(&ctx.observer.brokers, target, &schedule.to_weigh(grace)).await?;
    schedule.see(logs);
    for _ in 0..MAX_PAGES {
        let Some(unread) = schedule.unread() else {
            break;
        };
        let _reader = ctx
            .observer
            .limits
            .record_reads
            .acquire(&target.address.namespace)
            .await;
        if let Some(page) = record_sizes(&ctx.observer.brokers, target, &unread).await? {
            schedule.weigh(unread, &page);
        }
    }
    Ok(())
}

/// Finds the sinks that are about to lose records, for the status of their connects.
async fn check_sinks(
    ctx: &Context,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    schedule: &Schedule,
) {
    let (observer, key) = (&ctx.observer, ObjectKey::of(cluster));
    let last = observer
        .memory
        .get(key.uid, |state| state.sink_risks.clone());
    if last.is_some_and(|last| last.checked_at.elapsed() < ctx.resync / SINK_CHECKS) {
        return;
    }
    let readers = Readers::of(&observer.caches, (key.namespace, key.name));
    match sinks::risks(observer, cluster, target, &readers, schedule).await {
        Ok(risks) => remember_risks(&observer.memory, key.uid, risks),
        Err(error) => warn!(cluster = key.name, %error, "the offsets of sinks could not be read"),
    }
}

/// The end of a failure is reported at once, so that no warning stays until the cluster's next resync.
fn remember_result(ctx: &Context, cluster: &RivvenCluster, result: RetentionResult) {
    let (memory, uid) = (&ctx.observer.memory, ObjectKey::of(cluster).uid);
    let has_succeeded = result.failure.is_none();
    let before = memory.update(uid, |state| state.retention_result.replace(result.into()));
    if has_succeeded && before.is_some_and(|it| it.failure.is_some()) {
        ctx.findings.send(name_of(cluster.meta()));
    }
}

fn remember_holds(ctx: &Context, cluster: &RivvenCluster, holds: Holds) {
    let (memory, uid) = (&ctx.observer.memory, ObjectKey::of(cluster).uid);
    let reported = || hold(memory, cluster, (uid, None), ctx.now());
    let before = reported();
    memory.update(uid, |state| state.retention_holds = Some(Arc::new(holds)));
    if reported() != before {
        ctx.findings.send(name_of(cluster.meta()));
    }
}

fn remember_risks(memory: &Memory, uid: &str, by_connect: BTreeMap<String, Risks>) {
    let checked_at = Instant::now();
    let risks = Arc::new(SinkRisks {
        checked_at,
        by_connect,
    });
    memory.update(uid, |state| state.sink_risks = Some(risks));
}
