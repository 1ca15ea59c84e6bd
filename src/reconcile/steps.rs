//! Reports the outcome of steps in Events, in metrics and in the log.

use rivven_fsm::reconcile::StepPolicy;
use tracing::{info, warn};

use super::context::Context;
use super::reconciler::Reconciler;
use super::report::log_name;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::events::NOTE_LIMIT;
use crate::process::metrics::StepOutcome;

/// The label of the steps that write an owned object.
const APPLY: &str = "Apply";
const SEPARATOR: &str = ", ";

/// Reports the steps of one decision. Objects that are written in a row share an Event.
pub(super) struct StepReporter<'a, K: Reconciler> {
    ctx: &'a Context,
    view: &'a K::View,
    /// The writes that have no Event yet.
    applied: String,
}

impl<'a, K: Reconciler> StepReporter<'a, K> {
    pub(super) const fn new(ctx: &'a Context, view: &'a K::View) -> Self {
        Self {
            ctx,
            view,
            applied: String::new(),
        }
    }

    pub(super) async fn step(&mut self, object: &K, policy: StepPolicy, result: &StepResult) {
        let label = policy.name;
        if result.is_ok() && !policy.reports_success {
            return self.ctx.metrics.step(K::KIND, label, StepOutcome::Done);
        }
        let name = log_name(K::KIND, object.meta());
        let (outcome, event) = match result {
            Ok(note) => {
                info!(object = %name, step = %label, outcome = %note);
                (
                    StepOutcome::Done,
                    policy.has_event.then(|| Ok(note.clone())),
                )
            }
            // The next status reports it.
            Err(error) if error.is_remembered_rejection() => (StepOutcome::Failed, None),
            Err(error) if error.is_fault() => {
                warn!(object = %name, step = %label, outcome = %format_args!("failed: {error}"));
                (StepOutcome::Failed, Some(Err(error.to_string())))
            }
            Err(error) => {
                info!(object = %name, step = %label, outcome = %format_args!("reconciling again: {error}"));
                (StepOutcome::Moved, None)
            }
        };
        self.ctx.metrics.step(K::KIND, label, outcome);
        match event {
            Some(Ok(note)) if label == APPLY => {
                if self.applied.len() + SEPARATOR.len() + note.len() > NOTE_LIMIT {
                    self.flush(object).await;
                }
                if !self.applied.is_empty() {
                    self.applied.push_str(SEPARATOR);
                }
                self.applied.push_str(&note);
            }
            Some(event) => {
                self.flush(object).await;
                self.record(object, label, event).await;
            }
            None => {}
        }
    }

    /// Records the Event for the writes so far.
    pub(super) async fn flush(&mut self, object: &K) {
        if !self.applied.is_empty() {
            let note = std::mem::take(&mut self.applied);
            self.record(object, APPLY, Ok(note)).await;
        }
    }

    async fn record(&self, object: &K, label: &'static str, event: Result<String, String>) {
        let (executor, group) = (&self.ctx.executor, K::event_group(self.view));
        // Boxed, because the future is large and is awaited in several places.
        Box::pin(executor.step_event(object, group, label, event)).await;
    }
}
