//! Chooses the version that `latest` runs on a single published broker: the newest tested one. The accepted spec
//! records it, and like a pod generation it changes only when the pod is replaced anyway.

use rivven_contract::versions::{NEWEST, is_tested};

use super::generation::{Feature, Generation};
use crate::facts::version::version_key;

pub const LATEST: &str = "latest";

/// A broker that has an accepted spec.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Running<'a> {
    /// The version in that spec.
    pub recorded: &'a str,
    pub generation: Generation,
    pub is_same_as_latest: bool,
    pub reported: Option<&'a str>,
    /// The version with which the rollout of the requested spec was halted.
    pub halted: Option<&'a str>,
    /// The last good spec has the tag `latest`.
    pub last_good_is_latest: bool,
    /// The requested spec replaces the pod even with the recorded version.
    pub restarts: bool,
    pub was_refused_before_upgrade: bool,
}

impl<'a> Running<'a> {
    /// Returns the version to run, and whether the last healthy pod ran it under the tag `latest`. `None`: the tag
    /// stays. `is_allowed` says whether the installation allows the image of the newest version.
    pub fn resolve(&self, is_allowed: bool) -> Option<(&'a str, bool)> {
        let recorded = self.recorded;
        let is_resolved = is_tested(recorded) && self.generation.has(Feature::PortableLauncher);
        if !is_resolved && self.was_refused_before_upgrade {
            return None;
        }
        // A halted rollout keeps its version, because another one would start it again.
        if let Some(halted) = self.halted {
            return (halted != LATEST).then_some((halted, self.last_good_is_latest));
        }
        let last = self.reported.unwrap_or(recorded);
        // An older broker may not be able to read the volume.
        if version_key(last)? > version_key(NEWEST)? {
            return None;
        }
        if recorded == LATEST {
            return (self.restarts && is_allowed).then_some((NEWEST, last == NEWEST));
        }
        let stays = is_tested(recorded) && !(self.restarts && is_allowed);
        let version = stays.then_some(recorded).or(is_allowed.then_some(NEWEST))?;
        let is_same = self.is_same_as_latest && recorded == version && self.last_good_is_latest;
        Some((version, is_same))
    }
}

/// The same before a spec is accepted. A workload of another version stays, because it may be newer. Any volume is
/// safe, as long as no release is newer than [`NEWEST`].
pub fn of_first_spec(has_other_workload: bool, is_allowed: bool) -> Option<(&'static str, bool)> {
    (!has_other_workload && is_allowed).then_some((NEWEST, false))
}
