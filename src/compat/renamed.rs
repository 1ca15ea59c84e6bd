//! Released methods that have a new name.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::runtime::watcher;
use rivven_fsm::retention::{Aged, Millis};
use rivven_fsm::{Decision, Phase, Reason, cluster, topic};
use tokio::time::Instant;

use crate::api::{RivvenClusterSpec, RivvenTopic};
use crate::broker::{Access, BrokerAddress, Brokers, CallObserver, Error, Token};
use crate::k8s::caches::TopicNames;
use crate::k8s::caches::progress::{Progress, Scope, Unreadable};
use crate::k8s::write::executor::Executor;
use crate::process::health::Health;
use crate::process::metrics::Metrics;

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Executor {
    pub async fn tell_transition<K, S>(
        &self,
        object: &K,
        among: Option<&ObjectReference>,
        from: Option<Phase>,
        decision: &Decision<S>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        self.transition_event(object, among, from, decision).await;
    }

    pub async fn tell_step<K>(
        &self,
        object: &K,
        among: Option<&ObjectReference>,
        step: &'static str,
        outcome: Result<String, String>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        self.step_event(object, among, step, outcome).await;
    }

    pub async fn tell_warning<K>(
        &self,
        object: &K,
        action: &'static str,
        reason: Reason,
        note: String,
    ) where
        K: Resource<DynamicType = ()>,
    {
        self.warning_event(object, action, reason, note).await;
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Health {
    pub fn set_blind(&self, lines: Vec<String>) {
        self.set_unreadable(lines);
    }

    pub fn blind(&self) -> Vec<String> {
        self.unreadable()
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Metrics {
    pub fn blind(&self, unread: impl Iterator<Item = (String, String)>) {
        self.unreadable(unread);
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Progress {
    pub fn one_more<K: Resource<DynamicType = ()>>(
        &self,
        scope: &Scope,
    ) -> impl FnMut(&watcher::Result<watcher::Event<K>>) + Send + use<K> {
        self.register(scope)
    }

    pub fn unread_in<K: Resource<DynamicType = ()>>(&self, namespace: &str) -> Option<Scope> {
        self.stale_in::<K>(namespace)
    }

    pub fn blind(&self) -> Vec<Unreadable> {
        self.unreadable()
    }

    pub fn unread<K: Resource<DynamicType = ()>>(&self) -> Vec<Scope> {
        self.stale_scopes::<K>()
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl TopicNames {
    pub fn seen(&self, topic: &RivvenTopic) {
        self.insert(topic);
    }

    pub fn gone(&self, topic: &RivvenTopic) -> Vec<(String, String)> {
        self.remove(topic)
    }

    pub fn others(&self, topic: &RivvenTopic) -> Vec<(String, String)> {
        self.duplicates(topic)
    }

    pub fn about(&self, home: &str, cluster: &str, topic: &str) -> Vec<(String, String)> {
        self.of_topic(home, cluster, topic)
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Brokers {
    pub async fn ask_anew(&self, addresses: impl Iterator<Item = &BrokerAddress>) {
        self.invalidate(addresses).await;
    }

    pub fn shown_lags(&self, address: &BrokerAddress) -> Arc<[(String, u64)]> {
        self.cached_lags(address)
    }

    pub async fn aged(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partition): (&str, u32),
        before: Millis,
    ) -> Result<Aged, Error> {
        self.expired_offset(address, container_id, (topic, partition), before)
            .await
    }

    pub async fn left_over(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partitions): (&str, u32),
        made_at: Millis,
    ) -> Result<Vec<(u32, u64)>, Error> {
        self.leftover_records(address, container_id, (topic, partitions), made_at)
            .await
    }

    pub async fn made_at(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        (topic, partitions): (&str, u32),
        token: &Token,
        began: Instant,
    ) -> Option<Millis> {
        self.creation_time(address, container_id, (topic, partitions), token, began)
            .await
    }

    pub fn listing(access: Access, observer: CallObserver, resync: Duration) -> Self {
        Self::with_resync(access, observer, resync)
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl RivvenClusterSpec {
    pub fn wish(&self, name: &str) -> cluster::RequestedSpec {
        self.requested(name)
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl RivvenTopic {
    pub fn wish(&self) -> topic::RequestedSpec {
        self.requested()
    }
}
