//! Reconciles a `RivvenRestore`, which writes a backup into a running cluster.

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod render;
mod sinks;
pub(crate) mod status;

use chrono::{DateTime, Utc};
use rivven_fsm::backup::Missed;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::restore::{Findings, Input, Step};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Subject};

use self::execute::{record_outcome, restore_step};
use self::observe::{RestoreView, observe_restore};
use crate::api::RivvenRestore;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::{jobs_of, observe_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::access::logins;
use crate::shared::archive::{find_risks, missing_pod};
use crate::shared::brokers::newest_broker;

pub(crate) struct Observed {
    view: RestoreView,
    missed: Option<Missed>,
    findings: Findings,
}

impl Reconciler for RivvenRestore {
    const KIND: Kind = Kind::Restore;
    const OWNER_LABEL: Option<&str> = Some(names::RESTORE);
    type Observed = Observed;
    type Step = Step;

    fn cluster(&self) -> Option<(&str, &str)> {
        let namespace = self.metadata.namespace.as_deref()?;
        Some((namespace, &self.spec.cluster_ref.name))
    }

    async fn observe(&self, ctx: &Context, _: Pass) -> Result<Observed, ObserveError> {
        let (observer, spec) = (&ctx.observer, &self.spec);
        let (view, missed) = observe_restore(observer, self, ctx.now()).await?;
        let mut findings = Findings {
            job: find_risks(
                &observer.caches,
                &observer.settings,
                self,
                &spec.inherited_metadata,
                &spec.source,
            ),
            ..Findings::default()
        };
        let key = ObjectKey::of(self);
        let jobs = jobs_of(&observer.caches, key.namespace, key.uid);
        findings.job.missing_pod = missing_pod(observer, self, names::RESTORE, &jobs).await;
        findings.job.jobs = observe_jobs(&observer.caches, &jobs, |_| false);
        findings.job.newest_broker =
            newest_broker(&observer.caches, (key.namespace, &spec.cluster_ref.name));
        findings.job.login = logins::confirmation(ctx, self).await;
        let lacks = |missed: &Missed| format!("the backup lacks {}", missed.describe());
        findings.incomplete = missed.as_ref().map(lacks);
        if view.desired.is_some() {
            sinks::observe(&observer.caches, self, &mut findings);
        }
        Ok(Observed {
            view,
            missed,
            findings,
        })
    }

    fn decide(subject: &Subject<'_>, observed: &Observed) -> Decision<Step> {
        Input::new(subject, &observed.view.observation, &observed.findings).decision()
    }

    fn new_status(
        &self,
        observed: &Observed,
        decided: &Status,
        now: DateTime<Utc>,
    ) -> Self::Status {
        let view = &observed.view;
        status::build(self, &view.observation, view.progress, decided, now)
    }

    async fn execute(&mut self, ctx: &Context, observed: &Observed, step: &Step) -> StepResult {
        match step {
            Step::Note(outcome) => {
                record_outcome(&ctx.executor, self, outcome, observed.missed.clone()).await
            }
            _ => restore_step(&ctx.executor, self, &observed.view, step).await,
        }
    }
}
