//! The state of one reconcile of one object.

use rivven_fsm::Phase;
use rivven_fsm::status::Status;

use super::context::Context;
use super::reconciler::Reconciler;
use super::report;
use crate::k8s::write::error::StepError;

pub(super) struct Run<'a, K> {
    pub ctx: &'a Context,
    /// The object as it was read, or as this reconcile has written it since.
    pub object: K,
    /// The object stands in for a malformed one that is being deleted.
    pub is_malformed: bool,
    /// The phase in the status, or a transient one that the object has entered since.
    pub phase: Option<Phase>,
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
            phase,
            skipped_phase: false,
        }
    }

    pub(super) async fn record(
        &mut self,
        view: &K::View,
        status: &Status,
    ) -> Result<(), StepError> {
        let from = self.phase.replace(status.phase());
        report::write(self.ctx, &mut self.object, view, from, status).await
    }

    /// Counts a transition without writing the status.
    pub(super) fn enter_phase(&mut self, status: &Status) {
        let from = self.phase.replace(status.phase());
        if from != Some(status.phase()) {
            report::count_transition(&self.ctx.metrics, K::KIND, from, status);
        }
    }
}
