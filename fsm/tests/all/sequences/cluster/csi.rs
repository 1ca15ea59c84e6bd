//! Expansion as Kubernetes' resizer and kubelet carry it out: first the volume, then its file system.

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::cluster::{ResizeReport, Step};
use rivven_fsm::facts::{Container, Resize, Usage};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Reason;

use super::disk::Driver;
use super::state::{BROKERS, Cluster, GIB};
use crate::sequences::catalog::Property::{
    FullVolumesGrow, GrowsAtOnce, MountsAreKept, NoNeedlessExpansion, RecordsStay,
    StorageErrorsAreQuoted,
};
use crate::sequences::run::Checks;

const DAMAGED: &str = "rpc error: code = Internal desc = the file system has errors";
const IN_USE: &str = "rpc error: code = FailedPrecondition desc = the file system is mounted";
const NO_SPACE: &str = "rpc error: code = ResourceExhausted desc = the pool has no free space";
/// A real kubelet takes a minute, but the other actors of this world must not be quiet for so long.
const SYNC_PERIOD: TimeDelta = TimeDelta::seconds(2);

/// What goes wrong with a driver that expands in two stages.
#[derive(Clone, Copy, PartialEq)]
pub enum CsiFault {
    NodeFails,
    /// The same before Kubernetes 1.32, where the claim gets no condition.
    NodeFailsInEvents,
    NeedsNewMount,
    /// Only an Event says so.
    PoolIsFull,
}

impl CsiFault {
    pub const ALL: [Self; 4] = [
        Self::NodeFails,
        Self::NodeFailsInEvents,
        Self::NeedsNewMount,
        Self::PoolIsFull,
    ];
}

#[derive(Clone, Default)]
pub struct Expansion {
    /// The request for which the volume has grown. A later one waits until the file system has followed.
    pub allocated: Option<u64>,
    pub report: ResizeReport,
    has_error_condition: bool,
}

impl Expansion {
    pub fn is_damaged(&self) -> bool {
        self.report.node_error.as_deref() == Some(DAMAGED)
    }

    pub fn needs_new_mount(&self) -> bool {
        self.report.node_error.as_deref() == Some(IN_USE)
    }
}

impl Cluster {
    fn csi_fault(&self) -> Option<CsiFault> {
        match self.disk.driver {
            Driver::Csi(fault) => fault,
            _ => None,
        }
    }

    pub fn grow_volume(&mut self, n: u32) {
        let fails = self.csi_fault() == Some(CsiFault::PoolIsFull);
        let expansion = &mut self.processes[n as usize].expansion;
        expansion.report.warning = fails.then(|| NO_SPACE.to_owned());
        if !fails {
            expansion.allocated = self.objects.claim(n).map(|it| it.requested);
            expansion.report.pending_since = Some(self.objects.meta.now);
            self.disk.stalled_since = expansion.report.pending_since;
            self.update_claim(n);
        }
    }

    /// Returns false if the kubelet cannot mount the volume for a new pod.
    pub fn grow_file_system(&mut self, n: u32) -> bool {
        let (Some(pod), Some(allocated)) = (
            self.pod(n).filter(|it| !it.terminating),
            self.process(n).expansion.allocated,
        ) else {
            return true;
        };
        let is_mounted = pod.container == Container::Running || pod.restarts > 0;
        let fault = self.csi_fault();
        let expansion = &mut self.processes[n as usize].expansion;
        let is_synced = expansion.report.pod_refreshed_at.is_some()
            || expansion.report.pending_since <= Some(self.objects.meta.now - SYNC_PERIOD);
        let error = match fault {
            _ if is_mounted && !is_synced => return true,
            Some(CsiFault::NodeFails | CsiFault::NodeFailsInEvents) => DAMAGED,
            Some(CsiFault::NeedsNewMount) if is_mounted => IN_USE,
            _ => {
                *expansion = Expansion::default();
                (self.disk.is_full, self.disk.stalled_since) = (false, None);
                // The capacity is the request, even if the driver has rounded the volume up.
                self.edit_claim(n, |it| {
                    (it.capacity, it.resize, it.usage) =
                        (Some(allocated), Resize::NotReported, Usage::NotRead);
                });
                return true;
            }
        };
        expansion.report.node_error = Some(error.to_owned());
        expansion.has_error_condition = fault != Some(CsiFault::NodeFailsInEvents);
        self.update_claim(n);
        is_mounted
    }

