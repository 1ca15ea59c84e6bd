//! Reconciles a `RivvenCluster`.

mod ca;
pub(crate) mod canary;
mod checks;
mod claim_metadata;
mod defaults;
pub(crate) mod execute;
mod history;
pub mod losses;
mod lost_records;
mod managed_topics;
pub(crate) mod moves;
pub(crate) mod observe;
mod optional;
pub(crate) mod rejections;
pub mod render;
pub(crate) mod resolve;
mod revision;
pub(crate) mod status;
pub(crate) mod view;

use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::cluster::Step;
use rivven_fsm::facts::Broker;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Phase};
use serde_json::Value;

use self::view::ClusterView;
use crate::api::RivvenCluster;
use crate::k8s::caches::Caches;
use crate::k8s::changes::name_of;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepResult;
use crate::names;
use crate::observer::Observer;
use crate::process::clusters::ClusterFacts;
use crate::reconcile::{Context, Reconciler, STATUS_INTERVAL};
use crate::shared::access::state;
use crate::shared::auth_secret::forget_secrets;
use crate::shared::summary::summary;

impl Reconciler for RivvenCluster {
    const KIND: Kind = Kind::Cluster;
    const OWNER_LABEL: Option<&str> = Some(names::CLUSTER);
    type View = ClusterView;
    type Step = Step;

    fn config_map(name: &str) -> Option<String> {
        Some(names::config_map(name))
    }

    fn lost_records(&self, caches: &Caches) -> Value {
        lost_records::find(caches, self)
    }

    async fn observe(&self, ctx: &Context, meta: Meta) -> Result<ClusterView, ObserveError> {
        // On the heap, because the state of all stages would be part of every caller's future.
        let view = Box::pin(view::observe(&ctx.observer, self, meta)).await?;
        // The pod may wait for the Secret with the logins, which is not watched.
        let mut pods = view.observation.brokers.iter().flat_map(|it| &it.pod);
        if pods.any(|pod| pod.has_started() == Some(false) && pod.unschedulable.is_none())
            && state::remembered(&ctx.observer, ObjectKey::of(self).uid).is_some()
        {
            ctx.access_inputs.send(name_of(&self.metadata));
        }
        Ok(view)
    }

    fn is_urgent(view: &ClusterView) -> bool {
        let observed = &view.observation;
        observed.spec.stopped && observed.has_pods()
    }

    fn decide(view: &ClusterView) -> Decision<Step> {
        rivven_fsm::cluster::decide(&view.observation)
    }

    fn new_status(&self, view: &ClusterView, decided: &Status, now: DateTime<Utc>) -> Self::Status {
        status::build(self, view, decided, now)
    }

    fn status_interval(phase: Phase, has_news: bool) -> Duration {
        match phase {
            // The details of a first start are worth a write only if the start takes long.
            Phase::Provisioning if !has_news => Duration::from_mins(2),
            // A starting pod passes through several states, which matter only if it stays in one.
            Phase::Provisioning => Duration::from_secs(5),
            _ => STATUS_INTERVAL,
        }
    }

    fn export_metrics(&self, ctx: &Context, view: &ClusterView) {
        let Some(status) = &self.status else { return };
        let mut facts = if summary(self).is_stopped() {
            ClusterFacts::default()
        } else {
            ClusterFacts::of(&view.observation, &status.brokers)
        };
        if facts.volumes.is_empty()
            && let Some(figures) = view
                .observation
                .storage
                .disk
                .as_ref()
                .and_then(|it| it.figures)
        {
            // The status leaves out the usage of a shared file system, but the alerts need it.
            facts.volumes.insert(0, figures);
        }
        let key = ObjectKey::of_meta(&self.metadata);
        ctx.metrics.cluster(key.namespace, key.name, facts);
        ctx.metrics
            .paused(key.namespace, key.name, view.observation.spec.paused);
        let restarts = |it: &Broker| Some((it.ordinal, it.pod.as_ref()?.restarts));
        let restarts = view.observation.brokers.iter().filter_map(restarts);
        let writable = || {
            // Without figures, the proxy's last report may be that of an earlier pod.
            view.observation.storage.disk.as_ref()?.figures?;
            let (_, broker) = view.members.first()?;
            let health = ctx.observer.brokers.proxy_health(broker)?;
            health.disk?.usage?.writable_bytes
        };
        ctx.metrics
            .brokers(key.namespace, key.name, restarts.collect(), writable());
        ctx.metrics.certificate(
            key.namespace,
            key.name,
            view.observation.security.served.as_ref(),
        );
    }

    fn target(&self, step: &Step) -> Option<(&'static str, String)> {
        execute::target(ObjectKey::of(self).name, step)
    }

    async fn execute(&mut self, ctx: &Context, view: &ClusterView, step: &Step) -> StepResult {
        execute::execute(ctx, self, view, step).await
    }

    fn forget(observer: &Observer, meta: &ObjectMeta) {
        let key = ObjectKey::of_meta(meta);
        let is_broker = |pod: &str| names::ordinal(key.name, pod).is_some();
        observer.brokers.forget(key.namespace, is_broker);
        forget_secrets(&observer.reader, &observer.memory, key.namespace, key.uid);
    }
}
