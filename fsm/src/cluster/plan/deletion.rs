//! Deletes a cluster in order: the brokers, the volumes, then the finalizer.
//!
//! The brokers get their grace period. Volumes are deleted only if the policy requires it and they
//! verifiably belong to this cluster. Kubernetes garbage-collects the other objects.

use std::time::Duration;

use crate::cluster::observation::{Deletion, Object, Observation, ReclaimPolicy};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, Presence};
use crate::phase::Phase;
use crate::reconcile::Intent;
use crate::status::{Finding, Reason};

impl ReclaimPolicy {
    /// Returns the policy by which a cluster is deleted. `Retain` applies at once, but `Delete` waits with the edit
    /// that brought it. No pod is checked during a deletion, so a changed one counts as refused.
    ///
    /// `earlier` has the policies of the accepted spec and of the spec in force, and whether their pods are the same.
    #[must_use]
    pub const fn in_force(self, earlier: Option<(Self, Self, bool)>) -> Self {
        match (self, earlier) {
            (Self::Delete, Some((accepted, in_force, has_same_pod))) => {
                if has_same_pod {
                    in_force
                } else {
                    accepted
                }
            }
            _ => self,
        }
    }
}

struct Stage {
    message: String,
    steps: Vec<Step>,
    /// What must be deleted before the next stage begins.
    waits_for: Option<String>,
    requeue_after: Option<Duration>,
}

impl Stage {
    fn new(message: impl Into<String>, steps: Vec<Step>) -> Self {
        Self {
            message: message.into(),
            steps,
            waits_for: None,
            requeue_after: None,
        }
    }

    fn waits_for(self, what: impl Into<String>) -> Self {
        Self {
            waits_for: Some(what.into()),
            ..self
        }
    }

    fn requeue_after(self, after: Duration) -> Self {
        Self {
            requeue_after: Some(after),
            ..self
        }
    }
}

/// The stages of a deletion, in order. The first stage that has to act or wait is the current one.
const STAGES: [fn(&Observation, Deletion) -> Option<Stage>; 7] = [
    leave_without_finalizer,
    end_restore,
    delete_stateful_set,
    delete_orphans,
    wait_for_brokers,
    delete_volumes,
    wait_for_volumes,
];

pub(crate) fn intent(observed: &Observation, deletion: Deletion) -> Intent<Step> {
    let stage = STAGES.iter().find_map(|stage| stage(observed, deletion));
    let stage = stage.unwrap_or_else(|| remove_finalizer(observed, deletion));
    let awaited = stage.waits_for.map(|what| {
        Finding::new(
            Reason::WaitingForDeletion,
            format!("{what} is still being deleted"),
        )
    });
    let dependents = (!observed.objects.dependents.is_empty()).then(|| {
        Finding::note(
            Reason::Deleting,
            format!(
                "still referenced by: {}",
                observed.objects.dependents.join(", ")
            ),
        )
    });
    Intent::new(Phase::Terminating, Reason::Deleting, stage.message)
        .progressing(true)
        .with_findings(dependents)
        .blocked_by(awaited)
        .with_steps(keep_volumes(observed, deletion))
        .with_steps(stage.steps)
        .requeue_after(stage.requeue_after)
}

/// Keeps the brokers, and the volumes as under `Retain`.
pub(crate) fn orphaning(observed: &Observation, deletion: Deletion) -> Intent<Step> {
    let deletion = Deletion {
        reclaim: ReclaimPolicy::Retain,
        ..deletion
    };
    Intent::new(
        Phase::Terminating,
        Reason::Deleting,
        "the brokers and their volumes are orphaned, and stay",
    )
    .with_steps(keep_volumes(observed, deletion))
    .with_steps(observed.finalizer.then_some(Step::RemoveFinalizer))
}

fn leave_without_finalizer(observed: &Observation, _: Deletion) -> Option<Stage> {
    (!observed.finalizer).then(|| Stage::new("nothing is left for the operator to do", Vec::new()))
}