    fn update_claim(&mut self, n: u32) {
        let expansion = &self.process(n).expansion;
        let resize = match expansion.report.node_error.clone() {
            _ if expansion.allocated.is_none() => return,
            Some(why) if expansion.has_error_condition => Resize::Failing { why },
            _ => Resize::FileSystem,
        };
        self.edit_claim(n, |it| it.resize = resize);
    }

    pub fn observe_expansions(&mut self) {
        self.objects.storage.expansions.clear();
        for n in 0..BROKERS {
            // A new request leaves the claim's conditions as they are.
            self.update_claim(n);
            let has_pod = self.pod(n).is_some();
            let expansion = &mut self.processes[n as usize].expansion;
            if !has_pod && !expansion.has_error_condition {
                expansion.report.node_error = None;
            }
            if expansion.report != ResizeReport::default() {
                self.objects
                    .storage
                    .expansions
                    .insert(n, expansion.report.clone());
            }
        }
    }

    fn may_lose_records(&self) -> bool {
        !self.is_clustered()
            && !self.is_guarded()
            && self.objects.recovery.canary.state().refusal.is_some()
    }

    /// Whether the broker serves from a volume that no new pod could mount.
    pub fn depends_on_mount(&self, n: u32) -> bool {
        let process = self.process(n);
        process.expansion.is_damaged()
            && self.serves(n)
            && !self.serves_expired(n)
            && (self.is_clustered() || !process.refuses_writes)
            && !self.objects.rollout.urgent_restarts.contains(&n)
    }

    pub fn check_expansion(&self, step: &Step, checks: &mut Checks) {
        let seen = &self.objects;
        if step.is_disruptive() && !self.objects.spec.stopped && seen.deletion.is_none() {
            checks.require(
                MountsAreKept,
                !(0..seen.spec.replicas).any(|n| step.stops(n) && self.depends_on_mount(n)),
            );
        }
        if let Step::ExpandVolume { claim, bytes, .. } = step
            && let Some(it) = seen
                .claims()
                .find(|it| it.name == *claim && it.refused.is_none())
        {
            checks.require_if(
                NoNeedlessExpansion,
                *bytes > it.requested,
                it.capacity < Some(seen.spec.storage_bytes),
            );
        }
    }

    pub fn refresh_pod(&mut self, n: u32, at: DateTime<Utc>, checks: &mut Checks) {
        checks.require(RecordsStay, !self.may_lose_records());
        let report = &mut self.processes[n as usize].expansion.report;
        checks.require(GrowsAtOnce, report.pod_refreshed_at.replace(at).is_none());
    }

    pub fn check_storage_status(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let (seen, status) = (&self.objects, decision.status());
        let Some(claim) = seen
            .claim(0)
            .filter(|it| it.ours && it.bound && !it.deleting)
        else {
            return;
        };
        if seen.spec.paused || seen.deletion.is_some() || !decision.steps().is_empty() {
            return;
        }
        let report = &self.process(0).expansion.report;
        let is_small = claim.capacity < Some(seen.spec.storage_bytes);
        let has_error = report.warning.is_some() || report.node_error.is_some();
        let is_progress = status.reason() == Reason::VolumesGrowing;
        checks.require_if(StorageErrorsAreQuoted, is_small && has_error, !is_progress);
        checks.require_if(
            GrowsAtOnce,
            is_progress
                && report.pending_since.is_some()
                && !has_error
                && self.serves(0)
                && !self.may_lose_records(),
            report.pod_refreshed_at.is_some(),
        );
        checks.require_if(
            StorageErrorsAreQuoted,
            seen.spec.replicas == 1
                && self.depends_on_mount(0)
                && status.reason() == Reason::VolumeResizeFailed,
            status.message().contains(DAMAGED) && !status.message().contains("spec.stopped"),
        );
        if self.depends_on_mount(0) {
            checks.refusing("mounts", [Reason::VolumeResizeFailed]);
        }
        let is_full = claim.usage.known().is_some_and(|it| it.percent == 100);
        let has_rested = seen
            .claims()
            .all(|it| it.asked_at < Some(seen.meta.now - TimeDelta::hours(7)));
        let may_grow = seen
            .spec
            .auto_expand
            .is_some_and(|it| it.max_bytes > seen.spec.storage_bytes);
        checks.require_if(
            FullVolumesGrow,
            is_full && has_rested && may_grow,
            status.phase() != rivven_fsm::Phase::Ready,
        );
    }
}

/// The size of the volume that the driver makes for a request.
pub const fn volume_bytes(requested: u64, rounds_up: bool) -> u64 {
    if rounds_up {
        requested.next_multiple_of(GIB)
    } else {
        requested
    }
}
