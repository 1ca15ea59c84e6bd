//! Reconciles a `RivvenConnect`.

pub(crate) mod execute;
pub(crate) mod observe;
pub mod render;
mod resolve;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::connect::{Input, LastError, Step};
use rivven_fsm::reconcile::{CommonStep, Decision};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Subject};

use self::execute::connect_step;
use self::observe::{ConnectView, observe_connect, tables};
use self::render::risks;
use crate::api::RivvenConnect;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::{jobs_of, observe_jobs};
use crate::k8s::key::identity;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::access::logins;
use crate::shared::brokers::newest_broker;
use crate::shared::{packs, sinks};

impl Reconciler for RivvenConnect {
    const KIND: Kind = Kind::Connect;
    const OWNER_LABEL: Option<&str> = Some(names::CONNECT);
    type Observed = ConnectView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some(self.spec.cluster_ref.target(namespace))
    }

    fn config_map(name: &str) -> Option<String> {
        Some(names::connect_config(name))
    }

    async fn observe(&self, ctx: &Context, _: Pass) -> Result<ConnectView, ObserveError> {
        let mut view = observe_connect(&ctx.observer, self, ctx.now()).await;
        view.findings.login = logins::confirmation_on(ctx, self, view.in_force.cluster()).await;
        view.findings.undelivered = sinks::losses(self);
        view.findings.stale_tables = tables::with_commands(self, &view);
        let reported = tables::warnings(&view);
        view.findings.connector_warnings.splice(0..0, reported);
        let delayed = observe::quota::warnings(&ctx.observer, self, &view);
        view.findings
            .connector_warnings
            .extend(delayed.into_iter().flatten());
        view.findings.credentials_in_spec = risks::credentials(&self.spec);
        let caches = &ctx.observer.caches;
        let [namespace, _, uid] = identity(&self.metadata);
        let mut jobs = jobs_of(caches, namespace, uid);
        jobs.retain(|it| it.labels().contains_key(names::WORKER));
        // Without its Job, a source that has completed would run again.
        view.findings.jobs = observe_jobs(caches, &jobs, |_| true);
        view.findings.newest_broker =
            newest_broker(caches, view.in_force.spec.cluster_ref.target(namespace));
        for (id, stats) in &view.stats {
            let error = LastError {
                at: stats.last_error_at.map(|at| ctx.now() - at.elapsed()),
                has_other_cause: stats.changes_missing,
            };
            view.findings.last_errors.insert(id.clone(), error);
        }
        view.findings.has_unrecorded_packs =
            packs::missing_record(caches, &view.in_force).is_some();
        Ok(view)
    }

    fn is_urgent(view: &ConnectView) -> bool {
        view.findings.edit.is_urgent
    }

    fn decide(subject: &Subject<'_>, view: &ConnectView) -> Decision<Step> {
        Input::new(subject, &view.observation, &view.findings).decision()
    }

    fn new_status(&self, view: &ConnectView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        let mut status = status::build(self, &view.observation, decided, now);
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

    async fn execute_common(
        &mut self,
        ctx: &Context,
        view: &ConnectView,
        step: &CommonStep,
    ) -> StepResult {
        let [namespace, name, _] = identity(&self.metadata);
        match step {
            CommonStep::RecordPacks => {
                packs::record(&ctx.executor, &ctx.observer.caches, &view.in_force).await
            }
            CommonStep::ValidateConnectors => {
                ctx.executor.ensure_leader()?;
                ctx.executor
                    .write(view.validation_job.as_ref(), None, None)
                    .await
            }
            CommonStep::DeleteJob { job, .. } if *job == names::connect_validation(name) => {
                ctx.executor.end_job(namespace, step).await?;
                Ok(format!("Job {job} deleted"))
            }
            _ => ctx.executor.end_job(namespace, step).await,
        }
    }

    fn forget(observer: &Observer, meta: &ObjectMeta) {
        let [namespace, name, _] = identity(meta);
        let is_worker = |worker: &str| names::is_worker(name, worker);
        observer.brokers.forget_workers(namespace, is_worker);
    }
}
