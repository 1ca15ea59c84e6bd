//! Reconciles a `RivvenUser`. It writes the user's Secret; `crate::access` sends the login to the proxy.

mod execute;
mod in_force;
mod observe;
mod secret;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Status;
use rivven_fsm::user::{Input, Rotation, Step};
use rivven_fsm::{Kind, Subject};

use self::observe::UserView;
use crate::api::{BlockedBy, RivvenUser, RivvenUserStatus};
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::status::new_conditions;
use crate::names;
use crate::reconcile::{Context, Pass, Reconciler};

impl Reconciler for RivvenUser {
    const KIND: Kind = Kind::User;
    const OWNER_LABEL: Option<&str> = None;
    type Observed = UserView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some(self.spec.cluster_ref.target(namespace))
    }

    async fn observe(&self, ctx: &Context, _: Pass) -> Result<UserView, ObserveError> {
        observe::observe(ctx, self).await
    }

    fn is_urgent(view: &UserView) -> bool {
        view.observation.rotation == Rotation::Revocation
    }

    fn decide(subject: &Subject<'_>, view: &UserView) -> Decision<Step> {
        Input::new(subject, &view.observation, &()).decision()
    }

    fn new_status(&self, view: &UserView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        RivvenUserStatus {
            phase: Some(decided.phase().into()),
            reason: Some(decided.reason().as_str().to_owned()),
            message: Some(decided.message().to_owned()),
            observed_generation: self.metadata.generation,
            username: Some(view.observation.login.clone()),
            secret_name: (view.passwords.as_ref()).map(|_| names::user_secret(&self.name_any())),
            rights: view.in_force.rights.clone(),
            quota: view.in_force.quota,
            namespace_quota: view.in_force.namespace_quota,
            forwarder_image: view.in_force.forwarder_image.clone(),
            needs_client_certificate: view.in_force.needs_client_certificate,
            conditions: new_conditions(self, decided, now),
            blocked_by: BlockedBy::list(decided.blocked_by()),
        }
    }

    async fn execute(&mut self, ctx: &Context, view: &UserView, step: &Step) -> StepResult {
        execute::step(ctx, self, view, *step).await
    }
}
