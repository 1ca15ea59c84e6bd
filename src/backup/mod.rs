//! Reconciles a `RivvenBackup`.

pub(crate) mod execute;
pub(crate) mod observe;
pub mod render;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use rivven_fsm::backup::{Step, decide, report_losses};
use rivven_fsm::{Decision, Kind};

use self::execute::{backup_step, record_success};
use self::observe::{BackupView, observe_backup};
use crate::api::RivvenBackup;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::poll_progress;
use crate::k8s::key::identity;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::archive::{Risks, find_risks};
use crate::shared::last_backup::confirmed_losses;

pub(crate) struct Observed {
    view: BackupView,
    /// The restore points with records that the broker has lost.
    protected: Vec<String>,
    risks: Risks,
}

impl Reconciler for RivvenBackup {
    const KIND: Kind = Kind::Backup;
    const OWNER_LABEL: Option<&str> = Some(names::BACKUP);
    type Observed = Observed;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some((namespace, &self.spec.cluster_ref.name))
    }

    async fn observe(&self, ctx: &Context, _: Pass) -> Result<Observed, ObserveError> {
        let (observer, spec) = (&ctx.observer, &self.spec);
        let (view, protected) = observe_backup(observer, self, ctx.now()).await?;
        let risks = find_risks(
            &observer.caches,
            &observer.settings,
            self,
            &spec.inherited_metadata,
            &spec.destination,
        );
        Ok(Observed {
            view,
            protected,
            risks,
        })
    }

    fn decide(&self, observed: &Observed, now: DateTime<Utc>) -> Decision<Step> {
        let (seen, [namespace, name, _]) = (&observed.view.observation, identity(&self.metadata));
        let (mut protected, confirmed) = (observed.protected.clone(), confirmed_losses(self));
        protected.retain(|point| !confirmed.contains(&point.as_str()));
        let decision = report_losses(decide(seen, now), seen, (namespace, name), &protected);
        poll_progress(observed.risks.report(decision), seen.running.is_some())
    }

    fn new_status(
        &self,
        observed: &Observed,
        decision: &Decision<Step>,
        now: DateTime<Utc>,
    ) -> Self::Status {
        let view = &observed.view;
        let run = (view.next, view.progress);
        status::build(self, &view.observation, run, decision, now)
    }

    fn export_metrics(&self, ctx: &Context, observed: &Observed) {
        if let Some(last) = observed.view.observation.last() {
            let [namespace, name, _] = identity(&self.metadata);
            ctx.metrics.backup(namespace, name, &last);
        }
    }

    async fn execute(&mut self, ctx: &Context, observed: &Observed, step: &Step) -> StepResult {
        match step {
            Step::Note(success) => {
                record_success(&ctx.executor, self, success, &observed.protected).await
            }
            _ => backup_step(&ctx.executor, self, &observed.view, step).await,
        }
    }
}
