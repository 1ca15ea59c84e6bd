//! Reconciles a `RivvenBackup`.

mod archive;
pub(crate) mod desired;
pub(crate) mod execute;
mod follower;
pub(crate) mod observe;
pub mod render;
mod schedule;
pub(crate) mod status;
mod voucher;

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::Deployment;
use rivven_fsm::backup::{Findings, Follower, Input, Missed, Object, Step};
use rivven_fsm::reconcile::{CommonStep, Decision};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Subject};
use serde_json::Value;

use self::execute::{backup_step, record_success};
use self::observe::{BackupView, observe_backup};
use self::schedule::Schedule;
use crate::api::RivvenBackup;
use crate::api::backup::{ArchiveOwner, Loss};
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::observe_jobs;
use crate::k8s::key::{ObjectKey, identity};
use crate::k8s::ownership::is_controlled;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::status::kubernetes_time;
use crate::k8s::{object, pod};
use crate::names;
use crate::reconcile::{Context, Pass, Reconciler};
use crate::shared::access::logins;
use crate::shared::archive::{find_risks, missing_pod};
use crate::shared::brokers::newest_broker;
use crate::shared::last_backup::{LastBackup, confirmed_gap};

pub(crate) struct Observed {
    view: BackupView,
    last: Option<LastBackup>,
    findings: Findings,
    owner: Option<ArchiveOwner>,
    losses: Vec<Loss>,
    /// What `SuspendBackup` writes.
    suspension: Vec<Value>,
}

impl Observed {
    /// Adds the missed records to those that the broker has lost.
    fn gaps(&self, lost: u64) -> u64 {
        let missed = self.findings.missed.as_ref().map_or(0, |it| it.records);
        lost.saturating_add(missed).min(i64::MAX.unsigned_abs())
    }
}

