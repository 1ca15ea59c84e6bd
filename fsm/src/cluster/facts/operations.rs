//! Operations on a cluster besides the rollout of its spec.

use std::collections::BTreeMap;

use super::rebuild::Rebuild;

/// The default is a cluster without any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operations {
    /// `spec.stopped`
    pub stopped: bool,
    /// The live pod template is known to be the desired one, so writing the objects restarts nothing.
    pub same_template: bool,
    /// The running pods that differ from the template in CPU and memory only, by ordinal. Their
    /// revision counts as current.
    pub resizes: BTreeMap<u32, PodResize>,
    pub rebuild: Rebuild,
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
