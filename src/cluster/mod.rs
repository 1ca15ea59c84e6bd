//! Reconciles a `RivvenCluster`.

mod ca;
pub(crate) mod canary;
mod checks;
mod claim_metadata;
mod defaults;
pub(crate) mod execute;
mod history;
mod ignored;
mod losses;
mod managed_topics;
pub(crate) mod moves;
pub(crate) mod observe;
mod optional;
pub(crate) mod rejections;
pub mod render;
pub(crate) mod resolve;
mod revision;
pub(crate) mod status;
pub mod view;

use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_broker_client::access::Mode;
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::{Broker, Findings, Input, Object, ProxyReport, Step};
use rivven_fsm::reconcile::{CommonStep, Decision};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Phase, Subject};

use self::execute::canary::record_canary;
use self::execute::{CommonInput, cluster_step};
use self::losses::Loss;
use self::observe::conditions::{self, not_allowed_in_force, retention_status};
use self::observe::volumes::poll_interval;
use self::view::{ClusterView, observe_with_ca};
use crate::api::RivvenCluster;
use crate::k8s::changes::name_of;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::{jobs_of, observe_jobs};
use crate::k8s::key::{ObjectKey, identity};
use crate::k8s::object;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::observer::Observer;
use crate::process::clusters::ClusterFacts;
use crate::reconcile::{Context, Pass, Reconciler, STATUS_INTERVAL};
use crate::shared::access::state;
use crate::shared::auth_secret::forget_secrets;
use crate::shared::retention::{circumstances, hold};
use crate::shared::summary::summary;

pub(crate) struct Observed {
    view: ClusterView,
    canary: Canary,
    findings: Findings,
    common: CommonInput,
}

impl Reconciler for RivvenCluster {
    const KIND: Kind = Kind::Cluster;
    const OWNER_LABEL: Option<&str> = Some(names::CLUSTER);
    type Observed = Observed;
    type Step = Step;

    fn config_map(name: &str) -> Option<String> {
        Some(names::config_map(name))
    }

    async fn observe(&self, ctx: &Context, _: Pass) -> Result<Observed, ObserveError> {
        let observer = &ctx.observer;
        let (view, own_ca) = observe_with_ca(observer, self, ctx.now()).await?;
        let seen = &view.observation;
        let (caches, memory) = (&observer.caches, &observer.memory);
        let canary = observe::canary::observe(observer, self, seen).await;
        let first = view.members.first().map(|(_, broker)| broker);
        let load = conditions::load(observer, self, seen, first.zip(view.token.as_ref())).await;

        let [.., uid] = identity(&self.metadata);
        let set = view.live.get(&Object::StatefulSet).map(object::metadata);
        let mut findings = observe::protection::observe(
            observer,
            self,
            seen,
            set.as_ref(),
            load.unwrap_or_default(),
        );
        let available = first.filter(|_| seen.broker(0).is_some_and(Broker::serves));
        let health = available.and_then(|it| observer.brokers.proxy_health(it));
        let limited = health.as_ref().and_then(|it| it.limited_address);
        findings.connection_limit = conditions::connection_limit(caches, self, load, limited);
        let disk = health.as_ref().and_then(|it| it.disk.as_ref());
        let memory_limit = disk.and_then(|it| it.compaction.as_ref()?.memory_limit_bytes);
        let is_measured = available.map(|_| memory_limit.is_some());
        let topics = observe::topics::unmeasured(caches, self, seen, is_measured);
        findings.unguarded_compactions = topics.compacted;
        findings.partitions = disk
            .and_then(|it| it.contents.as_ref())
            .map_or(topics.partitions, |it| it.partitions);
        let mut losses = Vec::new();
        if let Some(health) = health {
            losses = Loss::list(health.losses, health.loss_ids);
            let proxy = findings.proxy.insert(ProxyReport::default());
            proxy.has_transactions = health.transactions;
            proxy.disk.clone_from(&view.operations.disk);
            proxy.aborted = health.aborted_ranges;
            proxy.new_losses = losses::unseen(self, &losses);
            proxy.has_unrecorded_ids = losses.iter().any(|it| it.lacks_recorded_id(self));
            findings.has_transactions = health.transactions;
        }
        findings.retention = retention_status(caches, memory, self, seen);
        findings.retention_circumstances = findings
            .retention
            .as_ref()
            .map(|it| circumstances(caches, self, it.scope));
        findings.namespaces = observe::namespaces::observe(caches, self);
        findings.kept_records = conditions::kept_records(memory, self);
        findings.hold = hold(memory, self, (uid, None), ctx.now());
        findings.poll_interval = poll_interval(observer, seen, view.operations.disk.as_ref());
        findings.incomplete_restore = conditions::incomplete_restore(self);
        findings.empty_restore = conditions::empty_restore(self);
        findings.lost_in_rebuilds = losses::recorded(self);
        // They are reported before they are recorded, which a pause delays.
        findings.lost_in_rebuilds.splice(..0, canary.losses());
        findings.size_without_unit = self.spec.size_without_unit();
        if let Some(access) = state::remembered(observer, uid) {
            // The pod may wait for the Secret with the logins, which is not watched.
            if seen
                .brokers
                .iter()
                .flat_map(|it| &it.pod)
                .any(|pod| pod.has_started() == Some(false) && pod.unschedulable.is_none())
            {
                ctx.access_inputs.send(name_of(&self.metadata));
            }
            let policy = access.confirmed.as_ref().map(|it| &it.policy);
            findings.is_audited = policy.is_some_and(|it| it.mode == Mode::Audit);
            findings.rule_audit = access.rule_audit();
            findings.access_problems.clone_from(&access.problems);
            findings.lacks_access_file = access.lacks_file;
        }
        findings.single_broker_edit = resolve::default_image::single_broker_edit(&self.spec);
        if !seen.admission.refusals().is_empty() {
            findings.not_allowed = not_allowed_in_force(caches, &observer.settings, self);
        }
        let key = ObjectKey::of(self);
        let mut jobs = jobs_of(caches, key.namespace, uid);
        jobs.retain(|it| it.name_any() == names::restore(key.name));
        findings.jobs = observe_jobs(caches, &jobs, |_| false);
        findings.refused_budget = optional::budget_refusal(memory, uid);
        findings.node_loss_delay = view.operations.rebuild.on_node_loss;
        let claim_patches = claim_metadata::patches(caches, key, seen);
        findings.unlabelled_claims = claim_patches.keys().cloned().collect();
        findings.ignored = ignored::settings(observer, self, &view);
        Ok(Observed {
            view,
            canary,
            findings,
            common: CommonInput {
                claim_patches,
                losses,
                own_ca,
            },
        })
    }

