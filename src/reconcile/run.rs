//! The state of one reconcile of one object.

use rivven_fsm::status::Status;

use super::context::Context;
use super::reconciler::{Pass, Reconciler};
use super::report;
use crate::k8s::write::error::StepError;

pub(super) struct Run<'a, K> {
    pub ctx: &'a Context,
    /// The object as it was read, or as this reconcile has written it since.
    pub object: K,
    /// The object stands in for a malformed one that is being deleted.
    pub is_malformed: bool,
    pub pass: Pass,
    /// Only one transient phase is not written, so that an object that never settles shows it.
    pub skipped_phase: bool,
}

impl<'a, K: Reconciler> Run<'a, K> {
    pub(super) fn new(ctx: &'a Context, object: K, is_malformed: bool) -> Self {
        let phase = object.phase();
        Self {
            ctx,
            object,
            is_malformed,
            pass: Pass { phase },
            skipped_phase: false,
        }
    }

    pub(super) async fn record(
        &mut self,
        observed: &K::Observed,
        status: &Status,
    ) -> Result<(), StepError> {
        let from = self.pass.phase.replace(status.phase());
        report::write(self.ctx, &mut self.object, observed, from, status).await
    }

    /// Counts a transition without writing the status.
    pub(super) fn enter_phase(&mut self, status: &Status) {
        let from = self.pass.phase.replace(status.phase());
        if from != Some(status.phase()) {
            report::count_transition(&self.ctx.metrics, K::KIND, from, status);
        }
    }
}
