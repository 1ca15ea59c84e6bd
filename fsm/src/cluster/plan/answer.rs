//! [`Plan`]: the next action for one part of a change, such as scaling or a rollout.

use std::time::Duration;

use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::status::{Cause, Reason};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Everything is as desired.
    Done,
    /// These steps may run now.
    Act { steps: Vec<Step>, because: Cause },
    /// The next step is blocked. `on` has the most relevant cause first. `requeue_after` is set if no watch
    /// reports the end of the wait.
    Wait {
        on: Vec<Cause>,
        requeue_after: Option<Duration>,
    },
    /// The problem needs manual action.
    Stalled(Cause),
}

impl Plan {
    pub fn act(step: Step, reason: Reason, message: impl Into<String>) -> Self {
        Self::act_all(vec![step], reason, message)
    }

    pub(crate) fn act_all(steps: Vec<Step>, reason: Reason, message: impl Into<String>) -> Self {
        Self::Act {
            steps,
            because: Cause::new(reason, message),
        }
    }

    pub fn wait(
        reason: Reason,
        message: impl Into<String>,
        requeue_after: Option<Duration>,
    ) -> Self {
        Self::Wait {
            on: vec![Cause::new(reason, message)],
            requeue_after,
        }
    }

    /// Waits without a poll of its own.
    pub(crate) fn blocked_by(cause: Cause) -> Self {
        Self::Wait {
            on: vec![cause],
            requeue_after: None,
        }
    }

    /// Waits for a change in the brokers, and polls because no watch reports it.
    pub(crate) fn wait_for_brokers(reason: Reason, message: impl Into<String>) -> Self {
        Self::wait(reason, message, Some(retry::BROKERS))
    }

    pub fn needs_user_action(reason: Reason, message: impl Into<String>) -> Self {
        Self::Stalled(Cause::new(reason, message))
    }

    /// Whether the plan acts or waits, and so completes without manual action.
    pub(crate) const fn is_in_progress(&self) -> bool {
        matches!(self, Self::Act { .. } | Self::Wait { .. })
    }

    /// Why the plan is not done.
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Done => None,
            Self::Act { because, .. } | Self::Stalled(because) => Some(because.clone()),
            Self::Wait { on, .. } => on.first().map(|it| Cause::new(it.reason, &it.message)),
        }
    }
}
