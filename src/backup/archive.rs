//! What the pods of a backup report about its archive: the unconfirmed losses, and an owner that refuses the broker.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use rivven_fsm::backup::{Follower, LossTimes, Owner};
use rivven_fsm::recovery::{Ownership, time};
use serde::Deserialize;

use crate::api::RivvenBackup;
use crate::api::backup::{ArchiveOwner, Loss};
use crate::k8s::caches::Caches;
use crate::k8s::jobs::{Attempt, outcome};
use crate::k8s::key::ObjectKey;
use crate::k8s::redact::sanitize;
use crate::shared::last_backup::{LastBackup, confirmed_losses, point_time};
use crate::shared::summary::{ownership, reports_loss};

/// The first line of the termination message of a run that the archive has refused.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Refusal {
    owner: Owner,
    loss_times: LossTimes,
    #[serde(default)]
    noticed_times: LossTimes,
}

impl Refusal {
    pub(super) fn of(pod: &Pod) -> Option<Self> {
        let Attempt::Failed(end) = outcome(pod) else {
            return None;
        };
        serde_json::from_str(end?.message.as_ref()?.lines().next()?).ok()
    }
}

/// A follower knows better than a failed run, whose pod stays after a take-over.
pub(super) fn owner(follower: Option<&Follower>, run: Option<&Refusal>) -> Option<ArchiveOwner> {
    let owner = match follower {
        Some(follower) => follower.owner.as_ref()?,
        None => &run?.owner,
    };
    // The uid comes from the store, and becomes a part of a command.
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.@".contains(it);
    owner.uid.chars().all(is_plain).then(|| ArchiveOwner {
        uid: owner.uid.clone(),
        cluster: owner.cluster.as_ref().map(|it| sanitize(it, &[])),
        until: owner.until.map(time),
    })
}

/// Returns the `owner` if it has taken the archive from the backup's cluster, and that still has its records.
pub(super) fn taken_by(
    caches: &Caches,
    backup: &RivvenBackup,
    owner: Option<&ArchiveOwner>,
    last: Option<&LastBackup>,
) -> Option<Owner> {
    let (owner, last_success) = (owner?, last.map(|it| it.success.at));
    let namespace = ObjectKey::of(backup).namespace;
    let is_taken = caches.is_cluster(namespace, &backup.spec.cluster_ref.name, |cluster| {
        ownership(cluster, Some(owner), last_success) == Ownership::Taken && !reports_loss(cluster)
    });
    is_taken.then(|| Owner::new(owner.uid.clone(), owner.cluster.clone()))
}

/// Returns the losses that nobody has confirmed, the oldest first.
pub(super) fn losses(
    backup: &RivvenBackup,
    last: Option<&LastBackup>,
    refused: Option<&Refusal>,
) -> Vec<Loss> {
    let mut times = refused.map(|it| it.loss_times.clone()).unwrap_or_default();
    times.extend(
        last.into_iter()
            .flat_map(|it| it.shortfalls.loss_times.clone()),
    );
    // A stored result can lack the times.
    let protected = last.into_iter().flat_map(|it| &it.protected);
    let points: BTreeSet<_> = protected.chain(times.keys()).collect();
    let confirmed = confirmed_losses(backup);
    let noticed = |point: &String| {
        let of_last = last.and_then(|it| it.shortfalls.noticed_times.get(point));
        of_last
            .or(refused.and_then(|it| it.noticed_times.get(point)))
            .copied()
    };
    let loss = |point: &String| {
        let until = times.get(point).copied().unwrap_or(point_time(point)?);
        (!confirmed.contains(&point.as_str())).then(|| Loss {
            point: point.clone(),
            until: time(until),
            noticed_at: noticed(point).map(time),
        })
    };
    points.into_iter().filter_map(loss).collect()
}
