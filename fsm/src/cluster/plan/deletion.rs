//! Deletes a cluster in order: the brokers, the volumes, then the finalizer.
//!
//! The brokers get their grace period. Volumes are deleted only if the policy requires it and they
//! verifiably belong to this cluster. Kubernetes garbage-collects the other objects.

use std::time::Duration;

use crate::cluster::facts::{
    Broker, Claim, Deletion, Object, Observation, Presence, ReclaimPolicy,
};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::phase::Phase;
use crate::reconcile::Intent;
use crate::status::{Finding, Reason};

struct Stage {
    message: String,
    steps: Vec<Step>,
    /// What must be deleted before the next stage begins.
    waits_for: Option<String>,
    look_again: Option<Duration>,
}

impl Stage {
    fn new(message: impl Into<String>, steps: Vec<Step>) -> Self {
        Self {
            message: message.into(),
            steps,
            waits_for: None,
            look_again: None,
        }
    }

    fn waits_for(self, what: impl Into<String>) -> Self {
        Self {
            waits_for: Some(what.into()),
            ..self
        }
    }

    fn look_again_in(self, after: Duration) -> Self {
        Self {
            look_again: Some(after),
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
    let dependents = (!observed.dependents.is_empty()).then(|| {
        Finding::note(
            Reason::Deleting,
            format!("still referenced by: {}", observed.dependents.join(", ")),
        )
    });
    Intent::new(Phase::Terminating, Reason::Deleting, stage.message)
        .progressing(true)
        .with_findings(dependents)
        .blocked_by(awaited)
        .with_steps(keep_volumes(observed, deletion))
        .with_steps(stage.steps)
        .look_again_in(stage.look_again)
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
    let is_job = |(object, _): &&(Object, Presence)| *object == Object::RestoreJob;
    let (object, presence) = observed.objects.iter().find(is_job)?;
    let delete = match presence {
        Presence::Surplus { uid } => Some(Step::DeleteObject {
            object: *object,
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
    let set = observed.stateful_set.as_ref()?;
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
    let delete = |broker: &Broker| {
        let pod = broker
            .pod
            .as_ref()
            .filter(|pod| pod.orphan && !pod.terminating)?;
        Some(Step::DeletePod {
            ordinal: broker.ordinal,
            uid: pod.uid.clone(),
        })
    };
    let steps: Vec<Step> = observed
        .brokers
        .iter()
        .filter(has_our_volume)
        .filter_map(delete)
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
    let delete = |claim: &Claim| Step::DeleteVolume {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
    };
    let steps: Vec<Step> = observed.claims().filter(to_delete).map(delete).collect();
    (!steps.is_empty())
        .then(|| Stage::new("volume claims are being deleted", steps).look_again_in(Duration::ZERO))
}

/// The finalizer stays until the claims are gone. Otherwise nothing would report a stuck claim.
fn wait_for_volumes(observed: &Observation, deletion: Deletion) -> Option<Stage> {
    if deletion.reclaim == ReclaimPolicy::Retain {
        return None;
    }
    let names = names(observed, |claim| claim.ours)?;
    let stage = Stage::new(
        format!("volume claims {names} are being deleted"),
        Vec::new(),
    );
    Some(stage.waits_for(names).look_again_in(retry::PREREQUISITE))
}

fn remove_finalizer(observed: &Observation, deletion: Deletion) -> Stage {
    let kept = names(observed, |_| true);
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

fn names(observed: &Observation, holds: impl Fn(&Claim) -> bool) -> Option<String> {
    let names: Vec<&str> = observed
        .claims()
        .filter(|claim| holds(claim))
        .map(|claim| claim.name.as_str())
        .collect();
    (!names.is_empty()).then(|| names.join(", "))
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
