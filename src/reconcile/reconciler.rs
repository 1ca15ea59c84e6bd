//! The trait that a kind implements to be reconciled.

use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::core::object::HasStatus;
use rivven_fsm::reconcile::{Decision, Meta, ReconcileStep};
use rivven_fsm::status::Status;
use rivven_fsm::{Kind, Phase};
use serde::Serialize;
use serde_json::{Value, json};

use super::context::Context;
use crate::api::ignored::IgnoredSettings;
use crate::k8s::caches::Caches;
use crate::k8s::caches::packed::Packed;
use crate::k8s::caches::shallow::Shallow;
use crate::k8s::error::ObserveError;
use crate::k8s::key::{Namespaced, ObjectKey};
use crate::k8s::status::CommonStatus;
use crate::k8s::write::error::StepResult;
use crate::observer::Observer;

/// The default of [`Reconciler::status_interval`].
pub(crate) const STATUS_INTERVAL: Duration = Duration::from_millis(500);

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
    type View: Send + Sync;
    type Step: ReconcileStep + Send + Sync;

    /// Returns the namespace and name of the cluster whose changes trigger a reconcile.
    fn cluster(&self) -> Option<(&str, &str)> {
        None
    }

    /// Returns the name of the ConfigMap that each object of this kind owns.
    fn config_map(_name: &str) -> Option<String> {
        None
    }

    /// Returns the annotations of a merge patch that restores records from another object's copy.
    fn lost_records(&self, _caches: &Caches) -> Value {
        json!({})
    }

    fn observe(
        &self,
        ctx: &Context,
        meta: Meta,
    ) -> impl Future<Output = Result<Self::View, ObserveError>> + Send;

    /// Returns true if the owner has asked to stop, revoke or hide something. That does not wait for the retry of
    /// a failed read.
    fn is_urgent(_observed: &Self::View) -> bool {
        false
    }

    /// Calls the kind's `decide`, as the property tests do.
    fn decide(view: &Self::View) -> Decision<Self::Step>;

    fn new_status(&self, view: &Self::View, decided: &Status, now: DateTime<Utc>) -> Self::Status;

    /// Returns the time for which changes of the status within this phase are merged into one write. Without news,
    /// the message and the state of each condition are the recorded ones.
    fn status_interval(_phase: Phase, _has_news: bool) -> Duration {
        STATUS_INTERVAL
    }

    /// Sets the metrics of this kind, after the status was written.
    fn export_metrics(&self, _ctx: &Context, _observed: &Self::View) {}

    /// Returns the object on which similar Events of many objects are combined.
    fn event_group(_observed: &Self::View) -> Option<&ObjectReference> {
        None
    }

    /// Returns the kind and the name of a watched object that a step patches or deletes. The next reconcile waits
    /// until the cache shows the change, because the step would seem due again.
    fn target(&self, _step: &Self::Step) -> Option<(&'static str, String)> {
        None
    }

    /// Runs a step. If that writes to the object, it updates the metadata of `self`.
    fn execute(
        &mut self,
        ctx: &Context,
        view: &Self::View,
        step: &Self::Step,
    ) -> impl Future<Output = StepResult> + Send;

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
    let key = ObjectKey::of_meta(meta);
    ctx.metrics.forget(K::KIND, key.namespace, key.name);
    ctx.observer.memory.remove(key.uid);
    ctx.observer.reader.cache.remove_owned(key.uid);
    K::forget(&ctx.observer, meta);
}
