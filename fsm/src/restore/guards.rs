//! The guards on a restore. They do not stop an existing Job.

use super::observation::Observation;
use crate::facts::{Prerequisite, Presence};
use crate::guard::list;
use crate::reconcile::Guard;
use crate::status::Reason;

pub use crate::compat::guards::restore::*;

pub const GUARD_TABLE: &[Guard<Observation>] = &[
    Guard {
        reason: Reason::InvalidSpec,
        refuses: |observed| list(&observed.requested.problems),
    },
    Guard {
        reason: Reason::NotSupportedByOperator,
        refuses: |observed| list(&observed.requested.unsupported),
    },
    Guard {
        reason: Reason::PrerequisiteMissing,
        refuses: |observed| Prerequisite::lacking(&observed.prerequisites),
    },
    Guard {
        reason: Reason::NameCollision,
        refuses: |observed| match &observed.job {
            Some(Presence::Foreign { owner }) => Some(format!(
                "a Job with the name that this restore needs belongs to {owner}; rename this restore, or delete that object"
            )),
            _ => None,
        },
    },
];
