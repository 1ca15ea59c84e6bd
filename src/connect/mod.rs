//! Reconciles a `RivvenConnect`.

pub(crate) mod execute;
pub(crate) mod observe;
pub mod render;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::connect::{Step, rollout};
use rivven_fsm::retention::report_risks;
use rivven_fsm::warning::Warning;
use rivven_fsm::{Decision, Kind};

use self::execute::connect_step;
use self::observe::{ConnectView, observe_connect, slots, tables};
use self::render::risks;
use crate::api::RivvenConnect;
use crate::k8s::error::ObserveError;
use crate::k8s::key::identity;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::access::logins;
use crate::shared::sinks;

impl Reconciler for RivvenConnect {
    const KIND: Kind = Kind::Connect;
    const OWNER_LABEL: Option<&str> = Some(names::CONNECT);
    type Observed = ConnectView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some(self.spec.cluster_ref.target(namespace))
    }

    async fn observe(&self, ctx: &Context, pass: Pass) -> Result<ConnectView, ObserveError> {
        let mut view = observe_connect(&ctx.observer, self, pass.reading, ctx.now()).await?;
        view.login = logins::confirmation(ctx, self).await;
        Ok(view)
    }

    fn decide(&self, view: &ConnectView, now: DateTime<Utc>) -> Decision<Step> {
        let decision = rollout::decide(&view.observation, &view.rollout, now);
        let mut decision = view.login.hold(decision);
        if let Some(losses) = sinks::losses(self) {
            decision = losses.report(decision);
        }
        let decision = report_risks(decision, view.risks.as_ref());
        let decision = tables::with_commands(self, &view.stale_tables).report(decision);
        let decision = view.shared_groups.report(decision);
        let decision = Warning::SINK_LOSES_RECORDS.report(decision, &view.losses);
        let decision = Warning::SLOT_KEPT.report(decision, &slots::abandoned(self, &view.slots));
        Warning::CREDENTIALS_IN_SPEC.report(decision, &risks::credentials(&self.spec))
    }

    fn new_status(
        &self,
        view: &ConnectView,
        decision: &Decision<Step>,
        now: DateTime<Utc>,
    ) -> Self::Status {
        let mut status = status::build(self, &view.observation, decision, now);
        status::add_stats(
            &mut status,
            view,
            self.metadata.namespace.as_deref().unwrap_or_default(),
        );
        status
    }

    async fn execute(&mut self, ctx: &Context, view: &ConnectView, step: &Step) -> StepResult {
        connect_step(&ctx.executor, self, view, &ctx.observer.brokers, step).await
    }

    fn forget(observer: &Observer, meta: &ObjectMeta) {
        let [namespace, name, _] = identity(meta);
        let is_worker = |worker: &str| names::is_worker(name, worker);
        observer.brokers.forget_workers(namespace, is_worker);
    }
}
