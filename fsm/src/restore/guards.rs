//! The guards on a restore. They do not stop an existing Job.

use super::input::Findings;
use super::observation::Observation;
use crate::facts::{Prerequisite, Presence};
use crate::guard::list;
use crate::reconcile::Guard;
use crate::status::Reason;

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

/// A sink finds a new topic within seconds, and the positions of its group are restored last.
pub(super) const SINK_GUARDS: &[Guard<Findings>] = &[
    Guard {
        reason: Reason::SinkWouldDeliver,
        refuses: |found| {
            let sinks = list(&found.matching_sinks)?;
            Some(format!(
                "the restored records would be delivered as new ones, because {sinks}: choose a name in spec.rename that no pattern matches, or add the exact topic to that sink if it should deliver them"
            ))
        },
    },
    Guard {
        reason: Reason::Unreadable,
        refuses: |found| {
            let why = found.unknown_sinks.as_ref()?;
            Some(format!(
                "a sink may deliver the renamed topics, and that cannot be checked, because {why}: see docs/run/teams.md#namespaces-that-cannot-be-read"
            ))
        },
    },
];
