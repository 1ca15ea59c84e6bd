//! The guards on a RivvenConnect as a whole. A problem of a single connector is found during its translation,
//! and blocks only that connector.

use super::observation::{Object, SpecObservation};
use crate::facts::{Prerequisite, Presence};
use crate::reconcile::Guard;
use crate::status::Reason;
use crate::text::list;

pub const GUARD_TABLE: &[Guard<SpecObservation>] = &[
    Guard {
        reason: Reason::InvalidSpec,
        refuses: |observed| list(&observed.requested.problems),
    },
    Guard {
        reason: Reason::NotAllowedByInstallation,
        refuses: |observed| list(&observed.requested.not_allowed),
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
        refuses: name_is_taken,
    },
];

fn name_is_taken(observed: &SpecObservation) -> Option<String> {
    let taken: Vec<String> = observed.objects.iter().filter_map(taken).collect();
    list(&taken).map(|taken| format!("a required name is taken: {taken}"))
}

fn taken((object, presence): &(Object, Presence)) -> Option<String> {
    match presence {
        Presence::Foreign { owner } => Some(format!(
            "a {} belongs to {owner}; rename this connect, or delete that object",
            object.kind()
        )),
        _ => None,
    }
}
