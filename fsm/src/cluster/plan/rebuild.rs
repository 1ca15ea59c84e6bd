//! Prepares the rebuild of a lost volume: records the loss, deletes the StatefulSet and the placeholder claim, and
//! waits for the backup to stop. [`super::restore`] then fills the new volume.

use chrono::{DateTime, Utc};

use super::answer::Plan;
use super::protection::{self, is_blank, volume};
use super::restore::BROKER;
use crate::cluster::observation::rebuild::{Mode, Stage};
use crate::cluster::observation::{Object, Observation};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::facts::{Claim, Presence};
use crate::status::Reason;

const GONE: &str = "the volume claim of broker 0 is gone, and no empty broker starts";
const BLANK: &str = "the volume of broker 0 is blank, and no empty broker starts";
const STARTS_EMPTY: &str = "broker 0 starts on an empty volume";

/// Plans the preparation of a rebuild. Done if a volume exists, or once the new volume can be written.
pub(crate) fn plan(observed: &Observation) -> Plan {
    let rebuild = &observed.recovery.rebuild;
    if let Some(claim) = volume(observed) {
        return if rebuild.is_blank && !claim.deleting {
            on_blank_volume(observed)
        } else {
            release_deleted_claim(observed, claim)
        };
    }
    let may_run = may_run(observed);
    let stage = match rebuild.stage {
        Stage::Off => protection::stage(observed),
        recorded => recorded,
    };
    match (stage, rebuild.mode) {
        // `start_anew` replaces the first claim of a single broker.
        (Stage::Off, Some(_)) => Plan::Done,
        (Stage::Off, _) if may_run || observed.claim(BROKER).is_none() => Plan::Done,
        (Stage::Off, _) => remove_claim(observed),
        _ if may_run => Plan::wait(
            Reason::VolumeLost,
            format!("{GONE}; nothing is rebuilt while the pod may still run"),
            None,
        ),
        (Stage::Protected, _) => record_loss(observed, GONE),
        // The protection ends last, because a StatefulSet with a placeholder would turn it on again.
        _ if rebuild.stage.is_confirmed(&observed.meta) => match start_anew(observed) {
            Plan::Done => Plan::act(Step::StartEmpty, Reason::BrokersStarting, STARTS_EMPTY),
            plan => plan,
        },
        _ if let Some(why) = &rebuild.backup_problem => Plan::wait(
            Reason::VolumeLost,
            format!("{GONE}; it cannot be rebuilt: {why}"),
            Some(retry::PREREQUISITE),
        ),
        (Stage::Lost { .. }, None | Some(Mode::OnRequest)) if !rebuild.requested => {
            let advice = rebuild.on_node_loss.map(|_| "; if your storage deletes a claim with its node, onNodeLoss also needs storage.rebuild.mode: Automatic");
            Plan::wait(
                Reason::VolumeLost,
                format!(
                    "{GONE}; it is rebuilt on request{}",
                    advice.unwrap_or_default()
                ),
                None,
            )
        }
        (Stage::Lost { since }, Some(Mode::Automatic(delay)))
            if !rebuild.requested && observed.meta.now < since.min(observed.meta.now) + delay =>
        {
            let start = since.min(observed.meta.now) + delay;
            let message = format!(
                "{GONE}; the rebuild starts at {} unless the cluster is paused",
                start.format("%H:%M:%S UTC")
            );
            Plan::wait(
                Reason::VolumeLost,
                message,
                (start - observed.meta.now).to_std().ok(),
            )
        }
        (Stage::Lost { since }, _) => start(observed, since),
        (Stage::Rebuilding { .. }, _) => match remove_claim(observed) {
            // Records that reach the archive after it was read would be missing from the volume.
            Plan::Done if rebuild.backup_running || observed.recovery.restore.is_none() => {
                Plan::wait(
                    Reason::Rebuilding,
                    "the backup's pod saves its last records and stops; if its node is unreachable, make sure that the machine is off, and then delete the node",
                    Some(retry::BACKUP_STOPPED),
                )
            }
            plan => plan,
        },
    }
}

fn record_loss(observed: &Observation, message: &str) -> Plan {
    let since = observed.meta.now;
    Plan::act(
        Step::RecordRebuild(Stage::Lost { since }),
        Reason::VolumeLost,
        message,
    )
}

