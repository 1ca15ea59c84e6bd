//! One reconcile of an object whose work Jobs do, a backup or a restore: observe, decide, execute.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use kube::core::{DeserializeGuard, NamespaceResourceScope};
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use rivven_fsm::warning::Warning;
use rivven_fsm::{Decision, Kind, backup, restore};
use serde::de::DeserializeOwned;

use super::context::{Context, ReconcileError};
use crate::api::backup::Destination;
use crate::api::{InheritedMetadata, RivvenBackup, RivvenRestore};
use crate::backup::execute::{backup_step, record_success};
use crate::backup::observe::{BackupView, observe_backup};
use crate::backup::status;
use crate::k8s::error::ObserveError;
use crate::k8s::read::read_latest;
use crate::k8s::write::error::StepError;
use crate::restore::execute::restore_step;
use crate::restore::observe::{RestoreView, observe_restore};
use crate::shared::archive::archive_on_broker_volume;
use crate::shared::last_backup::confirmed_losses;

/// How often to look how far the work is.
const PROGRESS: Duration = Duration::from_secs(10);

/// A kind whose work Jobs do.
pub(crate) trait ByJobs:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    const KIND: Kind;
    type View: Send + Sync;
    type Step: Debug + PartialEq + Send + Sync;

    fn look(&self, ctx: &Context) -> impl Future<Output = Result<Self::View, ObserveError>> + Send;
    fn decide(&self, view: &Self::View, now: DateTime<Utc>) -> Decision<Self::Step>;
    /// Whether a pod is at work.
    fn is_under_way(view: &Self::View) -> bool;
    /// Whether the step begins what must not be done twice.
    fn begins(step: &Self::Step) -> bool;
    fn name(step: &Self::Step) -> &'static str;
    fn failed(
        decision: &Decision<Self::Step>,
        step: &Self::Step,
        error: &str,
    ) -> Decision<Self::Step>;
    fn run(
        &mut self,
        ctx: &Context,
        view: &Self::View,
        step: &Self::Step,
    ) -> impl Future<Output = Result<String, StepError>> + Send;
    fn record(
        &mut self,
        ctx: &Context,
        view: &Self::View,
        decision: &Decision<Self::Step>,
    ) -> impl Future<Output = Result<(), StepError>> + Send;
}

pub(crate) async fn reconcile<K: ByJobs>(
    object: Arc<DeserializeGuard<K>>,
    ctx: Arc<Context>,
) -> Result<Action, ReconcileError> {
    let began = Instant::now();
    let read = object.0.clone().map_err(|invalid| invalid.error);
    let (mut object, _turn) = match ctx.ready(K::KIND, object.meta(), read, began).await? {
        Ok(ready) => ready,
        Err(next) => return Ok(next),
    };
    let uid = object.uid().unwrap_or_default();
    let mut view = object.look(&ctx).await?;
    let mut decision = object.decide(&view, ctx.now());
    if decision.steps.iter().any(K::begins) {
        // A new process may be shown a past in which it had not been done, and would do it twice.
        let newest = read_latest(&ctx.observer, &object).await?;
        let Some(newest) = newest.filter(|newest| newest.uid().as_ref() == Some(&uid)) else {
            return Ok(Action::await_change());
        };
        object = newest;
        view = object.look(&ctx).await?;
        decision = object.decide(&view, ctx.now());
    }

    // What failed is told until it succeeds.
    let fault = crate::reconcile::retry::pending(&ctx.observer.memory, &uid, &decision);
    match &fault {
        Some(fault) if !fault.wait.is_zero() => return Ok(Action::requeue(fault.wait)),
        Some(_) => {}
        None => object.record(&ctx, &view, &decision).await?,
    }
    for (index, step) in decision.steps.iter().enumerate() {
        let outcome = object.run(&ctx, &view, step).await;
        ctx.wrote(object.meta());
        ctx.tell_step(K::KIND, &object, None, K::name(step), &outcome)
            .await;
        if let Err(error) = outcome {
            if error.is_fault() {
                let words = error.to_string();
                let failed = K::failed(&decision, step, &words);
                crate::reconcile::retry::record_failure(
                    &ctx.observer.memory,
                    &uid,
                    &decision,
                    index,
                    words,
                );
                object.record(&ctx, &view, &failed).await?;
            }
            return Err(error.into());
        }
    }
    if fault.is_some() {
        object.record(&ctx, &view, &decision).await?;
    }
    if K::is_under_way(&view) {
        decision = decision.look_again_in(PROGRESS);
    }
    Ok(ctx.next(K::KIND, object.meta(), &decision, began))
}

