//! A pod template that is in force and has yet to work, and what the status says about it.

use chrono::{DateTime, Utc};

use super::history::Halt;
use super::verdict::MAX_CRASHES;
use crate::status::{Finding, Reason};

/// The accepted revision, while its pod differs from the last good one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unverified {
    /// See [`Workload::rollout_id`](crate::change::Workload::rollout_id).
    pub(super) id: String,
    /// The fields of the spec that have changed the pod.
    pub(super) fields: Vec<String>,
    /// Why it cannot be rolled back.
    pub(super) obstacle: Option<&'static str>,
}

impl Unverified {
    pub(crate) const fn can_roll_back(&self) -> bool {
        self.obstacle.is_none()
    }

    /// Returns the record of its failure. That names this template, whatever the spec requests by now.
    pub fn halt(&self, why: &str) -> Halt {
        let separator = if self.fields.is_empty() { "" } else { ": " };
        let fields = self.fields.join(", ");
        let message = format!(
            "{fields}{separator}the rollout was halted, and the last pod template that worked is in force: {why}"
        );
        Halt::new(self.id.clone(), message)
    }

    /// Says what follows while a new pod has a fault. `counts_crashes`: a container that has started can
    /// still fail the rollout.
    pub(crate) fn outlook(&self, deadline: Option<DateTime<Utc>>, counts_crashes: bool) -> Finding {
        let change = match self.fields.as_slice() {
            [] => "the pod has a new template".to_owned(),
            fields => format!(
                "the pod is new because of the change of {}",
                fields.join(", ")
            ),
        };
        let next = match (self.obstacle, deadline.map(|it| it.format("%H:%M:%S UTC"))) {
            (Some(why), _) => format!("cannot roll back, because {why}"),
            (None, Some(time)) if counts_crashes => {
                format!("rolls back after {MAX_CRASHES} crashes, or at {time} if it still fails")
            }
            (None, Some(time)) => format!("rolls back at {time} if it has not started"),
            (None, None) => "rolls back if it fails again".to_owned(),
        };
        Finding::note(
            Reason::RevisionOutdated,
            format!("{change}, and the operator {next}"),
        )
    }
}
