//! Reads the last success and the protected restore points from a backup's annotations.

use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_contract::backup::{Shortfalls, point_name, point_time};
use rivven_fsm::backup::{Missed, Success};
use serde::{Deserialize, Serialize};

use super::archive_job::archive_id;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenBackup, RivvenCluster};
use crate::k8s::caches::Caches;
use crate::k8s::jobs::has_exited;
use crate::k8s::ownership::has_label;
use crate::k8s::redact::sanitize;
use crate::k8s::{pod, remembered};
use crate::names;

/// The most that a node's clock may be ahead of the operator's.
pub(crate) const CLOCK_SKEW: TimeDelta = TimeDelta::minutes(10);

/// The content of the annotation `rivven.io/last-backup`.
#[serde_with::skip_serializing_none]
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LastBackup {
    #[serde(flatten)]
    pub(crate) success: Success,
    /// The restore point, if it is not named after the time up to which it has all records.
    pub(crate) point: Option<String>,
    /// The restore points with records that the broker has lost, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) protected: Vec<String>,
    #[serde(flatten)]
    pub(crate) shortfalls: Shortfalls,
    /// The uid of the RivvenBackup, and its archive. A stored annotation can lack both.
    pub(crate) backup: Option<String>,
    pub(crate) archive: Option<String>,
}

/// Makes what a pod reports fit for a status, and for the command in its message.
pub(crate) fn sanitized(mut missed: Missed) -> Missed {
    missed.offsets = sanitize(&missed.offsets, &[]);
    missed.damaged = sanitize(&missed.damaged, &[]);
    if Missed::number(&missed.id).is_none() {
        missed.id.clear();
    }
    missed
}

impl LastBackup {
    pub(crate) const ANNOTATION: Annotation<Json<Self>> = annotations::LAST_BACKUP.holding();

    pub(crate) fn new(backup: &RivvenBackup, success: Success) -> Self {
        Self {
            success,
            point: None,
            protected: Vec::new(),
            shortfalls: Shortfalls::default(),
            backup: backup.uid(),
            archive: Some(archive_id(&backup.spec.destination)),
        }
    }

    /// Returns the last success of this object with its present archive.
    pub(crate) fn of(backup: &RivvenBackup, now: DateTime<Utc>) -> Option<Self> {
        Self::of_any_archive(backup, now).filter(|last| {
            last.archive
                .as_ref()
                .is_none_or(|archive| *archive == archive_id(&backup.spec.destination))
        })
    }

    /// Ignores an annotation that was copied with a manifest.
    pub(crate) fn of_any_archive(backup: &RivvenBackup, now: DateTime<Utc>) -> Option<Self> {
        let last = backup.annotations().load(Self::ANNOTATION)?.checked(now)?;
        let is_own = match &last.backup {
            Some(_) => last.backup == backup.metadata.uid,
            // A copy has no status, and is newer than its success.
            None => {
                backup
                    .status
                    .as_ref()
                    .is_some_and(|status| status.last_success.is_some())
                    || Some(last.success.at) >= backup.creation_timestamp().as_ref().map(pod::time)
            }
        };
        is_own.then_some(last)
    }

    /// Returns true if this run saved an earlier cluster of that name, which may still own the archive.
    pub(crate) fn predates(&self, cluster: &RivvenCluster) -> bool {
        Some(self.success.at) < cluster.creation_timestamp().as_ref().map(pod::time)
    }

    pub(crate) fn point_time(&self) -> DateTime<Utc> {
        self.point
            .as_deref()
            .and_then(point_time)
            .unwrap_or(self.success.until)
    }

    /// Returns the newest restore point from before the `loss`.
    pub(crate) fn point_before(mut self, loss: DateTime<Utc>) -> Option<String> {
        if self.point_time() < loss {
            return Some(point_name(self.point_time()));
        }
        self.protected
            .retain(|point| point_time(point) < Some(loss));
        self.protected.pop()
    }

    /// Users can write the annotation and create pods. A success in the future would silence the
    /// alert for missing backups until then.
    pub(crate) fn checked(mut self, now: DateTime<Utc>) -> Option<Self> {
        let Success {
            until,
            at,
            records,
            bytes,
            gaps,
            ..
        } = self.success;
        let past = DateTime::UNIX_EPOCH..=now + CLOCK_SKEW;
        let fits_status = i64::try_from(records.max(bytes).max(gaps)).is_ok();
        self.protected.retain(|point| point_time(point).is_some());
        self.shortfalls.missed = self.shortfalls.missed.map(sanitized);
        (past.contains(&until)
            && past.contains(&self.point_time())
            && past.contains(&at)
            && fits_status)
            .then_some(self)
    }
}

/// Returns the restore points whose loss a user has confirmed.
pub(crate) fn confirmed_losses(backup: &RivvenBackup) -> Vec<&str> {
    let points = remembered::confirmed_losses(&backup.metadata);
    points.filter(|point| point_time(point).is_some()).collect()
}

/// Returns the id of the gap that a user has confirmed.
pub(crate) fn confirmed_gap(backup: &RivvenBackup) -> Option<&str> {
    let id = backup.annotations().load(annotations::CONFIRM_GAPS)?.trim();
    Missed::number(id).map(|_| id)
}

/// Returns the pods of a continuous backup that have not ended.
pub(crate) fn follower_pods(caches: &Caches, namespace: &str, backup: &str) -> Vec<Arc<Pod>> {
    let mut pods = caches
        .pods
        .select_by_metadata(namespace, |pod| has_label(pod, names::BACKUP, backup));
    pods.retain(|pod| {
        let mut owners = pod.owner_references().iter();
        owners.all(|owner| owner.kind != "Job") && !has_exited(pod)
    });
    pods
}
