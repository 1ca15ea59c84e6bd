//! Deletes the expired records of a cluster whose brokers do not do it themselves.
//!
//! It is a separate controller, so that cluster reconciles do not wait while a broker scans files.

pub(crate) mod execute;
pub(crate) mod observe;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use rivven_fsm::retention::{Expired, Schedule};
use tokio::time::Instant;
use tracing::{info, warn};

use self::execute::delete_expired;
use self::observe::{
    RetentionTarget, expired_offsets, partition_logs, record_sizes, remember_retention,
    retention_target, topics_and_time,
};
use crate::api::RivvenCluster;
use crate::k8s::write::error::StepError;
use crate::names;
use crate::reconcile::{Context, Reconciled};
use crate::shared::canary;

/// The number of pages to read before deleting expired records and yielding to other clusters.
const MAX_PAGES: usize = 100;
/// A write to the canary topic proves for this long that the disk is not full.
const WRITABLE_FOR: Duration = Duration::from_secs(1);

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Reconciled {
    ctx.observer.caches.synced(object.meta()).await;
    let Ok(cluster) = &object.0 else {
        return Ok(Action::await_change());
    };
    let Some(target) = retention_target(&ctx.observer, cluster).await else {
        return Ok(Action::requeue(ctx.resync));
    };
    let uid = cluster.uid().unwrap_or_default();
    // Taking the schedule is safe, because reconciles of one cluster never overlap.
    let memory = &ctx.observer.memory;
    let schedule = memory.get(&uid, |state| state.retention_schedule.take());
    let mut schedule = schedule.unwrap_or_default();
    if schedule.is_due(
        &target.incarnation,
        &target.rules,
        ctx.now().timestamp_millis(),
    ) {
        let outcome = enforce(&ctx, cluster, &target, &mut schedule).await;
        if let Err(error) = &outcome {
            warn!(cluster = cluster.name_any(), %error, "expired records could not be deleted");
            schedule.give_up();
        }
        remember_retention(
            &ctx.observer.memory,
            &uid,
            &target.rules,
            outcome.err().map(|error| error.to_string()),
        );
    }
    let wait = schedule.wait(ctx.now().timestamp_millis(), ctx.resync);
    memory.update(&uid, |state| state.retention_schedule = Some(schedule));
    Ok(Action::requeue(wait))
}

async fn enforce(
    ctx: &Context,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    schedule: &mut Schedule,
) -> Result<(), StepError> {
    let (now, grace) = (ctx.now().timestamp_millis(), ctx.resync * 2);
    let (listed, broker_time) = topics_and_time(&ctx.observer.brokers, target).await?;
    let shortened = schedule.begin(&target.rules, listed, now, broker_time);
    for shortened in shortened
        .into_iter()
        .filter(|_| !awaits_confirmation(cluster))
    {
        let (reason, message) = shortened.announcement(grace);
        ctx.executor
            .warning_event(cluster, "DeleteExpired", reason, message)
            .await;
    }
    let mut failed = measure(ctx, target, schedule, grace).await.err();
    let mut writable = None;
    let mut responses = std::pin::pin!(expired_offsets(
        &ctx.observer.brokers,
        target,
        schedule.questions(grace)
    ));
    while let Some((request, response)) = responses.next().await {
        match response {
            Ok(response) => {
                let expired = schedule.learn(&request, &response);
                failed = delete(ctx, (cluster, &mut writable), target, schedule, expired)
                    .await
                    .err()
                    .or(failed);
            }
            Err(error) => failed = Some(error.into()),
        }
    }
    while let Some(expired) = schedule.answered() {
        failed = delete(
            ctx,
            (cluster, &mut writable),
            target,
            schedule,
            Some(expired),
        )
        .await
        .err()
        .or(failed);
    }
    schedule.over(grace);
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

/// `writable`: when the broker last accepted a write.
async fn delete(
    ctx: &Context,
    (cluster, writable): (&RivvenCluster, &mut Option<Instant>),
    target: &RetentionTarget,
    schedule: &mut Schedule,
    expired: Option<Expired>,
) -> Result<(), StepError> {
    let Some(Expired { topic, offsets }) = expired else {
        return Ok(());
    };
    if awaits_confirmation(cluster) {
        schedule.forget(&topic);
        return count_kept(ctx, cluster, target, topic, &offsets).await;
    }
    let deleted = async {
        // Closes the race with a disk that has just filled: after a deletion the broker would
        // accept records again, and lose them at its next start.
        if writable.is_none_or(|at| at.elapsed() > WRITABLE_FOR) {
            canary::write(ctx, cluster).await?;
            *writable = Some(Instant::now());
        }
        delete_expired(
            &ctx.executor,
            &ctx.observer.brokers,
            target,
            &topic,
            &offsets,
        )
        .await
    };
    if let Err(error) = deleted.await {
        schedule.forget(&topic);
        return Err(error);
    }
    info!(broker = target.address.pod, topic, before = ?offsets, "expired records deleted");
    Ok(())
}

/// Restored records may be older than their retention, and may be what the restore was for.
fn awaits_confirmation(cluster: &RivvenCluster) -> bool {
    cluster.annotations().contains_key(names::RESTORED)
}

/// Remembers for the cluster's status how many records of a topic would be deleted.
async fn count_kept(
    ctx: &Context,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    topic: String,
    offsets: &[(u32, u64)],
) -> Result<(), StepError> {
    let logs = partition_logs(&ctx.observer.brokers, target, &[topic.clone()].into()).await?;
    let expired = |(partition, before): &(u32, u64)| {
        Some(before.saturating_sub(logs.get(&topic)?.get(*partition as usize)?.first))
    };
    let records = offsets
        .iter()
        .filter_map(expired)
        .fold(0, u64::saturating_add);
    ctx.observer
        .memory
        .update(&cluster.uid().unwrap_or_default(), |state| {
            state.kept_records.insert(topic, records)
        });
    Ok(())
}
