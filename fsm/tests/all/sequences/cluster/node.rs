//! The node that holds the local volume of a single broker.

use rivven_fsm::cluster::rebuild::{Stage, is_placeholder};
use rivven_fsm::cluster::{FailedNode, Step};
use rivven_fsm::facts::Unschedulable;

use super::state::Cluster;
use crate::common::values::text;
use crate::sequences::catalog::Property::{NoEarlyRebuild, OneWriter};
use crate::sequences::run::Checks;

impl Cluster {
    pub fn fail_node(&mut self, is_dead: bool) {
        if self.is_clustered() || !self.objects.claim(0).is_some_and(|it| it.bound) {
            return;
        }
        let (now, node) = (self.objects.meta.now, &mut self.processes[0].node);
        (node.is_off, node.is_dead) = (true, node.is_dead || is_dead);
        if is_dead {
            node.dead_since.get_or_insert(now);
        }
        self.edit_pod(0, |pod| pod.ready = false);
    }

    pub fn return_node(&mut self) {
        let node = &mut self.processes[0].node;
        (node.is_off, node.is_dead) = (false, false);
    }

    /// Kubernetes removes a pod from a dead node, and finds no other one for its successor.
    pub fn sync_without_kubelet(&mut self) {
        let is_dead = self.process(0).node.is_dead;
        self.objects.brokers[0].pod.take_if(|pod| {
            if pod.unschedulable.is_some() {
                pod.terminating
            } else {
                is_dead
            }
        });
    }

    pub fn unschedulable(&self, n: u32) -> Option<Unschedulable> {
        self.process(n).node.is_off.then(|| Unschedulable {
            message: text(),
            since: self.objects.meta.now,
        })
    }

    pub fn observe_node(&mut self) {
        let (node, rebuild) = (
            &mut self.processes[0].node,
            &mut self.objects.recovery.rebuild,
        );
        // A return that the operator could not record does not begin the delay again.
        node.dead_since
            .take_if(|_| !node.is_dead && !rebuild.stage.lacks_volume());
        rebuild.failed_node = node.is_off.then(|| {
            let mut seen = FailedNode::default();
            (seen.is_dead, seen.is_volume_retained) = (node.is_dead, node.is_volume_retained);
            seen.local_volume = Some(text());
            seen
        });
    }

    pub fn check_rebuild(&self, step: &Step, checks: &mut Checks) {
        let (seen, rebuild, node) = (
            &self.objects,
            &self.objects.recovery.rebuild,
            &self.process(0).node,
        );
        let rebuilds = matches!(
            step,
            Step::RecordRebuild(Stage::Rebuilding { .. })
                | Step::DeleteVolume { .. }
                | Step::CreateVolume
        );
        if !rebuilds || self.is_clustered() || seen.deletion.is_some() {
            return;
        }
        checks.require(
            OneWriter,
            self.pod(0).is_none_or(|pod| pod.unschedulable.is_some()),
        );
        if seen.claim(0).is_some_and(|it| !is_placeholder(it)) {
            let due = node
                .dead_since
                .zip(rebuild.on_node_loss)
                .map(|(since, delay)| since + delay);
            // No broker has run on the volume of an unfinished rebuild, so it has no delay.
            let is_unused = !node.has_run_broker;
            let has_waited = due.is_some_and(|due| is_unused || due <= seen.meta.now);
            checks.require(
                NoEarlyRebuild,
                node.is_dead && has_waited && rebuild.backup_problem.is_none(),
            );
        }
    }
}
