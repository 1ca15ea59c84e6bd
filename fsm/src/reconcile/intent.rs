//! What the planners of a kind ask for. It has no status: that is composed from it, once.

use std::time::Duration;

use super::meta::Meta;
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
    /// The steps that block nothing. They run first, count as no progress, and are never postponed.
    pub background: Vec<S>,
    /// What else was found, in any order.
    pub findings: Vec<Finding>,
    pub ignored: Vec<Ignored>,
    pub blocked_by: Vec<Finding>,
    pub plan: Vec<Planned>,
    /// When to reconcile again, although no watch reports a change.
    pub requeue: Option<Duration>,
}

impl<S> Intent<S> {
    pub(crate) fn new(phase: Phase, reason: Reason, message: impl Into<String>) -> Self {
        Self::because(phase, Finding::new(reason, message))
    }

    pub(crate) fn because(phase: Phase, cause: impl Into<Finding>) -> Self {
        Self {
            name: None,
            phase,
            cause: cause.into(),
            is_progressing: None,
            steps: Vec::new(),
            background: Vec::new(),
            findings: Vec::new(),
            ignored: Vec::new(),
            blocked_by: Vec::new(),
            plan: Vec::new(),
            requeue: None,
        }
    }

    /// The object is blocked by `cause`.
    pub(crate) fn waiting(phase: Phase, cause: impl Into<Finding>) -> Self {
        let cause = cause.into();
        Self::because(phase, cause.clone()).blocked_by([cause])
    }

    pub(crate) const fn reason(&self) -> Reason {
        self.cause.reason()
    }

    pub(crate) const fn progressing(mut self, is_progressing: bool) -> Self {
        self.is_progressing = Some(is_progressing);
        self
    }

    /// Adds the name of the object and its ignored settings, and marks what it has awaited for too long.
    pub(crate) fn about(self, meta: &Meta) -> Self {
        let findings = self.findings.into_iter().map(|it| meta.with_deadline(it));
        let intent = Self {
            name: Some(meta.name.clone()).filter(|it| !it.is_empty()),
            findings: findings.collect(),
            ..self
        };
        intent.with_ignored(&meta.ignored)
    }

    /// Reports these settings as having no effect, unless the object is being deleted.
    pub(crate) fn with_ignored(mut self, ignored: &[Ignored]) -> Self {
        if self.phase != Phase::Terminating {
            self.ignored.extend_from_slice(ignored);
        }
        self
    }

    pub(crate) fn with_steps(mut self, steps: impl IntoIterator<Item = S>) -> Self {
        self.steps.extend(steps);
        self
    }

    /// Adds steps whose effect no watch may report, and so reconciles again at once if there are any.
    pub(crate) fn acting(self, steps: impl IntoIterator<Item = S>) -> Self {
        let mut steps = steps.into_iter().peekable();
        let at_once = steps.peek().map(|_| Duration::ZERO);
        self.with_steps(steps).requeue_after(at_once)
    }

    /// Leaves the steps so far to a later reconcile, because others must run first.
    pub(crate) fn postponed(mut self) -> Self {
        self.steps.clear();
        self
    }

    pub(crate) fn with_background(mut self, steps: Vec<S>) -> Self {
        self.background.extend(steps);
        self
    }

    pub(crate) fn with_findings(mut self, findings: impl IntoIterator<Item = Finding>) -> Self {
        self.findings.extend(findings);
        self
    }

    pub(crate) fn blocked_by(
        mut self,
        causes: impl IntoIterator<Item = impl Into<Finding>>,
    ) -> Self {
        self.blocked_by.extend(causes.into_iter().map(Into::into));
        self
    }

    /// Reconciles again after this time at the latest.
    pub(crate) fn requeue_after(mut self, after: impl Into<Option<Duration>>) -> Self {
        self.requeue = self.requeue.into_iter().chain(after.into()).min();
        self
    }

    /// Runs none of the steps so far while there is an `obstacle`, and then looks again after `poll`.
    pub(crate) fn unless(self, obstacle: Option<Finding>, poll: Duration) -> Self {
        let Some(obstacle) = obstacle.filter(|_| !self.steps.is_empty()) else {
            return self;
        };
        // During a change the cause describes the steps, which do not run.
        let describes_steps = self.phase.is_change() && !self.reason().needs_user_action();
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
