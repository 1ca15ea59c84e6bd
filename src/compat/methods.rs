//! Released methods of the observer, the executor and their memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::mem::take;
use std::time::Duration;

use chrono::{DateTime, Utc};
use futures::Stream;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::NamespaceResourceScope;
use rivven_fsm::retention::{
    Aged, Enforcement, Listed, Log, Millis, Question, Rules, Unread, Weighed,
};
use rivven_fsm::{self as fsm, Phase};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::{Allowed, RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic};
use crate::backup::desired::Store;
use crate::backup::execute::backup_step;
use crate::backup::observe::{BackupView, observe_backup};
use crate::broker::{self, Brokers};
use crate::cluster::execute::cluster_step;
use crate::cluster::observe::conditions::retention_status;
use crate::cluster::observe::volumes::poll_interval;
use crate::cluster::rejections;
use crate::cluster::view::{ClusterView, observe_cluster};
use crate::connect::execute::{connect_step, record_rejected_topic};
use crate::connect::observe::{ConnectView, observe_connect};
use crate::k8s::caches::Caches;
use crate::k8s::caches::lists::{Purpose, Unconfirmed};
use crate::k8s::error::ObserveError;
use crate::k8s::failed_read;
use crate::k8s::key::ObjectKey;
use crate::k8s::kubelets::Kubelets;
use crate::k8s::malformed::{RecordedStatus, recorded_status};
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::written;
use crate::memory::Memory;
use crate::observer::Observer;
use crate::restore::execute::restore_step;
use crate::restore::observe::{RestoreView, observe_restore};
use crate::retention::execute::delete_expired;
use crate::retention::observe::{
    RetentionTarget, expired_offsets, partition_logs, record_sizes, remember_retention,
    retention_target, topics_and_time,
};
use crate::shared::auth_secret::forget_secrets;
use crate::topic::execute::topic_step;
use crate::topic::observe::{TopicView, observe_topic};

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Observer {
    #[must_use]
    pub fn trusting(self) -> Self {
        self.plan_only()
    }

    #[must_use]
    pub fn allowing(self, allowed: Allowed) -> Self {
        self.with_allowed(allowed)
    }

    #[must_use]
    pub fn living_in(self, namespace: Option<&str>) -> Self {
        self.with_namespace(namespace)
    }

    #[must_use]
    pub fn backing_up_by(self, image: Option<&str>) -> Self {
        self.with_backup_image(image)
    }

    #[must_use]
    pub fn asking(self, kubelets: Option<Kubelets>) -> Self {
        self.with_kubelets(kubelets)
    }

    pub const fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    pub async fn cluster(
        &self,
        cluster: &RivvenCluster,
        now: DateTime<Utc>,
    ) -> Result<ClusterView, ObserveError> {
        observe_cluster(self, cluster, now).await
    }

    pub async fn topic(&self, topic: &RivvenTopic, recorded: Option<Phase>) -> TopicView {
        observe_topic(self, topic, recorded).await.0
    }

    pub async fn connect(
        &self,
        connect: &RivvenConnect,
        reading: Reading,
    ) -> Result<ConnectView, ObserveError> {
        if reading == Reading::Cached {
            return connect_or_failure(self, connect).await;
        }
        let start = || self.live_read(ObjectKey::of(connect), Purpose::Step);
        let mut read = start();
        loop {
            let view = connect_or_failure(&self.through(&read), connect).await?;
            match read.fetch().await {
                Ok(false) => return Ok(view),
                Ok(true) => {}
                Err(Unconfirmed::Failed(error)) => return Err(error),
                Err(Unconfirmed::Deferred(wait)) => {
                    tokio::time::sleep(wait).await;
                    read = start();
                }
            }
        }
    }

    pub async fn backup(
        &self,
        backup: &RivvenBackup,
        now: DateTime<Utc>,
    ) -> Result<BackupView, ObserveError> {
        let store = Store::read(self, backup).await?;
        Ok(observe_backup(self, backup, &store, now).await?.0)
    }

    pub async fn restore(
        &self,
        restore: &RivvenRestore,
        now: DateTime<Utc>,
    ) -> Result<RestoreView, ObserveError> {
        Ok(observe_restore(self, restore, now).await?.0)
    }

    pub async fn newest<K>(&self, object: &K) -> Result<Option<K>, ObserveError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        self.reader.latest(object).await
    }

    pub async fn recorded_status<K>(
        &self,
        meta: &ObjectMeta,
    ) -> Result<RecordedStatus, ObserveError>
    where
        K: Resource<DynamicType = ()>,
    {
        recorded_status::<K>(&self.reader, meta).await
    }

    pub fn looks_again_in(&self, observed: &fsm::cluster::Observation) -> Option<Duration> {
        poll_interval(self, observed, None)
    }

    pub fn forget_secrets(&self, namespace: &str, uid: &str) {
        forget_secrets(&self.reader, &self.memory, namespace, uid);
    }

    pub async fn retention(&self, cluster: &RivvenCluster) -> Option<RetentionTarget> {
        retention_target(self, cluster).await
    }

    pub async fn listed(
        &self,
        target: &RetentionTarget,
    ) -> Result<(Vec<Listed>, Millis), broker::Error> {
        topics_and_time(&self.brokers, target).await
    }

    pub async fn logs(
        &self,
        target: &RetentionTarget,
        topics: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Vec<Log>>, broker::Error> {
        partition_logs(&self.brokers, target, topics).await
    }

    pub async fn weighed(
        &self,
        target: &RetentionTarget,
        unread: &Unread,
    ) -> Result<Option<Vec<Weighed>>, broker::Error> {
        record_sizes(&self.brokers, target, unread).await
    }

    pub fn aged(
        &self,
        target: &RetentionTarget,
        questions: Vec<Question>,
    ) -> impl Stream<Item = (Question, Result<Aged, broker::Error>)> {
        expired_offsets(&self.brokers, target, questions)
    }

    pub fn enforcement(
        &self,
        cluster: &RivvenCluster,
        observed: &fsm::cluster::Observation,
    ) -> Option<Enforcement> {
        retention_status(&self.caches, &self.memory, cluster, observed)
    }

    pub fn note_retention(&self, uid: &str, rules: &Rules, failure: Option<String>) {
        remember_retention(&self.memory, uid, rules, failure);
    }

    pub fn forget_retention(&self, uid: &str) {
        self.memory.get(uid, |state| state.retention_result.take());
    }

    pub const fn refusals(&self) -> &Memory {
        &self.memory
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Executor {
    #[must_use]
    pub fn noting(mut self, memory: Memory) -> Self {
        self.memory = memory;
        self
    }

    pub async fn cluster_step(
        &self,
        cluster: &RivvenCluster,
        view: &ClusterView,
        brokers: &Brokers,
        step: &fsm::cluster::Step,
    ) -> Result<String, StepError> {
        cluster_step(self, cluster, view, brokers, step).await
    }

    pub async fn topic_step(
        &self,
        topic: &mut RivvenTopic,
        view: &TopicView,
        brokers: &Brokers,
        step: &fsm::topic::Step,
    ) -> Result<String, StepError> {
        topic_step(self, topic, view, brokers, step).await
    }

    pub async fn connect_step(
        &self,
        connect: &RivvenConnect,
        view: &ConnectView,
        brokers: &Brokers,
        step: &fsm::connect::Step,
    ) -> Result<String, StepError> {
        connect_step(self, connect, view, brokers, step).await
    }

    pub async fn backup_step(
        &self,
        backup: &mut RivvenBackup,
        view: &BackupView,
        step: &fsm::backup::Step,
    ) -> Result<String, StepError> {
        backup_step(self, backup, view, step).await
    }

    pub async fn restore_step(
        &self,
        restore: &mut RivvenRestore,
        view: &RestoreView,
        step: &fsm::restore::Step,
    ) -> Result<String, StepError> {
        restore_step(self, restore, view, step).await
    }

    pub async fn delete_expired(
        &self,
        brokers: &Brokers,
        target: &RetentionTarget,
        topic: &str,
        offsets: &[(u32, u64)],
    ) -> Result<(), StepError> {
        delete_expired(self, brokers, target, topic, offsets).await
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Memory {
    pub fn note(&self, uid: &str, bytes: u64, message: String) {
        rejections::record_size(self, uid, bytes, message);
    }

    pub fn note_held(&self, uid: &str, message: String) {
        rejections::record_eviction(self, uid, message);
    }

    pub fn forget(&self, uid: &str) {
        rejections::clear(self, uid);
    }

    pub fn note_topic(&self, cluster: &str, topic: &fsm::connect::NewTopic, message: String) {
        record_rejected_topic(self, cluster, topic, message);
    }

    pub fn note_written(&self, desired: &Value, made: &Value) {
        written::record(self, desired, made);
    }

    pub fn are_written_seen(&self, owner: &str, caches: &Caches) -> bool {
        written::are_cached(self, caches, owner)
    }

    pub fn forget_altered(&self, owner: &str) {
        self.get(owner, |state| Some(take(&mut state.mutated)));
    }

    pub fn forget_written(&self, owner: &str) {
        self.get(owner, |state| {
            Some((take(&mut state.mutated), take(&mut state.pending_writes)))
        });
    }
}

/// The source from which an observation reads objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
pub enum Reading {
    /// The watch caches, each of which may lag by a different amount.
    Cached,
    /// The API server.
    Newest,
}

/// These callers have no loop that would decide when a failed read counts.
async fn connect_or_failure(
    observer: &Observer,
    connect: &RivvenConnect,
) -> Result<ConnectView, ObserveError> {
    let observation = Box::pin(observe_connect(observer, connect, Utc::now()));
    let (mut view, failure) = failed_read::during(observation).await;
    view.starts.require_offsets(&mut view.observation);
    let can_wait = !view.findings.edit.is_urgent && connect.metadata.deletion_timestamp.is_none();
    failure.filter(|_| can_wait).map_or(Ok(view), Err)
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Brokers {
    pub async fn worker(
        &self,
        address: &broker::BrokerAddress,
        worker: &str,
        container_id: &str,
    ) -> fsm::connect::Answer {
        self.worker_health(
            address,
            worker,
            container_id,
            &broker::BrokerStart::default(),
        )
        .await
    }
}