/// Adds what the follower reports to what the last run did, and returns true if that is news.
fn update(last: &mut LastBackup, follower: &Follower) -> bool {
    let known = &mut last.shortfalls;
    let mut loss_times = known.loss_times.clone();
    if let Some(reported) = &follower.loss_times {
        // The follower may not have read yet what the last run has found.
        loss_times.retain(|point, _| last.protected.contains(point));
        loss_times.extend(reported.clone());
    }
    // The time of a loss never changes, so it is news only together with the loss.
    known.noticed_times.extend(follower.noticed_times.clone());
    known
        .noticed_times
        .retain(|point, _| loss_times.contains_key(point));
    let missed = Missed::latest(known.missed.clone(), follower.missed.clone());
    let left_out = follower.left_out.clone().or(known.left_out.clone());
    let left_out = left_out.filter(|names| !names.is_empty());
    let is_news =
        (&missed, &left_out, &loss_times) != (&known.missed, &known.left_out, &known.loss_times);
    (known.missed, known.left_out, known.loss_times) = (missed, left_out, loss_times);
    is_news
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
        let mut findings = Findings::default();
        // A failed read must not keep the operator from suspending the backup, or from vouching for its pods.
        let store = desired::Store::read(observer, self).await;
        findings.unreadable_store = store.as_ref().err().map(ToString::to_string);
        let store = store.unwrap_or_default();
        let (view, mut last, refusal) = observe_backup(observer, self, &store, ctx.now()).await?;
        findings.job = find_risks(
            &observer.caches,
            &observer.settings,
            self,
            &spec.inherited_metadata,
            &spec.destination,
        );
        if let Some(last) = &last {
            let shortfalls = last.shortfalls.clone();
            (findings.incomplete, findings.not_pruned) =
                (shortfalls.incomplete, shortfalls.not_pruned);
            findings.superseded = shortfalls.superseded;
            findings.read_back = shortfalls.read_back.unwrap_or_default();
        }
        let follower = view.desired.get(&Object::Follower);
        if follower.and_then(|it| object::typed::<Deployment>(it).spec?.replicas) == Some(1) {
            findings.follower = Some(follower::observe(observer, self, ctx.now()).await);
        } else {
            let [.., uid] = identity(&self.metadata);
            observer.memory.get(uid, |state| state.follower.take());
        }
        if spec.continuous.is_some() && last.is_some() {
            // Saved records stay saved while the follower is silent or stopped.
            let before = self
                .status
                .as_ref()
                .and_then(|status| status.recoverable_until.as_ref());
            let reported = findings
                .follower
                .as_ref()
                .and_then(|follower| follower.recoverable_until);
            findings.recoverable_until = reported.or(before.map(pod::time));
        }
        if let Some((last, follower)) = last.as_mut().zip(findings.follower.as_ref()) {
            findings.is_unrecorded = update(last, follower);
            findings.superseded = follower.superseded.clone().or(findings.superseded);
        }
        let losses = archive::losses(self, last.as_ref(), refusal.as_ref());
        let owner = archive::owner(findings.follower.as_ref(), refusal.as_ref());
        findings.taken_by =
            archive::taken_by(&observer.caches, self, owner.as_ref(), last.as_ref());
        if let Some(last) = &last {
            findings.protected = losses.iter().map(|it| it.point.clone()).collect();
            if findings.taken_by.is_some() {
                // The others are losses of the new owner's broker.
                findings.protected.retain(|it| last.protected.contains(it));
            }
            if spec.continuous.is_some() {
                findings.loss_times.clone_from(&last.shortfalls.loss_times);
            }
        }
        let missed = last.as_ref().and_then(|it| it.shortfalls.missed.clone());
        findings.missed = missed.filter(|missed| missed.is_open(confirmed_gap(self)));
        let key = ObjectKey::of(self);
        let schedule = Schedule::of(&observer.caches, key);
        findings.deadline = schedule.deadline(observer, self, &view.observation, view.progress);
        findings.job.missing_pod = missing_pod(observer, self, names::BACKUP, &schedule.jobs).await;
        if findings.job.missing_pod.is_none() {
            findings.job.missing_pod = schedule
                .missing_job(observer, view.observation.due, ctx.now())
                .await;
        }
        // The plugin verifies a backup without a schedule with the pod of its first Job.
        findings.job.jobs = observe_jobs(&observer.caches, &schedule.jobs, |it| {
            is_controlled(&it.metadata, key.uid)
        });
        findings.job.newest_broker =
            newest_broker(&observer.caches, (key.namespace, &spec.cluster_ref.name));
        findings.job.login = logins::confirmation(ctx, self).await;
        findings.unvouched = voucher::unvouched(&observer.caches, key);
        if let Some(desired) = view.desired.get(&Object::CronJob) {
            findings.outdated = schedule.outdated(&observer.caches, desired);
        }
        let suspension = if desired::must_stop(&observer.caches, self) {
            schedule.suspension(&observer.caches, key)
        } else {
            Vec::new()
        };
        findings.awaits_suspension = !suspension.is_empty();
        Ok(Observed {
            view,
            last,
            findings,
            owner,
            losses,
            suspension,
        })
    }

    fn is_urgent(observed: &Observed) -> bool {
        observed.findings.awaits_suspension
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
        let run = (view.next, view.progress);
        let mut status = status::build(self, &view.observation, run, decided, now);
        let continuous = observed.findings.recoverable_until.map(kubernetes_time);
        status.recoverable_until = status.recoverable_until.max(continuous);
        status.gaps = status.gaps.map(|lost| observed.gaps(lost));
        let follower = observed.findings.follower.as_ref();
        status.saving_since = follower.and_then(|it| it.saving_since).map(kubernetes_time);
        status.archive_owner.clone_from(&observed.owner);
        status.losses.clone_from(&observed.losses);
        status
    }

    fn export_metrics(&self, ctx: &Context, observed: &Observed) {
        let ([namespace, name, _], follower) = (
            identity(&self.metadata),
            observed.findings.follower.as_ref(),
        );
        ctx.metrics
            .backup_behind(namespace, name, follower.map(|follower| follower.behind));
        if let Some(mut last) = observed.view.observation.last() {
            last.until = follower
                .and_then(|follower| follower.recoverable_until)
                .map_or(last.until, |until| until.max(last.until));
            last.gaps = observed.gaps(last.gaps);
            ctx.metrics.backup(namespace, name, &last);
        }
    }

    async fn execute_common(
        &mut self,
        ctx: &Context,
        observed: &Observed,
        step: &CommonStep,
    ) -> StepResult {
        let (executor, [namespace, ..]) = (&ctx.executor, identity(&self.metadata));
        match step {
            CommonStep::VouchForPod { pod, uid } => {
                execute::vouch(executor, namespace, pod, uid).await
            }
            CommonStep::ReplaceJob { job, uid } => {
                execute::replace_job(executor, &observed.view, job, uid).await
            }
            CommonStep::SuspendBackup => execute::suspend(executor, &observed.suspension).await,
            _ => executor.end_job(namespace, step).await,
        }
    }

    async fn execute(&mut self, ctx: &Context, observed: &Observed, step: &Step) -> StepResult {
        match step {
            Step::Note(success) => {
                record_success(&ctx.executor, self, success, observed.last.as_ref()).await
            }
            _ => backup_step(&ctx.executor, self, &observed.view, step).await,
        }
    }
}
