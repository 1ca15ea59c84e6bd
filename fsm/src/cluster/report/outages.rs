//! Finds the outages that a rollout or a volume expansion would hide. They make the cluster Degraded, and
//! change none of its steps.

use std::time::Duration;

use rivven_contract::backup::exit::{
    FOREIGN_ARCHIVE, NO_SUCH_POINT, UNCONFIRMED_DAMAGE, UNCONFIRMED_LOSS, VOLUME_FULL,
};

use super::{copies, losses, room};
use crate::cluster::observation::rebuild::Stage;
use crate::cluster::observation::{GuardedDisk, Observation, Restore};
use crate::cluster::plan::rollout::{io_error, silent};
use crate::cluster::plan::{PlanContext, lost_node};
use crate::cluster::retry;
use crate::facts::{MissingPod, Pod, quantity};
use crate::phase::Phase;
use crate::status::{Finding, Reason};

/// `phase` and `cause` are what the planners report.
pub(crate) fn findings(context: &PlanContext<'_>, phase: Phase, cause: &Finding) -> Vec<Finding> {
    let mut findings = Vec::from_iter(unreadable_node(context.observed));
    // A deleted claim has priority: the user can still save the records, but only without a restart.
    if cause.reason() == Reason::VolumeClaimDeleted {
        return findings;
    }
    // The error outlasts a size that was set back, when nothing else reports it.
    let held = context.faults.held_mounts.values().next();
    findings.extend(held.map(|it| Finding::note(it.reason, &it.message)));
    let refused_writes = refused_writes(context);
    if refused_writes.is_some() && !matches!(cause.reason(), Reason::AsWanted | Reason::Paused) {
        // It may be why the outage lasts, such as a volume that cannot grow or a refused eviction.
        findings.push(Finding::note(cause.reason(), cause.summary()));
    }
    let outages = [
        refused_writes,
        stopped_and_paused(context.observed),
        silent_broker(context.observed).filter(|_| phase == Phase::Ready),
        failed_node(context.observed),
        refused_restore_pod(context.observed),
        unbound_claim(context.observed).filter(|_| cause.reason() != Reason::VolumeNotBound),
    ];
    findings.extend(outages.into_iter().flatten().map(Finding::outage));
    findings
}

/// No watch reports nodes, the canary, or why a Job has no pod.
pub(crate) fn requeue_after(observed: &Observation) -> Option<Duration> {
    let rebuild = &observed.recovery.rebuild;
    if rebuild.failed_node.is_some() && rebuild.unreadable_node.is_none() {
        return Some(retry::NODE);
    }
    let is_unknown = rebuild.unreadable_node.is_some()
        || observed.recovery.canary.error().is_some()
        || observed.recovery.missing_restore_pod.is_some();
    is_unknown.then_some(retry::PREREQUISITE)
}

/// Returns what a person can do about a planner's `reason`.
pub(crate) fn action(context: &PlanContext<'_>, reason: Reason) -> Option<String> {
    let cluster = context.observed.meta.arguments();
    let (namespace, name) = context.observed.meta.key();
    Some(match reason {
        Reason::MembershipLost => losses::after_lost_membership(context.observed),
        Reason::VolumeLost => copies::continue_recovery(context.observed)
            .unwrap_or_else(|| copies::after_lost_volume(context.observed)),
        Reason::VolumeClaimDeleted if context.observed.spec.replicas == 1 => {
            return copies::after_deleted_claim(context.observed);
        }
        Reason::PodCannotStart => {
            format!("see: kubectl describe pods -n {namespace} -l rivven.io/cluster={name}")
        }
        Reason::ImagePullFailed if context.observed.recovery.restore.is_none() => {
            "correct version, image or imagePullSecrets".to_owned()
        }
        Reason::BrokerSilent => silent::advice(context)?,
        Reason::OutsideMaintenanceWindow => {
            format!("to continue now: kubectl rivven restart {cluster} --now")
        }
        Reason::Unschedulable if has_pod(context.observed, is_tied_to_volume) => {
            let page = if context.observed.spec.capabilities.clustering {
                "on-call.md#a-node-is-lost"
            } else {
                "repair/rebuild.md#a-lost-node"
            };
            format!(
                "it can run only where its volume is, so make room there or bring that node back; if the node is lost with the volume, see docs/{page}"
            )
        }
        Reason::CrashLoop | Reason::BrokerExited
            if has_pod(context.observed, has_read_only_volume) =>
        {
            format!(
                "if its volume has become read-only, only a new pod mounts it again, so run: kubectl rivven restart {cluster} --now"
            )
        }
        _ => return after_failed_rebuild(context.observed, reason),
    })
}

