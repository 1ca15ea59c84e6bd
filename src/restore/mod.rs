//! Reconciles a `RivvenRestore`, which writes a backup into a running cluster.

mod execute;
pub(crate) mod observe;
mod render;
pub(crate) mod sinks;
mod status;

use chrono::{DateTime, Utc};
use rivven_fsm::Kind;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::restore::{Step, decide};
use rivven_fsm::status::Status;

use self::observe::RestoreView;
use crate::api::RivvenRestore;
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::reconcile::{Context, Reconciler};

impl Reconciler for RivvenRestore {
    const KIND: Kind = Kind::Restore;
    const OWNER_LABEL: Option<&str> = Some(names::RESTORE);
    type View = RestoreView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some((namespace, &self.spec.cluster_ref.name))
    }

    async fn observe(&self, ctx: &Context, meta: Meta) -> Result<RestoreView, ObserveError> {
        observe::observe(ctx, self, meta).await
    }

    fn decide(view: &RestoreView) -> Decision<Step> {
        decide(&view.observation)
    }

    fn new_status(&self, view: &RestoreView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        status::build(self, view, decided, now)
    }

    async fn execute(&mut self, ctx: &Context, view: &RestoreView, step: &Step) -> StepResult {
        execute::step(&ctx.executor, self, view, step).await
    }
}