    fn is_urgent(Observed { view, .. }: &Observed) -> bool {
        let has_pod = view.observation.brokers.iter().any(|it| it.pod.is_some());
        view.operations.stopped && has_pod
    }

    fn decide(subject: &Subject<'_>, observed: &Observed) -> Decision<Step> {
        let (seen, operations) = (&observed.view.observation, &observed.view.operations);
        Input::new(seen, operations, Some(&observed.canary), seen.seen_at)
            .with_findings(subject, &observed.findings)
            .decision()
    }

    fn new_status(
        &self,
        observed: &Observed,
        decided: &Status,
        now: DateTime<Utc>,
    ) -> Self::Status {
        status::build(self, &observed.view.observation, decided, now)
    }

    fn status_interval(phase: Phase) -> Duration {
        match phase {
            // A starting pod passes through several states, which matter only if it stays in one.
            Phase::Provisioning => Duration::from_secs(5),
            _ => STATUS_INTERVAL,
        }
    }

    fn export_metrics(&self, ctx: &Context, Observed { view, .. }: &Observed) {
        let Some(status) = &self.status else { return };
        let mut facts = if summary(self).is_stopped() {
            ClusterFacts::default()
        } else {
            ClusterFacts::of(&view.observation, &status.brokers)
        };
        if facts.volumes.is_empty()
            && let Some(figures) = view.operations.disk.as_ref().and_then(|it| it.figures)
        {
            // The status leaves out the usage of a shared file system, but the alerts need it.
            facts.volumes.insert(0, figures);
        }
        let [namespace, name, _] = identity(&self.metadata);
        ctx.metrics.cluster(namespace, name, facts);
        ctx.metrics.paused(namespace, name, view.observation.paused);
        let restarts = |it: &Broker| Some((it.ordinal, it.pod.as_ref()?.restarts));
        let restarts = view.observation.brokers.iter().filter_map(restarts);
        let writable = || {
            // Without figures, the proxy's last report may be that of an earlier pod.
            view.operations.disk.as_ref()?.figures?;
            let (_, broker) = view.members.first()?;
            let health = ctx.observer.brokers.proxy_health(broker)?;
            health.disk?.usage?.writable_bytes
        };
        ctx.metrics
            .brokers(namespace, name, restarts.collect(), writable());
        ctx.metrics
            .certificate(namespace, name, view.operations.certificate.as_ref());
    }

    async fn execute(&mut self, ctx: &Context, observed: &Observed, step: &Step) -> StepResult {
        let (executor, brokers) = (&ctx.executor, &ctx.observer.brokers);
        execute::record_earlier_records(executor, self, &observed.view, step).await?;
        match step {
            // Later writes, and the next reconcile, need the new `resourceVersion`.
            Step::RecordCanary(state) => {
                record_canary(executor, self, state, &observed.canary.losses()).await
            }
            Step::StartEmpty => execute::restore::start_empty(executor, self).await,
            Step::RecordRebuild(stage) => {
                execute::restore::record_rebuild(executor, self, &observed.view, *stage).await
            }
            Step::RetainVolume { volume } => {
                execute::restore::retain_volume(executor, self, volume).await
            }
            _ => cluster_step(executor, self, &observed.view, brokers, step).await,
        }
    }

    async fn execute_common(
        &mut self,
        ctx: &Context,
        observed: &Observed,
        step: &CommonStep,
    ) -> StepResult {
        execute::common_step(&ctx.executor, self, &observed.common, step, ctx.now()).await
    }

    fn forget(observer: &Observer, meta: &ObjectMeta) {
        let [namespace, name, uid] = identity(meta);
        let is_broker = |pod: &str| names::ordinal(name, pod).is_some();
        observer.brokers.forget(namespace, is_broker);
        forget_secrets(&observer.reader, &observer.memory, namespace, uid);
    }
}
