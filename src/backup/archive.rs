//! What the pods of a backup report about its archive: what it lacks, the unconfirmed losses, and an owner that
//! refuses the broker.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use rivven_contract::backup::{Refusal, point_time};
use rivven_fsm::backup::{Archive, Follower, LossTimes, Missed, Owner};
use rivven_fsm::recovery::{Ownership, time};

use crate::api::RivvenBackup;
use crate::api::backup::{ArchiveOwner, Loss};
use crate::k8s::caches::Caches;
use crate::k8s::jobs::{Attempt, outcome};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::shared::evidence::ownership;
use crate::shared::last_backup::{LastBackup, confirmed_gap, confirmed_losses};
use crate::shared::summary::reports_loss;

/// Returns why the archive has refused the run of this pod.
pub(super) fn refusal(pod: &Pod) -> Option<Refusal> {
    let Attempt::Failed(end) = outcome(pod) else {
        return None;
    };
    serde_json::from_str(end?.message.as_ref()?.lines().next()?).ok()
}

pub(super) struct Report {
    pub archive: Archive,
    /// The last success, with what the follower has found since.
    pub last: Option<LastBackup>,
    pub owner: Option<ArchiveOwner>,
    pub losses: Vec<Loss>,
}

/// Combines the reports of the `last` success, of a later run that was `refused`, and of the `follower`.
pub(super) fn observe(
    caches: &Caches,
    backup: &RivvenBackup,
    mut last: Option<LastBackup>,
    refused: Option<&Refusal>,
    follower: Option<&Follower>,
) -> Report {
    let is_unrecorded = last
        .as_mut()
        .zip(follower)
        .is_some_and(|(last, follower)| update(last, follower));
    let losses = losses(backup, last.as_ref(), refused);
    let owner = owner(follower, refused);
    let taken_by = taken_by(caches, backup, owner.as_ref(), last.as_ref());
    let known = last
        .as_ref()
        .map(|it| it.shortfalls.clone())
        .unwrap_or_default();
    let follower = follower.filter(|_| last.is_some());
    let is_continuous = backup.spec.continuous.is_some() && last.is_some();
    // After a take-over, the other points are losses of the new owner's broker.
    let is_own = |point: &String| {
        last.as_ref()
            .is_some_and(|it| taken_by.is_none() || it.protected.contains(point))
    };
    // Saved records stay saved while the follower is silent or stopped.
    let status = backup.status.as_ref();
    let before = status
        .and_then(|it| it.recoverable_until.as_ref())
        .map(pod::time);
    let until = follower
        .and_then(|it| it.report.recoverable_until)
        .or(before);
    let archive = Archive {
        incomplete: known.incomplete,
        not_pruned: known.not_pruned,
        read_back: known.read_back.unwrap_or_default(),
        recoverable_until: until.filter(|_| is_continuous),
        is_unrecorded,
        protected: losses
            .iter()
            .map(|it| it.point.clone())
            .filter(is_own)
            .collect(),
        loss_times: if is_continuous {
            known.loss_times
        } else {
            LossTimes::new()
        },
        missed: known.missed.filter(|it| it.is_open(confirmed_gap(backup))),
        superseded: follower
            .and_then(|it| it.report.superseded.clone())
            .or(known.superseded),
        taken_by,
    };
    Report {
        archive,
        last,
        owner,
        losses,
    }
}

/// Adds what the follower reports to what the last run did, and returns true if that is news.
fn update(last: &mut LastBackup, follower: &Follower) -> bool {
    let known = &mut last.shortfalls;
    let mut loss_times = known.loss_times.clone();
    if let Some(reported) = &follower.report.loss_times {
        // The follower may not have read yet what the last run has found.
        loss_times.retain(|point, _| last.protected.contains(point));
        loss_times.extend(reported.clone());
    }
    // The time of a loss never changes, so it is news only together with the loss.
    known
        .noticed_times
        .extend(follower.report.noticed_times.clone().unwrap_or_default());
    known
        .noticed_times
        .retain(|point, _| loss_times.contains_key(point));
    let missed = Missed::latest(known.missed.clone(), follower.report.missed.clone());
    let left_out = follower.report.left_out.clone().or(known.left_out.clone());
    let left_out = left_out.filter(|names| !names.is_empty());
    let is_news =
        (&missed, &left_out, &loss_times) != (&known.missed, &known.left_out, &known.loss_times);
    (known.missed, known.left_out, known.loss_times) = (missed, left_out, loss_times);
    is_news
}

/// A follower knows better than a failed run, whose pod stays after a take-over.
fn owner(follower: Option<&Follower>, run: Option<&Refusal>) -> Option<ArchiveOwner> {
    let owner = match follower {
        Some(follower) => follower.report.owner.as_ref()?,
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
fn taken_by(
    caches: &Caches,
    backup: &RivvenBackup,
    owner: Option<&ArchiveOwner>,
    last: Option<&LastBackup>,
) -> Option<Owner> {
    let (owner, last_success) = (owner?, last.map(|it| it.success.at));
    let namespace = ObjectKey::of(backup).namespace;
    let is_taken = caches.is_cluster(namespace, &backup.spec.cluster_ref.name, |cluster| {
        ownership(&cluster.metadata, Some(owner), last_success) == Ownership::Taken
            && !reports_loss(cluster)
    });
    is_taken.then(|| Owner::new(owner.uid.clone(), owner.cluster.clone()))
}

/// Returns the losses that nobody has confirmed, the oldest first.
fn losses(
    backup: &RivvenBackup,
    last: Option<&LastBackup>,
    refused: Option<&Refusal>,
) -> Vec<Loss> {
    let mut times = refused
        .map(|it| it.times.loss_times.clone())
        .unwrap_or_default();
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
            .or(refused.and_then(|it| it.times.noticed_times.get(point)))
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