fn with_warnings<S: Clone>(
    ctx: &Context,
    object: &impl ByJobs,
    inherited: &InheritedMetadata,
    archive: &Destination,
    decision: &Decision<S>,
) -> Decision<S> {
    let not_allowed = ctx.observer.allowed().refused_of_jobs(inherited);
    let shared = archive_on_broker_volume(
        &ctx.observer,
        &object.namespace().unwrap_or_default(),
        archive,
    );
    let decision = Warning::NOT_ALLOWED.report(decision.clone(), &not_allowed);
    Warning::ARCHIVE_ON_BROKER_VOLUME.report(decision, shared.as_slice())
}

impl ByJobs for RivvenBackup {
    const KIND: Kind = Kind::Backup;
    /// With the protected restore points.
    type View = (BackupView, Vec<String>);
    type Step = backup::Step;

    async fn look(&self, ctx: &Context) -> Result<Self::View, ObserveError> {
        observe_backup(&ctx.observer, self, ctx.now()).await
    }

    fn decide(&self, (view, protected): &Self::View, now: DateTime<Utc>) -> Decision<backup::Step> {
        let (mut protected, confirmed) = (protected.clone(), confirmed_losses(self));
        protected.retain(|point| !confirmed.contains(&point.as_str()));
        let (namespace, name) = (self.namespace().unwrap_or_default(), self.name_any());
        let decision = backup::decide(&view.observation, now);
        backup::report_losses(decision, &view.observation, (&namespace, &name), &protected)
    }

    fn is_under_way((view, _): &Self::View) -> bool {
        view.observation.running.is_some()
    }

    fn begins(step: &backup::Step) -> bool {
        *step == backup::Step::Apply(backup::Object::Job)
    }

    fn name(step: &backup::Step) -> &'static str {
        step.name()
    }

    fn failed(
        decision: &Decision<backup::Step>,
        step: &backup::Step,
        error: &str,
    ) -> Decision<backup::Step> {
        backup::step_failed(decision, step, error)
    }

    async fn run(
        &mut self,
        ctx: &Context,
        (view, protected): &Self::View,
        step: &backup::Step,
    ) -> Result<String, StepError> {
        match step {
            backup::Step::Note(success) => {
                record_success(&ctx.executor, self, success, protected).await
            }
            _ => backup_step(&ctx.executor, self, view, step).await,
        }
    }

    async fn record(
        &mut self,
        ctx: &Context,
        (view, _): &Self::View,
        decision: &Decision<backup::Step>,
    ) -> Result<(), StepError> {
        let seen = &view.observation;
        if let Some(last) = seen.last() {
            let [namespace, name] = [self.namespace().unwrap_or_default(), self.name_any()];
            ctx.metrics.backup(&namespace, &name, &last);
        }
        let decision = &with_warnings(
            ctx,
            self,
            &self.spec.inherited_metadata,
            &self.spec.destination,
            decision,
        );
        let status = status::backup(self, seen, (view.next, view.progress), decision, ctx.now());
        ctx.record(Self::KIND, self, status, decision, (seen.recorded, None))
            .await
    }
}

impl ByJobs for RivvenRestore {
    const KIND: Kind = Kind::Restore;
    type View = RestoreView;
    type Step = restore::Step;

    async fn look(&self, ctx: &Context) -> Result<RestoreView, ObserveError> {
        observe_restore(&ctx.observer, self, ctx.now()).await
    }

    fn decide(&self, view: &RestoreView, now: DateTime<Utc>) -> Decision<restore::Step> {
        restore::decide(&view.observation, now)
    }

    fn is_under_way(view: &Self::View) -> bool {
        view.observation.running.is_some()
    }

    fn begins(step: &restore::Step) -> bool {
        *step == restore::Step::Apply
    }

    fn name(step: &restore::Step) -> &'static str {
        step.name()
    }

    fn failed(
        decision: &Decision<restore::Step>,
        step: &restore::Step,
        error: &str,
    ) -> Decision<restore::Step> {
        restore::step_failed(decision, step, error)
    }

    async fn run(
        &mut self,
        ctx: &Context,
        view: &RestoreView,
        step: &restore::Step,
    ) -> Result<String, StepError> {
        restore_step(&ctx.executor, self, view, step).await
    }

    async fn record(
        &mut self,
        ctx: &Context,
        view: &RestoreView,
        decision: &Decision<restore::Step>,
    ) -> Result<(), StepError> {
        let seen = &view.observation;
        let decision = &with_warnings(
            ctx,
            self,
            &self.spec.inherited_metadata,
            &self.spec.source,
            decision,
        );
        let status =
            crate::restore::status::restore(self, seen, view.progress, decision, ctx.now());
        ctx.record(Self::KIND, self, status, decision, (seen.recorded, None))
            .await
    }
}
