//! Keeps an empty broker from starting in place of a lost volume, and prepares the rebuild of that volume: records
//! the loss, deletes the StatefulSet and the placeholder claim, and waits for the backup to stop.
//! [`super::restore`] then fills the new volume.

use chrono::{DateTime, Utc};

use super::answer::Plan;
use super::facts::Facts;
use super::restore::BROKER;
use crate::cluster::facts::rebuild::{Mode, Rebuild, Stage, is_placeholder};
use crate::cluster::facts::{Claim, Object, Observation, Pod, Presence};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::reason::Reason;

const GONE: &str = "the volume claim of broker 0 is gone, and no empty broker starts";
const BLANK: &str = "the volume of broker 0 is blank, and no empty broker starts";
const STARTS_EMPTY: &str = "broker 0 starts on an empty volume";

/// Returns the step that turns on or off the protection against replacing a lost volume with an empty one.
pub fn protect(facts: &Facts<'_>) -> Option<Step> {
    let (observed, rebuild) = (facts.observed, &facts.operations.rebuild);
    // Until the first claim is bound there is nothing to protect, and its settings can still be corrected.
    let counts = |claim: &Claim| !claim.deleting && (claim.bound || rebuild.stage != Stage::Off);
    let has_volume =
        volume(observed).is_some_and(counts) && observed.restore.is_none() && !is_blank(facts);
    let stage = match (rebuild.mode, rebuild.stage) {
        (None, _) => Stage::Off,
        // This includes a volume that a user has recovered, which takes precedence over a rebuild.
        (Some(_), _) if has_volume => Stage::Protected,
        (Some(_), Stage::Off) if rebuild.creates_placeholders => Stage::Protected,
        (Some(_), stage) => stage,
    };
    // Clear the rebuild request, because a leftover one would approve the next rebuild in advance.
    let is_outdated = rebuild.requested || rebuild.unrecorded_bytes.is_some();
    if stage != rebuild.stage || (is_outdated && (has_volume || is_blank(facts))) {
        return Some(Step::RecordRebuild(stage));
    }
    // The claim template is immutable. Brokers that are stopped must not start with the new StatefulSet.
    let set = observed
        .stateful_set
        .as_ref()
        .filter(|set| !set.deleting && set.replicas > 0)?;
    if rebuild.refused_replacement.is_some() {
        return None;
    }
    let is_applied = observed
        .objects
        .iter()
        .all(|(object, presence)| object.is_external_access() || *presence == Presence::Current);
    (has_volume && is_applied && rebuild.creates_placeholders != (stage != Stage::Off)).then(|| {
        Step::OrphanStatefulSet {
            uid: set.uid.clone(),
        }
    })
}

/// Plans the preparation of a rebuild. Done if a volume exists, or once the new volume can be written.
pub fn plan(facts: &Facts<'_>) -> Plan {
    let (observed, rebuild) = (facts.observed, &facts.operations.rebuild);
    if let Some(claim) = volume(observed) {
        return if rebuild.is_blank && !claim.deleting {
            on_blank_volume(facts)
        } else {
            release_deleted_claim(observed, claim)
        };
    }
    let may_run = may_run(observed);
    match (rebuild.stage, rebuild.mode) {
        (Stage::Off, _) if may_run || observed.claim(BROKER).is_none() => Plan::Done,
        (Stage::Off, _) => remove_claim(observed),
        _ if may_run => Plan::wait(
            Reason::VolumeLost,
            format!("{GONE}; nothing is rebuilt while the pod may still run"),
            None,
        ),
        (Stage::Protected, _) if rebuild.is_unused => {
            start_anew(observed, Step::RecordRebuild(Stage::Off))
        }
        (Stage::Protected, _) => record_loss(observed, GONE),
        _ if is_confirmed(rebuild) => start_anew(observed, Step::StartEmpty),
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
            if !rebuild.requested && observed.seen_at < since.min(observed.seen_at) + delay =>
        {
            let start = since.min(observed.seen_at) + delay;
            let message = format!(
                "{GONE}; the rebuild starts at {} unless the cluster is paused",
                start.format("%H:%M:%S UTC")
            );
            Plan::wait(
                Reason::VolumeLost,
                message,
                (start - observed.seen_at).to_std().ok(),
            )
        }
        (Stage::Lost { since }, _) => start(observed, rebuild, since),
        (Stage::Rebuilding { .. }, _) => match remove_claim(observed) {
            // Records that reach the archive after it was read would be missing from the volume.
            Plan::Done if rebuild.backup_running || observed.restore.is_none() => Plan::wait(
                Reason::Rebuilding,
                "the backup's pod saves its last records and stops; if its node is unreachable, make sure that the machine is off, and then delete the node",
                Some(retry::BACKUP_STOPPED),
            ),
            plan => plan,
        },
    }
}

