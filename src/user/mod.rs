//! Reconciles a `RivvenUser`. It writes the user's Secret; `crate::access` sends the login to the proxy.

mod execute;
mod in_force;
mod observe;
mod restrictions;
pub(crate) mod secret;
mod status;

use chrono::{DateTime, Utc};
use rivven_fsm::Kind;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::Status;
use rivven_fsm::user::{Rotation, Step, decide};

use self::observe::UserView;
use crate::api::RivvenUser;
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepResult;
use crate::reconcile::{Context, Reconciler};

impl Reconciler for RivvenUser {
    const KIND: Kind = Kind::User;
    const OWNER_LABEL: Option<&str> = None;
    type View = UserView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some(self.spec.cluster_ref.target(namespace))
    }

    async fn observe(&self, ctx: &Context, meta: Meta) -> Result<UserView, ObserveError> {
        observe::observe(ctx, self, meta).await
    }

    fn is_urgent(view: &UserView) -> bool {
        view.observation.password.rotation == Rotation::Revocation
    }

    fn decide(view: &UserView) -> Decision<Step> {
        decide(&view.observation)
    }

    fn new_status(&self, view: &UserView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        status::build(self, view, decided, now)
    }

    async fn execute(&mut self, ctx: &Context, view: &UserView, step: &Step) -> StepResult {
        execute::step(ctx, self, view, *step).await
    }
}
