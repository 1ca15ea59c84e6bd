//! Restores a backup to the first broker's volume. The StatefulSet is created only afterwards, because
//! its controller would start brokers on an incomplete volume.

use crate::cluster::observation::{Object, Observation, Restore, Restored};
use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::facts::{Claim, attempts, damaged_files};
use crate::status::{Cause, Finding, Reason};

/// The broker whose volume is restored. The versions that support such a restore run only one broker.
pub const BROKER: u32 = 0;

/// Adapts the `steps` that reconcile the objects, so that the restore precedes the StatefulSet. If no
/// step remains, `Err` holds the plan that marks the volume as restored or waits for the Job.
pub fn first(
    observed: &Observation,
    restore: &Restore,
    mut steps: Vec<Step>,
) -> Result<Vec<Step>, Plan> {
    steps.retain(|step| *step != Step::Apply(Object::StatefulSet));
    // A running Job keeps its volume in use, so the Job of an earlier volume is deleted first.
    let is_job = |step: &Step| {
        matches!(
            step,
            Step::DeleteObject {
                object: Object::RestoreJob,
                ..
            }
        )
    };
    if !steps.iter().any(is_job) {
        steps.extend(volume_step(observed, restore));
    }
    if !steps.is_empty() {
        return Ok(steps);
    }
    Err(match (restore, observed.claim(BROKER)) {
        (
            Restore::Writing {
                done: Some(restored),
                ..
            },
            Some(claim),
        ) => release(claim, restored),
        _ => wait(observed, restore),
    })
}

fn volume_step(observed: &Observation, restore: &Restore) -> Option<Step> {
    match (restore, observed.claim(BROKER)) {
        (Restore::Wanted, None) => Some(Step::CreateVolume),
        // Safe to delete: no broker ever ran on this volume.
        (Restore::Outdated, Some(claim)) if claim.ours => Some(claim.delete()),
        _ => None,
    }
}

fn release(claim: &Claim, restored: &Restored) -> Plan {
    let step = Step::ReleaseVolume {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
        restored: restored.clone(),
    };
    Plan::act(step, Reason::Restoring, "the records are restored")
}

fn wait(observed: &Observation, restore: &Restore) -> Plan {
    let cause = fault(observed).unwrap_or_else(|| match restore {
        Restore::Abandoned => {
            let claim = observed.claim(BROKER);
            let name = claim.map_or("of broker 0", |claim| claim.name.as_str());
            let message = format!("restoreFrom was removed while volume claim {name} was being restored: set it again, or delete the claim to discard the restored records and start empty");
            Cause::new(Reason::RestoreAbandoned, message)
        }
        _ => Cause::new(
            Reason::Restoring,
            "the records of the backup are being written to the volume of broker 0",
        ),
    });
    Plan::blocked_by(cause)
}

/// Diagnoses the last failed attempt, or else the running one.
pub fn fault(observed: &Observation) -> Option<Cause> {
    let Some(Restore::Writing {
        done: None,
        failed,
        running,
    }) = &observed.recovery.restore
    else {
        return None;
    };
    attempts::trouble(
        ("restore", Reason::RestoreFailed),
        failed.as_deref(),
        running.as_deref(),
        observed.meta.now,
    )
}

/// Whether the restore gets a new Job when its present one has used up its attempts. The cluster has no broker
/// meanwhile, and perhaps nobody watches it. A Job whose pods are gone shows no failure, and is retried too.
pub(crate) fn is_retried(observed: &Observation) -> bool {
    match &observed.recovery.restore {
        Some(Restore::Writing {
            done: None, failed, ..
        }) => failed.as_deref().is_none_or(attempts::may_pass),
        _ => false,
    }
}

/// Returns the damaged files for whose confirmation the restore waits.
pub(crate) fn unconfirmed_damage(observed: &Observation) -> Option<Finding> {
    match &observed.recovery.restore {
        Some(Restore::Writing {
            done: None, failed, ..
        }) => damaged_files::finding(failed.as_deref()),
        _ => None,
    }
}