/// The pod refuses its volume, and the cluster still remembers another one.
pub fn is_blank(facts: &Facts<'_>) -> bool {
    facts.operations.rebuild.is_blank && facts.canary.recorded.created
}

fn is_confirmed(rebuild: &Rebuild) -> bool {
    rebuild.confirmed_loss.is_some() && rebuild.confirmed_loss == rebuild.stage.loss_id()
}

fn record_loss(observed: &Observation, message: &str) -> Plan {
    let since = observed.seen_at;
    Plan::act(
        Step::RecordRebuild(Stage::Lost { since }),
        Reason::VolumeLost,
        message,
    )
}

/// The claim stays, and no rebuild starts by itself, because the real disk may return.
fn on_blank_volume(facts: &Facts<'_>) -> Plan {
    let (observed, rebuild) = (facts.observed, &facts.operations.rebuild);
    if !is_blank(facts) {
        return restart_refusing_pod(observed);
    }
    if !rebuild.stage.lacks_volume() {
        record_loss(observed, BLANK)
    } else if is_confirmed(rebuild) {
        Plan::act(Step::StartEmpty, Reason::BrokersStarting, STARTS_EMPTY)
    } else {
        Plan::wait(Reason::VolumeLost, BLANK, None)
    }
}

/// A new pod reads at once that a blank volume is allowed. The kubelet would retry the old pod only after minutes.
fn restart_refusing_pod(observed: &Observation) -> Plan {
    let is_told = observed
        .objects
        .contains(&(Object::ConfigMap, Presence::Current));
    match pod(observed).filter(|it| is_told && !it.terminating) {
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

/// The `last` step ends the protection. It follows the deletion of the StatefulSet, whose placeholders would turn
/// the protection on again.
fn start_anew(observed: &Observation, last: Step) -> Plan {
    match remove_claim(observed) {
        Plan::Done => Plan::act(last, Reason::BrokersStarting, STARTS_EMPTY),
        Plan::Act { steps, .. } => Plan::act_all(steps, Reason::BrokersStarting, STARTS_EMPTY),
        _ => Plan::wait(Reason::WaitingForDeletion, STARTS_EMPTY, None),
    }
}

/// A pod that has a node may run, even if that node is unreachable.
pub(super) fn may_run(observed: &Observation) -> bool {
    pod(observed).is_some_and(|pod| pod.unschedulable.is_none())
}

pub(super) fn start(observed: &Observation, rebuild: &Rebuild, since: DateTime<Utc>) -> Plan {
    let bytes = observed
        .stateful_set
        .as_ref()
        .map_or(observed.storage_bytes, |set| set.claim_bytes)
        .max(rebuild.volume_bytes().unwrap_or(0));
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
        &observed.stateful_set,
        pod(observed),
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
        (None, None, Some(claim)) if !claim.deleting => Step::DeleteVolume {
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
        },
        _ => return Plan::wait(Reason::Rebuilding, message, None),
    };
    Plan::act(step, Reason::Rebuilding, message)
}

/// The pod of the last rebuild blocks the deletion of the claim, even after the pod has finished.
fn release_deleted_claim(observed: &Observation, claim: &Claim) -> Plan {
    match observed
        .objects
        .iter()
        .find(|(object, _)| *object == Object::RestoreJob)
    {
        Some((object, Presence::Surplus { uid })) if claim.deleting => Plan::act(
            Step::DeleteObject {
                object: *object,
                uid: uid.clone(),
            },
            Reason::WaitingForDeletion,
            format!("volume claim {} is being deleted", claim.name),
        ),
        _ => Plan::Done,
    }
}

fn volume(observed: &Observation) -> Option<&Claim> {
    observed
        .claim(BROKER)
        .filter(|claim| !is_placeholder(claim))
}

fn pod(observed: &Observation) -> Option<&Pod> {
    observed.broker(BROKER)?.pod.as_ref()
}
