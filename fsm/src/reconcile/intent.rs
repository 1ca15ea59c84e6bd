//! What the planners of a kind ask for. It has no status: that is composed from it, once.

use std::time::Duration;

use super::steps::CommonStep;
use crate::phase::Phase;
use crate::status::{Finding, Ignored, Planned, Reason};

#[derive(Clone, Debug)]
#[must_use]
pub(crate) struct Intent<S> {
    /// The name of the object, for the commands in remedies.
    pub name: Option<String>,
    /// The phase to go to, if the transition table allows it and no finding is a fault.
    pub phase: Phase,
    /// Why the object should have that phase.
    pub cause: Finding,
    /// The status of the condition `Progressing`. `None`: the object has no such condition.
    pub is_progressing: Option<bool>,
    pub steps: Vec<S>,
    pub common_steps: Vec<CommonStep>,
    /// What else was found, in any order.
    pub findings: Vec<Finding>,
    pub ignored: Vec<Ignored>,
    pub blocked_by: Vec<Finding>,
    pub plan: Vec<Planned>,
    /// When to reconcile again, although no watch reports a change.
    pub requeue: Option<Duration>,
}

impl<S> Intent<S> {
    pub fn new(phase: Phase, reason: impl Into<Reason>, message: impl Into<String>) -> Self {
        Self::because(phase, Finding::new(reason, message))
    }

    pub fn because(phase: Phase, cause: impl Into<Finding>) -> Self {
        Self {
            name: None,
            phase,
            cause: cause.into(),
            is_progressing: None,
            steps: Vec::new(),
            common_steps: Vec::new(),
            findings: Vec::new(),
            ignored: Vec::new(),
            blocked_by: Vec::new(),
            plan: Vec::new(),
            requeue: None,
        }
    }

    /// The object is blocked by `cause`.
    pub fn waiting(phase: Phase, cause: impl Into<Finding>) -> Self {
        let cause = cause.into();
        Self::because(phase, cause.clone()).blocked_by([cause])
    }

    pub const fn reason(&self) -> Reason {
        self.cause.reason()
    }

    pub const fn progressing(mut self, is_progressing: bool) -> Self {
        self.is_progressing = Some(is_progressing);
        self
    }

    /// Reports these settings as having no effect, unless the object is being deleted.
    pub fn with_ignored(mut self, ignored: &[Ignored]) -> Self {
        if self.phase != Phase::Terminating {
            self.ignored.extend_from_slice(ignored);
        }
        self
    }

    pub fn with_steps(mut self, steps: impl IntoIterator<Item = S>) -> Self {
        self.steps.extend(steps);
        self
    }

    /// Adds steps whose effect no watch may report, and so reconciles again at once if there are any.
    pub fn acting(self, steps: impl IntoIterator<Item = S>) -> Self {
        let mut steps = steps.into_iter().peekable();
        let at_once = steps.peek().map(|_| Duration::ZERO);
        self.with_steps(steps).look_again_in(at_once)
    }

    /// Leaves the steps so far to a later reconcile, because others must run first.
    pub fn postponed(mut self) -> Self {
        self.steps.clear();
        self
    }

    pub fn with_common_steps(mut self, steps: Vec<CommonStep>) -> Self {
        self.common_steps.extend(steps);
        self
    }

    pub fn with_findings(mut self, findings: impl IntoIterator<Item = Finding>) -> Self {
        self.findings.extend(findings);
        self
    }

    pub fn blocked_by(mut self, causes: impl IntoIterator<Item = impl Into<Finding>>) -> Self {
        self.blocked_by.extend(causes.into_iter().map(Into::into));
        self
    }

    /// Reconciles again after this time at the latest.
    pub fn look_again_in(mut self, after: impl Into<Option<Duration>>) -> Self {
        self.requeue = self.requeue.into_iter().chain(after.into()).min();
        self
    }

    /// Runs none of the steps so far while there is an `obstacle`, and then looks again after `poll`.
    pub fn unless(self, obstacle: Option<Finding>, poll: Duration) -> Self {
        let Some(obstacle) = obstacle.filter(|_| !self.steps.is_empty()) else {
            return self;
        };
        // During a change the cause describes the steps, which do not run.
        let describes_steps = self.phase.is_change() && !self.reason().needs_person();
        let held = Self {
            cause: if describes_steps {
                obstacle.clone()
            } else {
                self.cause
            },
            steps: Vec::new(),
            requeue: Some(poll),
            ..self
        };
        held.with_findings([Finding::note(obstacle.reason(), obstacle.text())])
            .blocked_by([obstacle])
    }
}
