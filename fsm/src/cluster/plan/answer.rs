//! [`Plan`]: the next action for one part of a change, such as scaling or a rollout.

use std::time::Duration;

use crate::cluster::facts::Observation;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::decision::Blocked;
use crate::reason::{Cause, Reason};
use crate::reconcile::{Guard, causes};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Everything is as desired.
    Done,
    /// These steps may run now.
    Act { steps: Vec<Step>, because: Cause },
    /// The next step is blocked. `on` has the most relevant cause first. `look_again` is set if no watch
    /// reports the end of the wait.
    Wait {
        on: Vec<Blocked>,
        look_again: Option<Duration>,
    },
    /// The problem needs manual action.
    NeedsPerson(Cause),
}

impl Plan {
    pub fn act(step: Step, reason: Reason, message: impl Into<String>) -> Self {
        Self::act_all(vec![step], reason, message)
    }

    pub fn act_all(steps: Vec<Step>, reason: Reason, message: impl Into<String>) -> Self {
        Self::Act {
            steps,
            because: Cause::new(reason, message),
        }
    }

    pub fn wait(reason: Reason, message: impl Into<String>, look_again: Option<Duration>) -> Self {
        Self::Wait {
            on: vec![Cause::new(reason, message).into()],
            look_again,
        }
    }

    /// Waits for a change in the brokers, and polls because no watch reports it.
    pub fn wait_for_brokers(reason: Reason, message: impl Into<String>) -> Self {
        Self::wait(reason, message, Some(retry::BROKERS))
    }

    pub fn needs_person(reason: Reason, message: impl Into<String>) -> Self {
        Self::NeedsPerson(Cause::new(reason, message))
    }

    /// Returns a plan that waits if any guard refuses. `None`: all guards pass.
    pub(crate) fn refused_by(
        guards: &[Guard<Observation>],
        observed: &Observation,
    ) -> Option<Self> {
        let on: Vec<Blocked> = causes(guards, observed)
            .into_iter()
            .map(Blocked::from)
            .collect();
        (!on.is_empty()).then_some(Self::Wait {
            on,
            look_again: Some(retry::BROKERS),
        })
    }

    /// Whether the plan acts or waits, and so completes without manual action.
    pub const fn is_in_progress(&self) -> bool {
        matches!(self, Self::Act { .. } | Self::Wait { .. })
    }

    /// Why the plan is not done.
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Done => None,
            Self::Act { because, .. } | Self::NeedsPerson(because) => Some(because.clone()),
            Self::Wait { on, .. } => on.first().map(Blocked::cause),
        }
    }
}
