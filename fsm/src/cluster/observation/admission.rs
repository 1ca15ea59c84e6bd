//! Whether the requested spec is in force, and which of its settings are not.

use crate::facts::Admission;
use crate::status::{Cause, Finding, Ignored};

/// What has become of the requested spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdmissionState {
    pub outcome: Admission,
    /// Why `storage.size` is not applied with the rest of the spec.
    pub kept_size: Option<String>,
    /// What the broker loses by the forced version that is about to be applied.
    pub lost_safeguards: Option<String>,
    /// See [`Choice::notes`](crate::change::Choice::notes).
    pub notes: Vec<Finding>,
    /// The fields that make the spec one of a released broker, unless it names a build of its own.
    pub single_broker_edit: Option<String>,
    pub size_without_unit: Option<String>,
    /// The settings of the accepted spec that this installation does not allow.
    pub not_allowed: Vec<String>,
    /// The settings that have no effect with this broker version, or in the cluster's present state.
    pub ignored: Vec<Ignored>,
    /// No guard refuses the spec, but its pod has not passed its check.
    pub is_held_by_check: bool,
}

impl AdmissionState {
    /// Why the requested spec is not in force. Empty if it is.
    pub fn refusals(&self) -> &[Cause] {
        self.outcome.refusals()
    }

    /// The refusals of the guards on a spec, without that of a check.
    pub fn guard_refusals(&self) -> &[Cause] {
        if self.is_held_by_check {
            &[]
        } else {
            self.refusals()
        }
    }
}
