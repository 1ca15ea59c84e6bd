//! The trait that a kind implements to be reconciled.

use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::core::object::HasStatus;
use rivven_fsm::reconcile::{CommonStep, Decision, HasRules};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Phase, Subject};
use serde::Serialize;

use super::context::Context;
use crate::api::ignored::IgnoredSettings;
use crate::k8s::caches::packed::Packed;
use crate::k8s::caches::shallow::Shallow;
use crate::k8s::error::ObserveError;
use crate::k8s::key::{Namespaced, identity};
use crate::k8s::status::CommonStatus;
use crate::k8s::write::error::StepResult;
use crate::observer::Observer;

/// The default of [`Reconciler::status_interval`].
pub(crate) const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// The input of one observation, besides the object.
#[derive(Clone, Copy)]
pub(crate) struct Pass {
    /// The phase in the status, or a transient one that the object has entered since.
    pub phase: Option<Phase>,
}

/// The methods are in the order in which the loop calls them.
pub(crate) trait Reconciler:
    Namespaced
    + CommonStatus
    + IgnoredSettings
    + HasStatus<Status: Default + PartialEq + Serialize + Send + Sync>
    + Send
    + Sync
    + 'static
{
    const KIND: Kind;
    /// The label whose value names the object on the objects that it owns.
    const OWNER_LABEL: Option<&str>;
    type Observed: Send + Sync;
    type Step: HasRules + Send + Sync;

    /// Returns the namespace and name of the cluster whose changes trigger a reconcile.
    fn cluster(&self) -> Option<(&str, &str)> {
        None
    }

    /// Returns the name of the ConfigMap that each object of this kind owns.
    fn config_map(_name: &str) -> Option<String> {
        None
    }

    fn observe(
        &self,
        ctx: &Context,
        pass: Pass,
    ) -> impl Future<Output = Result<Self::Observed, ObserveError>> + Send;

    /// Returns true if the owner has asked to stop, revoke or hide something. That does not wait for the retry of
    /// a failed read.
    fn is_urgent(_observed: &Self::Observed) -> bool {
        false
    }

    /// Calls the kind's `Input::decision`, as the property tests do.
    fn decide(subject: &Subject<'_>, observed: &Self::Observed) -> Decision<Self::Step>;

    fn new_status(
        &self,
        observed: &Self::Observed,
        decided: &Status,
        now: DateTime<Utc>,
    ) -> Self::Status;

    /// Returns the time for which changes of the status within this phase are merged into one write.
    fn status_interval(_phase: Phase) -> Duration {
        STATUS_INTERVAL
    }

    /// Sets the metrics of this kind, after the status was written.
    fn export_metrics(&self, _ctx: &Context, _observed: &Self::Observed) {}

    /// Returns the object on which similar Events of many objects are combined.
    fn event_group(_observed: &Self::Observed) -> Option<&ObjectReference> {
        None
    }

    /// Runs a step. If that writes to the object, it updates the metadata of `self`.
    fn execute(
        &mut self,
        ctx: &Context,
        observed: &Self::Observed,
        step: &Self::Step,
    ) -> impl Future<Output = StepResult> + Send;

    /// Runs a step that any kind can take. Those that end Jobs need no code of the kind.
    fn execute_common(
        &mut self,
        ctx: &Context,
        _observed: &Self::Observed,
        step: &CommonStep,
    ) -> impl Future<Output = StepResult> + Send {
        let [namespace, ..] = identity(self.meta());
        ctx.executor.end_job(namespace, step)
    }

    /// Drops the connections and credentials of a deleted object.
    fn forget(_observer: &Observer, _meta: &ObjectMeta) {}
}

/// A custom resource as its cache stores it.
pub(crate) trait Cached: Namespaced + From<Shallow> + Send + Sync + 'static {
    type Kind: Reconciler;

    /// Returns the object, or the reason why it is malformed.
    fn parse(&self) -> Result<Self::Kind, String>;
}

impl<K: Reconciler> Cached for DeserializeGuard<K> {
    type Kind = K;

    fn parse(&self) -> Result<K, String> {
        self.0.clone().map_err(|invalid| invalid.error)
    }
}

impl<K: Reconciler> Cached for Packed<K> {
    type Kind = K;

    fn parse(&self) -> Result<K, String> {
        self.unpack()
    }
}

/// Forgets an object that was deleted, or whose reconcile panicked.
pub(crate) fn forget<K: Reconciler>(ctx: &Context, meta: &ObjectMeta) {
    let [namespace, name, uid] = identity(meta);
    ctx.metrics.forget(K::KIND, namespace, name);
    ctx.observer.memory.remove(uid);
    ctx.observer.reader.cache.remove_owned(uid);
    K::forget(&ctx.observer, meta);
}
