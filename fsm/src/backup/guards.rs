//! The guards on a backup's spec. While a guard refuses the spec, existing objects keep running.

use super::observation::{Object, Observation};
use crate::facts::{Prerequisite, Presence};
use crate::reconcile::Guard;
use crate::status::{Cause, Reason};
use crate::text::list;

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
        refuses: |observed| observed.objects.iter().find_map(taken),
    },
];

fn taken((object, presence): &(Object, Presence)) -> Option<String> {
    let Presence::Foreign { owner } = presence else {
        return None;
    };
    let kind = object.kind();
    Some(format!(
        "a {kind} with the name that this backup needs belongs to {owner}; rename this backup, or delete that object"
    ))
}

/// The objects cannot be rendered without their store, so they stay as they are.
pub(super) fn store_refusal(observed: &Observation) -> Option<Cause> {
    let why = observed.unreadable_store.as_ref()?;
    let seen = format!("only a suspension applies, because the operator cannot read {why}");
    Some(Cause::new(Reason::Unreadable, seen))
}
