//! Operations on a cluster besides the rollout of its spec.

use std::collections::{BTreeMap, BTreeSet};

use super::disk::{GuardedDisk, Provisioning, ResizeReport};
use super::rebuild::Rebuild;
use super::tls::Tls;
use crate::certificate::Validity;
use crate::change::Unproven;
use crate::facts::pod::{MissingPod, Pod};
use crate::status::Finding;

/// The state of operations such as a stop, a rebuild or a pod resize. By default none is active.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Operations {
    /// `spec.stopped`
    pub stopped: bool,
    /// The image of the brokers' sidecars, if it is not the operator's.
    pub outdated_image: Option<String>,
    /// The live pod template is known to be the desired one, so writing the objects restarts nothing.
    pub same_template: bool,
    /// The running pods that differ from the template in CPU and memory only, by ordinal. Their
    /// revision counts as current.
    pub resizes: BTreeMap<u32, PodResize>,
    pub rebuild: Rebuild,
    /// The brokers whose volume claim shows no activity of a volume resizer.
    pub without_resizer: BTreeSet<u32>,
    /// The certificate that the brokers serve.
    pub certificate: Option<Validity>,
    pub tls: Tls,
    /// The sidecar that keeps the write-ahead log empty. `None`: no broker needs one, or its pod is
    /// of an earlier generation, which `RestartAdvised` reports.
    pub trimmer: Option<Trimmer>,
    /// Why `storage.size` is not applied with the rest of the spec.
    pub kept_size: Option<String>,
    /// What the broker loses by the forced version that is about to be applied.
    pub lost_safeguards: Option<String>,
    /// The running brokers do not check what the spec in force asks for, so the network is not widened.
    pub is_access_pending: bool,
    /// Logins were turned off, and nobody has confirmed that with this command.
    pub logins_ended: Option<String>,
    /// The id that this command names.
    pub logins_ended_id: Option<String>,
    /// What the guards of the spec have refused. The admission has only the nearest general reason of each.
    pub refusals: Vec<Finding>,
    /// See [`Choice::notes`](crate::change::Choice::notes).
    pub spec_notes: Vec<Finding>,
    pub unproven: Option<Unproven>,
    /// Set while the Job that restores the volume has no pod.
    pub missing_restore_pod: Option<MissingPod>,
    /// `None`: the broker's pod has no proxy that guards its disk. Without a pod, the template counts.
    pub disk: Option<GuardedDisk>,
    pub provisioning: Provisioning,
    /// The unfinished expansions, by the ordinal of their broker.
    pub expansions: BTreeMap<u32, ResizeReport>,
    /// The brokers that await a restart which a user has requested with `--now`. While there is one, no
    /// maintenance window applies.
    pub urgent_restarts: BTreeSet<u32>,
    /// The pod template has another version than the first broker's pod.
    pub changes_version: bool,
}

/// The sidecar that keeps the write-ahead log empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trimmer {
    /// The pod template has no such sidecar, for this reason.
    Omitted(String),
    /// The broker's pod, with the state of the sidecar's container.
    Container(Box<Pod>),
}

/// The progress of an in-place resize. A pod that cannot be resized counts as outdated instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodResize {
    Needed,
    InProgress,
    /// The node has no room yet.
    Deferred {
        why: String,
    },
}
