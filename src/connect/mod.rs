//! Reconciles a `RivvenConnect`.

mod execute;
pub(crate) mod observe;
pub mod render;
mod resolve;
mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::Kind;
use rivven_fsm::connect::{Step, decide};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::Status;

use self::observe::ConnectView;
use crate::api::RivvenConnect;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::{Context, Reconciler};

impl Reconciler for RivvenConnect {
    const KIND: Kind = Kind::Connect;
    const OWNER_LABEL: Option<&str> = Some(names::CONNECT);
    type View = ConnectView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some(self.spec.cluster_ref.target(namespace))
    }

    fn config_map(name: &str) -> Option<String> {
        Some(names::connect_config(name))
    }

    async fn observe(&self, ctx: &Context, meta: Meta) -> Result<ConnectView, ObserveError> {
        Ok(observe::observe(ctx, self, meta).await)
    }

    fn is_urgent(view: &ConnectView) -> bool {
        view.observation.edit.is_urgent
    }

    fn decide(view: &ConnectView) -> Decision<Step> {
        decide(&view.observation)
    }

    fn new_status(&self, view: &ConnectView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        status::build(self, view, decided, now)
    }

    async fn execute(&mut self, ctx: &Context, view: &ConnectView, step: &Step) -> StepResult {
        execute::step(ctx, self, view, step).await
    }

    fn forget(observer: &Observer, meta: &ObjectMeta) {
        let key = ObjectKey::of_meta(meta);
        let is_worker = |worker: &str| names::is_worker(key.name, worker);
        observer.brokers.forget_workers(key.namespace, is_worker);
    }
}
