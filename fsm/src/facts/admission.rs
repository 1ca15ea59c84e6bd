//! Whether a requested spec is in force.

use crate::reconcile::Group;
use crate::status::Cause;

/// Which spec is in effect after the new spec was validated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    /// The new spec is valid, and is in effect.
    #[default]
    Accepted,
    /// The new spec is refused, so the last valid spec stays in effect.
    Kept(Vec<Cause>),
    /// The new spec is refused, and there is no earlier valid spec. Nothing is created.
    Refused(Vec<Cause>),
}

impl Admission {
    /// Keeps the running spec if the new spec passed the guards, but its changed pod has not passed its
    /// check.
    #[must_use]
    pub fn after_pod_check(self, refusal: Option<&Cause>) -> Self {
        match (self, refusal.filter(|it| Group::PodCheck.is_on(it.reason))) {
            (Self::Accepted, Some(refusal)) => Self::Kept(vec![refusal.clone()]),
            (admission, _) => admission,
        }
    }

    /// Why the new spec was refused. Empty if it was accepted.
    pub fn refusals(&self) -> &[Cause] {
        match self {
            Self::Accepted => &[],
            Self::Kept(refusals) | Self::Refused(refusals) => refusals,
        }
    }
}
