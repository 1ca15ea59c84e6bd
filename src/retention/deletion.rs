//! Deletes the expired records of a topic, after everything that must precede it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use kube::ResourceExt;
use rivven_fsm::retention::{Expired, Schedule};
use rivven_fsm::status::Reason;
use tokio::time::Instant;
use tracing::{info, warn};

use super::backups::saved_offsets;
use super::checkpoints;
use super::confirm::{Confirmed, LiveCheck};
use super::execute::{delete_expired, record_losses};
use super::failure::Failure;
use super::observe::{RetentionTarget, partition_logs};
use super::sinks::{Positions, may_read};
use crate::api::{RivvenCluster, RivvenConnect};
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::observer::Observer;
use crate::reconcile::{Context, ReconcileError};
use crate::shared::canary;

/// A write to the canary topic proves for this long that the disk is not full.
const WRITABLE_FOR: Duration = Duration::from_secs(1);
/// How often a loss is written again after a conflict, mostly with a write of the connect's status.
const RETRIES: usize = 3;

/// The deletions of one run on one cluster.
struct Deletion<'a> {
    ctx: &'a Context,
    target: &'a RetentionTarget,
    live_check: LiveCheck<'a>,
    positions: Positions<'a>,
    /// When the broker last accepted a write.
    writable: Option<Instant>,
}

/// Deletes those of the `expired` records whose deletion the API server confirms.
pub(super) async fn delete(
    ctx: &Context,
    cluster: ObjectKey<'_>,
    target: &RetentionTarget,
    schedule: &mut Schedule,
    expired: Vec<Expired>,
) -> Result<(), Failure> {
    let topics = expired.iter().map(|it| it.topic.clone()).collect();
    let mut deletion = Deletion {
        ctx,
        target,
        live_check: LiveCheck::new(ctx, cluster, target, topics),
        positions: Positions::new(&ctx.observer.brokers, target),
        writable: None,
    };
    let mut outcome = Ok(());
    for expired in expired {
        let topic = expired.topic.clone();
        let deleted = Box::pin(deletion.delete(schedule, expired)).await;
        deletion.live_check.finish(&topic);
        if deleted.is_err() {
            schedule.forget(&topic);
            outcome = deleted;
        }
    }
    outcome
}