fn has_pod(observed: &Observation, matches: fn(&Pod) -> bool) -> bool {
    let pods = observed.desired_brokers().flat_map(|it| &it.pod);
    pods.filter(|it| !it.ready).any(matches)
}

/// The Job's error names options of `rivven-backup`, and its pod has settings of both the cluster and the backup.
fn after_failed_rebuild(observed: &Observation, reason: Reason) -> Option<String> {
    let rebuild = &observed.recovery.rebuild;
    let (
        Stage::Rebuilding { .. },
        Some(Restore::Writing {
            failed, running, ..
        }),
    ) = (rebuild.stage, &observed.recovery.restore)
    else {
        return None;
    };
    let exit = failed.as_ref().or(running.as_ref())?.last_exit.as_ref();
    let is_full = exit.is_some_and(|it| it.code == VOLUME_FULL);
    let (namespace, _) = observed.meta.key();
    let backup = format!("RivvenBackup {}", rebuild.backup);
    // During a recovery, `rebuild` would leave a record that advises the failed request.
    let until = match observed.recovery.request.as_ref() {
        Some(_) => copies::list(observed),
        None => format!(
            "kubectl rivven rebuild {} --until TIME",
            observed.meta.arguments()
        ),
    };
    Some(match (reason, exit.map(|it| it.code)) {
        (Reason::OutOfMemory, _) => "raise resources.limits.memory of the cluster".to_owned(),
        (Reason::Unschedulable, _) => "make room on a node, or correct resources, nodeSelector, affinity or tolerations of the cluster".to_owned(),
        (Reason::ContainerConfigError | Reason::PrerequisiteMissing, _) => format!("create what is missing, or correct spec.destination of {backup}"),
        (Reason::RestoreFailed, _) if is_full => format!("raise storage.size above {}", quantity(observed.spec.storage_bytes)),
        (Reason::RestoreFailed, Some(FOREIGN_ARCHIVE)) => format!("set that annotation on {backup} only if this cluster replaces the other one, and is no copy of it"),
        (Reason::RestoreFailed, Some(UNCONFIRMED_LOSS | NO_SUCH_POINT)) => format!("to choose a state: {until}"),
        (Reason::RestoreFailed, Some(UNCONFIRMED_DAMAGE)) => format!("to choose another state: {until}; to give up the records of these files, run the command that this lists: kubectl rivven confirm -n {namespace}"),
        (Reason::RestoreFailed, Some(_)) => format!("if the archive cannot be reached, bring its store back, or correct spec.destination of {backup} or its credentials; if it is damaged, choose an earlier state: {until}"),
        _ => return None,
    })
}

fn refused_writes(context: &PlanContext<'_>) -> Option<Finding> {
    let disk = context.observed.storage.disk.as_ref();
    let cluster = context.observed.meta.arguments();
    let restart = format!("run: kubectl rivven restart {cluster} --now");
    let seen = match disk.and_then(GuardedDisk::refusal) {
        Some(refusal) => format!("{refusal}; its proxy refuses new records, and reads go on"),
        None => format!(
            "broker 0 refused a write: {}; until it restarts, new records can be lost",
            context.observed.recovery.canary.refusal()?.message
        ),
    };
    let has_failed = disk.is_some_and(|it| it.io_error.is_some());
    let full = disk.filter(|it| it.is_full);
    let seen = match full.and_then(room::largest_topics) {
        Some(topics) => format!("{seen}; {topics}"),
        None => seen,
    };
    let make_room = full.map(|it| room::remedies(context.observed, it));
    let action = match (has_failed, make_room) {
        _ if context.observed.spec.paused => copies::continue_recovery(context.observed).unwrap_or_else(|| {
            format!("reconciliation is paused, so first run: kubectl rivven resume {cluster}")
        }),
        // The other actions need a new pod, or a volume that can grow.
        _ if !context.faults.held_mounts.is_empty() => {
            "writes resume once the file system has grown or has space again; see docs/run/storage.md#when-the-node-fails".to_owned()
        }
        _ if full.is_some_and(|it| it.contents.restart_makes_room) => {
            format!("a new pod frees enough space and loses no record, so {restart}")
        }
        (true, _) if io_error::is_replacement(context.observed) => {
            format!("a new pod has not helped, so fix or expand the disk, and then {restart}")
        }
        (true, Some(make_room)) => {
            format!(
                "the disk is full, and the pod is replaced once there is space: {make_room}"
            )
        }
        (true, None) => "the operator replaces the pod, which checks the volume".to_owned(),
        (false, Some(make_room)) => format!("writes resume once there is space: {make_room}"),
        (false, None) => format!("raise storage.size if the disk is full, or {restart}"),
    };
    Some(Finding::new(Reason::WritesRefused, seen).with_action(action))
}