/// The claim stays, and no rebuild starts by itself, because the real disk may return.
fn on_blank_volume(observed: &Observation) -> Plan {
    let rebuild = &observed.recovery.rebuild;
    if !is_blank(observed) {
        return restart_refusing_pod(observed);
    }
    if !rebuild.stage.lacks_volume() {
        record_loss(observed, BLANK)
    } else if rebuild.stage.is_confirmed(&observed.meta) {
        Plan::act(Step::StartEmpty, Reason::BrokersStarting, STARTS_EMPTY)
    } else {
        Plan::wait(Reason::VolumeLost, BLANK, None)
    }
}

/// A new pod reads at once that a blank volume is allowed. The kubelet would retry the old pod only after minutes.
fn restart_refusing_pod(observed: &Observation) -> Plan {
    let is_told = observed.objects.presence(Object::ConfigMap) == Some(&Presence::Current);
    let gets_new_pod = observed.objects.lasting_set().is_some();
    match observed
        .pod(BROKER)
        .filter(|it| is_told && gets_new_pod && !it.terminating)
    {
        Some(pod) => Plan::act(
            Step::RestartPod {
                ordinal: BROKER,
                uid: pod.uid.clone(),
            },
            Reason::BrokersStarting,
            STARTS_EMPTY,
        ),
        None => Plan::Done,
    }
}

/// Whether the first claim is gone before any broker has used it, so that nothing is lost.
pub(crate) fn lacks_first_claim(observed: &Observation) -> bool {
    let rebuild = &observed.recovery.rebuild;
    let has_placeholder = rebuild.creates_placeholders || observed.claim(BROKER).is_some();
    rebuild.is_for_single_broker()
        && protection::stage(observed) == Stage::Off
        && volume(observed).is_none()
        && has_placeholder
}

/// Makes room for a new claim. The StatefulSet goes first, because it would create a placeholder again.
pub(crate) fn start_anew(observed: &Observation) -> Plan {
    if may_run(observed) {
        let message = "the volume claim of broker 0 is gone; a new one is created once its pod is gone or unschedulable";
        return Plan::wait(Reason::WaitingForDeletion, message, None);
    }
    match remove_claim(observed) {
        Plan::Done => Plan::Done,
        Plan::Act { steps, .. } => Plan::act_all(steps, Reason::BrokersStarting, STARTS_EMPTY),
        _ => Plan::wait(Reason::WaitingForDeletion, STARTS_EMPTY, None),
    }
}

/// A pod that has a node may run, even if that node is unreachable.
pub(super) fn may_run(observed: &Observation) -> bool {
    observed
        .pod(BROKER)
        .is_some_and(|pod| pod.unschedulable.is_none())
}

pub(super) fn start(observed: &Observation, since: DateTime<Utc>) -> Plan {
    let bytes = observed
        .objects
        .stateful_set
        .as_ref()
        .map_or(observed.spec.storage_bytes, |set| {
            observed.last_volume_bytes(set)
        })
        .max(observed.recovery.rebuild.volume_bytes().unwrap_or(0));
    Plan::act(
        Step::RecordRebuild(Stage::Rebuilding { since, bytes }),
        Reason::Rebuilding,
        "the rebuild of the lost volume starts",
    )
}

/// Deletes the StatefulSet first, because it would start a broker on the incomplete volume.
pub(super) fn remove_claim(observed: &Observation) -> Plan {
    let message = "the StatefulSet and the claim of the lost volume are being removed";
    let step = match (
        &observed.objects.stateful_set,
        observed.pod(BROKER),
        observed.claim(BROKER),
    ) {
        (None, None, None) => return Plan::Done,
        (Some(set), ..) if !set.deleting => Step::DeleteStatefulSet {
            uid: set.uid.clone(),
        },
        (None, Some(pod), _) if !pod.terminating => Step::DeletePod {
            ordinal: BROKER,
            uid: pod.uid.clone(),
        },
        (None, None, Some(claim)) if !claim.deleting => claim.delete(),
        _ => return Plan::wait(Reason::Rebuilding, message, None),
    };
    Plan::act(step, Reason::Rebuilding, message)
}

/// The pod of the last rebuild blocks the deletion of the claim, even after the pod has finished.
fn release_deleted_claim(observed: &Observation, claim: &Claim) -> Plan {
    let object = Object::RestoreJob;
    match observed.objects.presence(object) {
        Some(Presence::Surplus { uid }) if claim.deleting => Plan::act(
            Step::DeleteObject {
                object,
                uid: uid.clone(),
            },
            Reason::WaitingForDeletion,
            format!("volume claim {} is being deleted", claim.name),
        ),
        _ => Plan::Done,
    }
}
