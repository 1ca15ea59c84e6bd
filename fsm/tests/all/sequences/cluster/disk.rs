//! The disk of a released broker, its proxy's guard, and the storage that provisions and expands it.

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::change::Feature;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{GuardedDisk, Object, Stall, Step};
use rivven_fsm::facts::{Claim, Resize};

use super::csi::CsiFault;
use super::state::Cluster;
use crate::common::values::text;
use crate::sequences::catalog::Property::{AgreedTimes, GrowsOnline, OneReplacement, RecordsStay};
use crate::sequences::run::Checks;

/// A storage class that does not exist.
pub const MISTYPED: &str = "mistyped";

/// What a storage driver needs to expand a volume.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum Driver {
    #[default]
    Nothing,
    DetachedVolume,
    AttachedVolume,
    NewMount,
    /// It fails and retries.
    Repair,
    /// It needs the kubelet to grow the file system.
    Csi(Option<CsiFault>),
}

#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Disk {
    pub driver: Driver,
    /// Volumes come in whole GiB.
    pub rounds_up: bool,
    /// Less than the reserve is free.
    pub is_full: bool,
    /// Every pod meets an I/O error.
    pub is_broken: bool,
    pub stalled_since: Option<DateTime<Utc>>,
    pub template_class: String,
    pub claim_class: String,
    is_asked_online: bool,
    /// The size that was last requested with the broker stopped.
    stopped_for: Option<u64>,
    /// A pod was replaced since the disk broke.
    pub was_replaced: bool,
}

impl Disk {
    /// Returns the state of an expansion that the driver cannot complete now.
    pub fn obstacle(&self, is_used: bool) -> Option<Resize> {
        match (self.driver, is_used) {
            (Driver::DetachedVolume, true)
            | (Driver::AttachedVolume, false)
            | (Driver::Repair, _) => Some(Resize::Failing { why: text() }),
            (Driver::NewMount, true) => Some(Resize::FileSystem),
            _ => None,
        }
    }
}

const fn is_unprovisioned(claim: &Claim) -> bool {
    claim.ours && !claim.bound && claim.volume.is_none()
}

impl Cluster {
    pub fn is_guarded(&self) -> bool {
        let template = match self.pod(0) {
            Some(_) => self.process(0).template,
            None => self
                .objects
                .objects
                .stateful_set
                .as_ref()
                .and(self.template),
        };
        template.is_some_and(|it| it.proxy.is_some() && it.generation.has(Feature::DiskGuard))
    }

    pub fn has_no_volume(&self) -> bool {
        self.objects.recovery.rebuild.stage == Stage::Off
            && self.objects.claims().all(is_unprovisioned)
    }

    pub fn observe_disk(&mut self) {
        let is_guarded = self.is_guarded();
        if self.runs(0) && (self.disk.is_broken || (self.disk.is_full && !is_guarded)) {
            self.processes[0].refuses_writes = true;
        }
        let mut disk = GuardedDisk::default();
        disk.is_asked_online = self.disk.is_asked_online;
        disk.stall = self.disk.stalled_since.map(|since| Stall {
            since,
            needs_mount: self.process(0).expansion.allocated.is_some(),
        });
        if self.objects.is_available(0) {
            disk.is_full = self.disk.is_full;
            disk.io_error = self.process(0).refuses_writes.then(text);
        }
        if is_guarded && self.objects.is_available(0) {
            self.objects.sidecars.proxy.get_or_insert_default();
        }
        self.objects.storage.disk = is_guarded.then_some(disk);

        let unprovisioned = self.objects.claims().filter(|it| is_unprovisioned(it));
        let unprovisioned = unprovisioned.map(|it| (it.name.clone(), text())).collect();
        let wanted = self
            .desired
            .accepted
            .as_ref()
            .map(|it| &it.candidate.requested);
        let has_requested_claim =
            self.objects
                .claim(0)
                .zip(wanted)
                .is_some_and(|(claim, wanted)| {
                    claim.requested == wanted.storage_bytes
                        && self.disk.claim_class == wanted.storage_class
                });
        let found = &mut self.objects.storage.provisioning;
        found.has_requested_claim =
            has_requested_claim && self.objects.recovery.rebuild.mode.is_some();
        found.unprovisioned = unprovisioned;
        if let (Some(old), Some(new)) = (&self.history.accepted, &self.desired.accepted) {
            let [old, new] = [old, new].map(|it| &it.candidate.requested);
            found.has_other_class = new.storage_class != self.disk.template_class;
            found.is_edited =
                new.storage_class != old.storage_class || new.storage_bytes != old.storage_bytes;
        }
    }

    /// Checks a step before it takes effect, and remembers what later checks need.
    pub fn check_disk(&mut self, step: &Step, checks: &mut Checks) {
        let seen = &self.objects;
        match step {
            Step::Apply(Object::StatefulSet) if seen.objects.stateful_set.is_none() => {
                let spec = self.desired.accepted.as_ref().unwrap_or(&self.spec);
                self.disk
                    .template_class
                    .clone_from(&spec.candidate.requested.storage_class);
            }
            Step::CreateVolume => {
                let spec = self.desired.accepted.as_ref().unwrap_or(&self.spec);
                let class = &spec.candidate.requested.storage_class;
                self.disk.claim_class.clone_from(class);
            }
            Step::ExpandVolume { bytes, .. } if !self.is_clustered() => {
                // Without the guard, the released broker loses records if its disk grows while it runs.
                checks.require(
                    RecordsStay,
                    self.is_guarded()
                        || !self.runs(0)
                        || seen.claims().all(|it| *bytes <= it.requested),
                );
                let is_stopped = seen
                    .objects
                    .stateful_set
                    .as_ref()
                    .is_some_and(|it| it.replicas == 0);
                self.disk.is_asked_online = self.is_guarded() && !is_stopped;
                self.disk.stopped_for = is_stopped.then_some(*bytes);
            }
            Step::Scale { replicas: 0, .. } if self.is_guarded() && !self.objects.spec.stopped => {
                let takes_records =
                    self.serves(0) && !self.disk.is_full && !self.process(0).refuses_writes;
                let since = seen.claim(0).and_then(|claim| match claim.resize {
                    Resize::FileSystem => self.disk.stalled_since,
                    _ if self.process(0).expansion.needs_new_mount() => self.disk.stalled_since,
                    Resize::Failing { .. } if !takes_records => claim.asked_at,
                    _ => None,
                });
                let has_stalled =
                    since.is_some_and(|it| seen.meta.now - it >= TimeDelta::minutes(15));
                checks.require(
                    GrowsOnline,
                    has_stalled && self.disk.stopped_for != Some(seen.spec.storage_bytes),
                );
                checks.require_if(
                    AgreedTimes,
                    takes_records,
                    seen.spec.windows.is_empty()
                        || !self.objects.rollout.urgent_restarts.is_empty(),
                );
            }
            Step::RestartPod { .. } if !self.is_clustered() && !self.needs_restart() => {
                checks.require(
                    OneReplacement,
                    self.process(0).refuses_writes && !self.disk.is_full && !self.disk.was_replaced,
                );
                self.disk.was_replaced = self.disk.is_broken;
            }
            _ => {}
        }
    }

    fn needs_restart(&self) -> bool {
        let revision = self.template.map(|it| it.revision());
        self.pod(0)
            .is_some_and(|pod| pod.restart_asked || Some(&pod.revision) != revision.as_ref())
    }
}
