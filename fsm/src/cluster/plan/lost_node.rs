//! Gives up a volume that only a dead node could reach, so that [`super::rebuild`] replaces it.
//!
//! Until the claim is deleted, a node that returns cancels this: [`super::protection`] then finds a volume.

use super::answer::Plan;
use super::rebuild::{may_run, remove_claim, start};
use super::restore::BROKER;
use crate::cluster::observation::rebuild::Stage;
use crate::cluster::observation::{FailedNode, Observation};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::reconcile::Group;
use crate::status::{Cause, Reason};

/// Returns `None` unless the broker's volume is to be given up.
pub(crate) fn plan(observed: &Observation) -> Option<Plan> {
    let rebuild = &observed.recovery.rebuild;
    let (node, delay) = (rebuild.failed_node.as_ref()?, rebuild.on_node_loss?);
    let (volume, claim) = (node.local_volume.as_ref()?, observed.claim(BROKER)?);
    let guard = |reason| Group::LostNode.is_on(reason);
    if (!node.is_dead && guard(Reason::NodeUnreachable)) || !claim.ours || claim.deleting {
        return None;
    }
    let (lost, now) = (lost(node, volume), observed.meta.now);
    let wait = |reason, why: &str| Plan::wait(reason, format!("{lost}; {why}"), Some(retry::NODE));
    Some(match rebuild.stage {
        _ if observed.spec.paused => wait(
            Reason::NodeLost,
            "nothing is rebuilt while reconciliation is paused",
        ),
        _ if let Some(why) = &rebuild.backup_problem
            && guard(Reason::RebuildImpossible) =>
        {
            wait(
                Reason::RebuildImpossible,
                &format!("it cannot be rebuilt: {why}"),
            )
        }
        Stage::Off | Stage::Protected => Plan::act(
            Step::RecordRebuild(Stage::Lost { since: now }),
            Reason::NodeLost,
            lost,
        ),
        Stage::Lost { since } if now < since.min(now) + delay && guard(Reason::NodeLost) => {
            let at = (since.min(now) + delay).format("%H:%M:%S UTC");
            wait(
                Reason::NodeLost,
                &format!(
                    "the rebuild starts at {at} unless the node returns or the cluster is paused"
                ),
            )
        }
        // Only Kubernetes removes the pod of a dead node. The operator never deletes one by force.
        _ if may_run(observed) && guard(Reason::WaitingForDeletion) => wait(
            Reason::WaitingForDeletion,
            "the rebuild starts when Kubernetes has removed the pod; if the pod tolerates the taint, make sure that the machine is off, and then delete the node",
        ),
        // The next reconcile reads the policy back, because an admission policy can undo the write.
        _ if !node.is_volume_retained && guard(Reason::Rebuilding) => Plan::act(
            Step::RetainVolume {
                volume: volume.clone(),
            },
            Reason::Rebuilding,
            format!("{lost}; its reclaim policy is set to Retain before its claim is deleted"),
        ),
        Stage::Lost { since } => start(observed, since),
        Stage::Rebuilding { .. } => remove_claim(observed),
    })
}

/// Describes a failed node that [`plan`] does nothing about.
pub(crate) fn describe(node: &FailedNode) -> Cause {
    let name = &node.name;
    match &node.local_volume {
        _ if !node.is_dead => Cause::new(
            Reason::NodeUnreachable,
            format!(
                "node {name} of broker 0 is unreachable; if it will not return, first make sure that its machine is off, and then declare it dead: `kubectl taint node {name} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute` or `kubectl delete node {name}`"
            ),
        ),
        None => Cause::new(
            Reason::NodeLost,
            format!(
                "node {name} is dead; broker 0 starts on another node when Kubernetes has removed its pod and released its volume"
            ),
        ),
        Some(volume) => Cause::new(
            Reason::NodeLost,
            format!(
                "{}; bring the node back, or set storage.rebuild.onNodeLoss to rebuild the volume from a backup",
                lost(node, volume)
            ),
        ),
    }
}

fn lost(node: &FailedNode, volume: &str) -> String {
    format!(
        "node {} is dead, and no other node can reach PersistentVolume {volume} of broker 0",
        node.name
    )
}
