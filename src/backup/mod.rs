//! Reconciles a `RivvenBackup`.

mod archive;
mod desired;
mod execute;
mod follower;
mod observe;
pub mod render;
mod schedule;
mod status;
mod voucher;

use chrono::{DateTime, Utc};
use rivven_fsm::Kind;
use rivven_fsm::backup::{Step, decide};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::Status;

use self::observe::BackupView;
use crate::api::RivvenBackup;
use crate::k8s::error::ObserveError;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::reconcile::{Context, Reconciler};

impl Reconciler for RivvenBackup {
    const KIND: Kind = Kind::Backup;
    const OWNER_LABEL: Option<&str> = Some(names::BACKUP);
    type View = BackupView;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some((namespace, &self.spec.cluster_ref.name))
    }

    async fn observe(&self, ctx: &Context, meta: Meta) -> Result<BackupView, ObserveError> {
        observe::observe(ctx, self, meta).await
    }

    fn is_urgent(view: &BackupView) -> bool {
        view.observation.schedule.awaits_suspension
    }

    fn decide(view: &BackupView) -> Decision<Step> {
        decide(&view.observation)
    }

    fn new_status(&self, view: &BackupView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        status::build(self, view, decided, now)
    }

    fn export_metrics(&self, ctx: &Context, view: &BackupView) {
        let Meta {
            namespace, name, ..
        } = &view.observation.meta;
        let follower = view.observation.follower.as_ref();
        ctx.metrics
            .backup_behind(namespace, name, follower.map(|it| it.behind));
        if let Some(mut last) = view.observation.runs.last() {
            let continuous = follower.and_then(|it| it.report.recoverable_until);
            last.until = continuous.map_or(last.until, |it| it.max(last.until));
            last.gaps = view.gaps(last.gaps);
            ctx.metrics.backup(namespace, name, &last);
        }
    }

    async fn execute(&mut self, ctx: &Context, view: &BackupView, step: &Step) -> StepResult {
        execute::step(&ctx.executor, self, view, step).await
    }
}
