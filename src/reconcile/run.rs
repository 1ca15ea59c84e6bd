//! The state of one reconcile of one object.

use rivven_fsm::reconcile::{Decision, HasRules};
use rivven_fsm::status::Status;

use super::context::Context;
use super::reconciler::{Pass, Reconciler};
use super::report;
use crate::k8s::read::Reading;
use crate::k8s::write::error::StepError;

pub(super) struct Run<'a, K> {
    pub ctx: &'a Context,
    /// The object as it was read, or as this reconcile has written it since.
    pub object: K,
    pub pass: Pass,
    /// Only one transient phase is not written, so that an object that never settles shows it.
    pub skipped_phase: bool,
}

impl<'a, K: Reconciler> Run<'a, K> {
    pub(super) fn new(ctx: &'a Context, object: K, reading: Reading) -> Self {
        let phase = object.phase();
        Self {
            ctx,
            object,
            pass: Pass { reading, phase },
            skipped_phase: false,
        }
    }

    /// A deletion needs none, because it deletes each owned object by its uid.
    pub(super) fn needs_live_read(&self, decision: &Decision<K::Step>) -> bool {
        self.pass.reading == Reading::Cached
            && self.object.meta().deletion_timestamp.is_none()
            && decision.steps().iter().any(|it| it.rules().needs_live_read)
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