/// Deletes the restore Job, whose pod keeps the volume in use.
fn end_restore(observed: &Observation, _: Deletion) -> Option<Stage> {
    let object = Object::RestoreJob;
    let delete = match observed.objects.presence(object)? {
        Presence::Surplus { uid } => Some(Step::DeleteObject {
            object,
            uid: uid.clone(),
        }),
        Presence::Deleting => None,
        _ => return None,
    };
    Some(
        Stage::new("the restore is being stopped", delete.into_iter().collect())
            .waits_for("its Job"),
    )
}

fn delete_stateful_set(observed: &Observation, _: Deletion) -> Option<Stage> {
    let set = observed.objects.stateful_set.as_ref()?;
    let delete = (!set.deleting).then(|| Step::DeleteStatefulSet {
        uid: set.uid.clone(),
    });
    Some(
        Stage::new("brokers are being stopped", delete.into_iter().collect())
            .waits_for("the StatefulSet"),
    )
}

/// A StatefulSet that is deleted during its replacement orphans its pods. The operator deletes each
/// orphaned pod that uses one of its volumes.
fn delete_orphans(observed: &Observation, _: Deletion) -> Option<Stage> {
    let has_our_volume = |broker: &&Broker| broker.claim.as_ref().is_some_and(|claim| claim.ours);
    let steps: Vec<Step> = observed
        .brokers
        .iter()
        .filter(has_our_volume)
        .filter_map(Broker::delete_orphan)
        .collect();
    (!steps.is_empty())
        .then(|| Stage::new("brokers are being stopped", steps).waits_for("a broker"))
}

fn wait_for_brokers(observed: &Observation, _: Deletion) -> Option<Stage> {
    let stopping = observed
        .brokers
        .iter()
        .filter(|broker| broker.pod.is_some());
    let stopping: Vec<String> = stopping.map(|broker| broker.ordinal.to_string()).collect();
    if stopping.is_empty() {
        return None;
    }
    let brokers = format!("broker {}", stopping.join(", "));
    Some(Stage::new(format!("{brokers} is still stopping"), Vec::new()).waits_for(brokers))
}

fn delete_volumes(observed: &Observation, deletion: Deletion) -> Option<Stage> {
    let to_delete =
        |claim: &&Claim| deletion.reclaim == ReclaimPolicy::Delete && claim.ours && !claim.deleting;
    let steps: Vec<Step> = observed
        .claims()
        .filter(to_delete)
        .map(Claim::delete)
        .collect();
    (!steps.is_empty())
        .then(|| Stage::new("volume claims are being deleted", steps).requeue_after(Duration::ZERO))
}

/// The finalizer stays until the claims are gone. Otherwise nothing would report a stuck claim.
fn wait_for_volumes(observed: &Observation, deletion: Deletion) -> Option<Stage> {
    if deletion.reclaim == ReclaimPolicy::Retain {
        return None;
    }
    let names = Claim::names(observed.claims().filter(|it| it.ours))?;
    let stage = Stage::new(
        format!("volume claims {names} are being deleted"),
        Vec::new(),
    );
    Some(stage.waits_for(names).requeue_after(retry::PREREQUISITE))
}

fn remove_finalizer(observed: &Observation, deletion: Deletion) -> Stage {
    let kept = Claim::names(observed.claims());
    let message = match (deletion.reclaim, kept) {
        (ReclaimPolicy::Delete, None) => "brokers stopped, volumes deleted".to_owned(),
        (ReclaimPolicy::Delete, Some(kept)) => {
            format!(
                "brokers stopped, volumes deleted; kept, because their owner is unknown: {kept}"
            )
        }
        (ReclaimPolicy::Retain, None) => "brokers stopped, no volume exists".to_owned(),
        (ReclaimPolicy::Retain, Some(kept)) => {
            format!("brokers stopped, volume claims kept: {kept}")
        }
    };
    Stage::new(message, vec![Step::RemoveFinalizer])
}

/// Removes the application label from retained claims. Without their StatefulSet, a deployment tool
/// could prune them as leftovers.
fn keep_volumes(observed: &Observation, deletion: Deletion) -> Vec<Step> {
    if !observed.finalizer || deletion.reclaim == ReclaimPolicy::Delete {
        return Vec::new();
    }
    let labelled = observed
        .claims()
        .filter(|claim| claim.ours && !claim.deleting && claim.application.is_some());
    labelled
        .map(|claim| Step::KeepVolume {
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
        })
        .collect()
}
