//! The guards on a restore. They do not stop an existing Job.

use super::observation::{Observation, Sinks};
use crate::facts::{Prerequisite, Presence};
use crate::reconcile::Guard;
use crate::status::Reason;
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
        refuses: |observed| match &observed.job {
            Some(Presence::Foreign { owner }) => Some(format!(
                "a Job with the name that this restore needs belongs to {owner}; rename this restore, or delete that object"
            )),
            _ => None,
        },
    },
    Guard {
        reason: Reason::SinkWouldDeliver,
        refuses: |observed| {
            let sinks = sinks_before_start(observed)?;
            let of_copies = list(&sinks.matching).map(|it| {
                format!("{it}: choose a name in spec.rename that no pattern matches, or add the exact topic to that sink if it should deliver them")
            });
            let why = of_copies.or_else(|| {
                Some(format!(
                    "{}: disable these sinks, or scale their RivvenConnect to 0, until the restore has finished; or select other topics in spec.topics",
                    list(&sinks.running)?
                ))
            })?;
            Some(format!(
                "the restored records would be delivered as new ones, because {why}"
            ))
        },
    },
    Guard {
        reason: Reason::Unreadable,
        refuses: |observed| {
            let why = sinks_before_start(observed)?.unknown.as_ref()?;
            Some(format!(
                "a sink may deliver the restored topics, and that cannot be checked, because {why}: see docs/run/teams.md#namespaces-that-cannot-be-read"
            ))
        },
    },
];

/// A sink finds a new topic within seconds, and the positions of its group are restored last. But a Job that exists
/// goes on, so its status must not say that it waits.
fn sinks_before_start(observed: &Observation) -> Option<&Sinks> {
    (observed.job != Some(Presence::Current)).then_some(&observed.sinks)
}