fn stopped_and_paused(observed: &Observation) -> Option<Finding> {
    let is_stopped = match &observed.objects.stateful_set {
        Some(set) => set.replicas == 0,
        None => observed.has_served() && !observed.has_pods(),
    };
    (observed.spec.paused && is_stopped).then(|| {
        let seen = "no broker runs, and none starts while reconciliation is paused";
        let action = match copies::continue_recovery(observed) {
            Some(again) => again,
            // Resuming could start a rebuild, although the volume may still exist.
            None if observed.recovery.rebuild.stage.lacks_volume() => {
                copies::after_lost_volume(observed)
            }
            None => format!("run: kubectl rivven resume {}", observed.meta.arguments()),
        };
        Finding::new(Reason::Paused, seen).with_action(action)
    })
}

fn silent_broker(observed: &Observation) -> Option<Finding> {
    let canary = &observed.recovery.canary;
    let why = canary.error().filter(|_| canary.recorded.created)?;
    let seen = format!("broker 0 does not answer requests for the operator's canary topic: {why}");
    Some(Finding::new(Reason::BrokerSilent, seen))
}

fn unreadable_node(observed: &Observation) -> Option<Finding> {
    let why = observed.recovery.rebuild.unreadable_node.as_ref()?;
    Some(Finding::note(
        Reason::Unreadable,
        format!("its node or volume cannot be read: {why}"),
    ))
}

/// A failed node is reported instead of its symptoms, unless its volume is already being given up.
fn failed_node(observed: &Observation) -> Option<Finding> {
    let rebuild = &observed.recovery.rebuild;
    let node = rebuild.failed_node.as_ref()?;
    let is_news = rebuild.unreadable_node.is_none() && lost_node::plan(observed).is_none();
    is_news.then(|| lost_node::describe(node).into())
}

/// The scheduler says nothing about a pod for ten minutes while it waits for the pod's volume.
fn unbound_claim(observed: &Observation) -> Option<Finding> {
    let (claim, why) = observed.storage.provisioning.overdue.first_key_value()?;
    let seen = format!("volume claim {claim} is not bound: {why}");
    let action = "check that the driver of its storage class is installed and may create volumes, or correct storage.storageClassName";
    Some(Finding::new(Reason::VolumeNotBound, seen).with_action(action))
}

fn refused_restore_pod(observed: &Observation) -> Option<Finding> {
    let Some(MissingPod::Refused { why }) = &observed.recovery.missing_restore_pod else {
        return None;
    };
    let seen = format!("the pod that restores the volume cannot be created: {why}");
    Some(Finding::new(Reason::PodRefused, seen))
}

/// The scheduler's wording depends on its version. It says the same if the volume's node only lacks room.
fn is_tied_to_volume(pod: &Pod) -> bool {
    const CONFLICTS: [&str; 2] = ["volume node affinity", "PersistentVolume's node affinity"];
    pod.unschedulable
        .as_ref()
        .is_some_and(|it| CONFLICTS.iter().any(|text| it.message.contains(text)))
}

fn has_read_only_volume(pod: &Pod) -> bool {
    pod.last_exit
        .as_ref()
        .is_some_and(|it| it.log.contains("Read-only file system"))
}
