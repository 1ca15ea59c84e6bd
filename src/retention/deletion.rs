//! Deletes the expired records of a topic, after everything that must precede it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use kube::ResourceExt;
use rivven_fsm::Reason;
use rivven_fsm::retention::{Backups, Expired, Schedule};
use tokio::time::Instant;
use tracing::{info, warn};

use super::backups::saved_offsets;
use super::confirm::Confirmed;
use super::execute::{delete_expired, record_losses};
use super::failure::Failure;
use super::observe::{RetentionTarget, partition_logs};
use super::sinks::Positions;
use crate::api::{RivvenCluster, RivvenConnect};
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::observer::Observer;
use crate::reconcile::{Context, ReconcileError};
use crate::shared::access::logins::Client;
use crate::shared::access::tenants::may_read;
use crate::shared::canary;
use crate::shared::sinks::Readers;

/// A write to the canary topic proves for this long that the disk is not full.
const WRITABLE_FOR: Duration = Duration::from_secs(1);
/// How often a loss is written again after a conflict, mostly with a write of the connect's status.
const RETRIES: usize = 3;

/// The deletions of one run on one cluster.
pub(super) struct Deletion<'a> {
    ctx: &'a Context,
    cluster: &'a RivvenCluster,
    target: &'a RetentionTarget,
    readers: &'a Readers,
    backups: &'a Backups,
    positions: Positions<'a>,
    /// When the broker last accepted a write.
    writable: Option<Instant>,
}

impl<'a> Deletion<'a> {
    pub(super) fn new(
        ctx: &'a Context,
        target: &'a RetentionTarget,
        confirmed: &'a Confirmed,
    ) -> Self {
        let positions = Positions::new(&ctx.observer.brokers, target);
        Self {
            ctx,
            cluster: &confirmed.cluster,
            target,
            readers: &confirmed.readers,
            backups: &confirmed.backups,
            positions,
            writable: None,
        }
    }

    pub(super) async fn run(
        &mut self,
        schedule: &mut Schedule,
        expired: Expired,
    ) -> Result<(), Failure> {
        let topic = expired.topic.clone();
        let outcome = Box::pin(self.delete(schedule, expired)).await;
        outcome.inspect_err(|_| schedule.forget(&topic))
    }

    async fn delete(&mut self, schedule: &mut Schedule, expired: Expired) -> Result<(), Failure> {
        let (observer, target) = (&self.ctx.observer, self.target);
        let saved = match schedule.saved_until(self.backups, &expired.topic) {
            Some(until) => saved_offsets(&observer.brokers, target, &expired, until).await?,
            None => BTreeMap::new(),
        };
        let Some(expired) = schedule.deletable(self.backups, expired, &saved) else {
            return Ok(());
        };
        // Losses are recorded before the deletion, so that a crash in between cannot hide one. This
        // check avoids recording one for a deletion that a full disk would prevent.
        self.ensure_writable().await?;
        let key = ObjectKey::of(self.cluster);
        for connect in self.readers.iter() {
            let ObjectKey {
                namespace, name, ..
            } = ObjectKey::of(connect);
            if !may_read(
                observer,
                self.cluster,
                (namespace, &connect.login()),
                &expired.topic,
            )
            .await
            {
                continue;
            }
            match self.record(connect, &expired).await {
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
        self.ensure_writable().await?;
        let Expired { topic, offsets } = expired;
        delete_expired(
            &self.ctx.executor,
            &observer.brokers,
            target,
            &topic,
            &offsets,
        )
        .await?;
        info!(broker = target.address.pod, topic, before = ?offsets, "expired records deleted");
        Ok(())
    }

    /// Closes the race with a disk that has just filled: after a deletion the broker would accept
    /// records again, and lose them at its next start.
    async fn ensure_writable(&mut self) -> Result<(), StepError> {
        if self.writable.is_none_or(|at| at.elapsed() > WRITABLE_FOR) {
            canary::write(self.ctx, self.cluster).await?;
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