impl Deletion<'_> {
    async fn delete(&mut self, schedule: &mut Schedule, expired: Expired) -> Result<(), Failure> {
        let (brokers, target) = (&self.ctx.observer.brokers, self.target);
        let Some(confirmed) = self.live_check.of(&expired.topic).await? else {
            schedule.forget(&expired.topic);
            return Ok(());
        };
        let saved = match schedule.saved_until(&confirmed.backups, &expired.topic) {
            Some(until) => saved_offsets(brokers, target, &expired, until).await?,
            None => BTreeMap::new(),
        };
        let Some(expired) = schedule.deletable(&confirmed.backups, expired, &saved) else {
            return Ok(());
        };
        let Some(expired) = self.delivered(schedule, &confirmed, expired).await? else {
            return Ok(());
        };
        // Losses are recorded before the deletion, so that a crash in between cannot hide one. This
        // check avoids recording one for a deletion that a full disk would prevent.
        self.ensure_writable(&confirmed.cluster).await?;
        self.record_on_readers(&confirmed, &expired).await?;
        let Expired { topic, offsets } = expired;
        if checkpoints::are_needed(self.ctx, target, &topic, &offsets).await? {
            return Ok(());
        }
        // The requests above can take minutes in a topic with many partitions.
        let latest = self.live_check.of(&topic).await?;
        if !latest.is_some_and(|it| it.has_no_new_backup(&confirmed)) {
            schedule.forget(&topic);
            return Ok(());
        }
        self.ensure_writable(&confirmed.cluster).await?;
        delete_expired(&self.ctx.executor, brokers, target, &topic, &offsets).await?;
        info!(broker = target.address.pod, topic, before = ?offsets, "expired records deleted");
        Ok(())
    }

    /// Returns the expired records that need not wait for a sink.
    async fn delivered(
        &mut self,
        schedule: &mut Schedule,
        confirmed: &Confirmed,
        expired: Expired,
    ) -> Result<Option<Expired>, Failure> {
        let observer = &self.ctx.observer;
        let found =
            self.positions
                .undelivered(observer, &confirmed.cluster, &confirmed.readers, &expired);
        let Some(undelivered) = found.await? else {
            return Ok(Some(expired));
        };
        let topics = [expired.topic.clone()].into();
        let mut logs = partition_logs(&observer.brokers, self.target, &topics).await?;
        let logs = logs.remove(&expired.topic).unwrap_or_default();
        Ok(schedule.delivered(expired, undelivered, &logs))
    }

    /// Records the loss on each connect that may read the topic.
    async fn record_on_readers(
        &mut self,
        confirmed: &Confirmed,
        expired: &Expired,
    ) -> Result<(), Failure> {
        let (observer, key) = (&self.ctx.observer, ObjectKey::of(&confirmed.cluster));
        for connect in confirmed.readers.iter() {
            let ObjectKey {
                namespace, name, ..
            } = ObjectKey::of(connect);
            if !may_read(observer, &confirmed.cluster, connect, &expired.topic).await {
                continue;
            }
            match self.record(connect, expired).await {
                // Another team could otherwise fill the shared volume, by making its connect unwritable.
                Err(ReconcileError::Step(error))
                    if namespace != key.namespace
                        && matches!(error, StepError::Kubernetes(_))
                        && error.is_refusal() =>
                {
                    let note = format!(
                        "undelivered records of topic {} are deleted, and cannot be counted on this object: {error}",
                        expired.topic
                    );
                    warn!(namespace, connect = name, "{note}");
                    self.ctx
                        .executor
                        .record_warning(
                            connect,
                            "RecordsDelivered",
                            Reason::UndeliveredRecordsDeleted,
                            note,
                        )
                        .await;
                }
                outcome => outcome
                    .map_err(|error| Failure::Uncounted(format!("{namespace}/{name}"), error))?,
            }
        }
        Ok(())
    }

    /// Closes the race with a disk that has just filled: after a deletion the broker would accept
    /// records again, and lose them at its next start.
    async fn ensure_writable(&mut self, cluster: &RivvenCluster) -> Result<(), StepError> {
        if self.writable.is_none_or(|at| at.elapsed() > WRITABLE_FOR) {
            canary::write(self.ctx, cluster).await?;
            self.writable = Some(Instant::now());
        }
        Ok(())
    }

    /// Adds the expired records that the sinks of a connect have not delivered to its losses.
    async fn record(
        &mut self,
        connect: &RivvenConnect,
        expired: &Expired,
    ) -> Result<(), ReconcileError> {
        let (mut connect, mut retries) = (Cow::Borrowed(connect), 0..RETRIES);
        loop {
            let losses = self.positions.losses_after(&connect, expired).await;
            let Some(losses) = losses.map_err(StepError::from)? else {
                return Ok(());
            };
            match record_losses(&self.ctx.executor, &connect, &losses).await {
                Err(StepError::Moved(_)) if retries.next().is_some() => {}
                outcome => return Ok(outcome?),
            }
            match self.ctx.observer.reader.latest(&*connect).await? {
                Some(live) if live.uid() == connect.uid() => connect = Cow::Owned(live),
                _ => return Ok(()),
            }
        }
    }
}

/// Remembers for the cluster's status how many records of a topic would be deleted.
pub(super) async fn count_kept(
    observer: &Observer,
    uid: &str,
    target: &RetentionTarget,
    Expired { topic, offsets }: Expired,
) -> Result<(), Failure> {
    let logs = partition_logs(&observer.brokers, target, &[topic.clone()].into()).await?;
    let expired = |(partition, before): &(u32, u64)| {
        Some(before.saturating_sub(logs.get(&topic)?.get(*partition as usize)?.first))
    };
    let records = offsets
        .iter()
        .filter_map(expired)
        .fold(0, u64::saturating_add);
    observer
        .memory
        .update(uid, |state| state.kept_records.insert(topic, records));
    Ok(())
}
