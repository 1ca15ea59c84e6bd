//! The caches of all kinds.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use rivven_fsm::Kind;
use serde_json::Value;

use super::cache::AnyCache;
use super::cache::Cache;
use super::packed::Packed;
use super::progress::Progress;
use super::topic_names::TopicNames;
use crate::api::{
    RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic, RivvenUser,
};

/// All caches.
#[derive(Clone, Default)]
pub struct Caches {
    pub progress: Progress,
    pub clusters: Cache<DeserializeGuard<RivvenCluster>>,
    pub topics: Cache<Packed<RivvenTopic>>,
    pub topic_names: TopicNames,
    pub connects: Cache<DeserializeGuard<RivvenConnect>>,
    pub backups: Cache<DeserializeGuard<RivvenBackup>>,
    pub restores: Cache<DeserializeGuard<RivvenRestore>>,
    pub users: Cache<DeserializeGuard<RivvenUser>>,
    pub stateful_sets: Cache<StatefulSet>,
    pub deployments: Cache<Deployment>,
    pub jobs: Cache<Job>,
    pub cron_jobs: Cache<CronJob>,
    pub services: Cache<Service>,
    pub config_maps: Cache<ConfigMap>,
    pub budgets: Cache<PodDisruptionBudget>,
    pub policies: Cache<NetworkPolicy>,
    pub ingresses: Cache<Ingress>,
    pub pods: Cache<Pod>,
    pub claims: Cache<PersistentVolumeClaim>,
}

impl Caches {
    /// Returns the uids of the custom resources that own objects.
    pub(crate) fn owner_uids(&self) -> BTreeSet<String> {
        let uids = Kind::ALL.map(|kind| match kind {
            Kind::Backup => self.backups.uids(),
            Kind::Cluster => self.clusters.uids(),
            Kind::Connect => self.connects.uids(),
            Kind::Restore => self.restores.uids(),
            Kind::User => self.users.uids(),
            Kind::Topic => Vec::new(),
        });
        uids.into_iter().flatten().collect()
    }

    /// Returns an owned object as JSON, if its kind is watched and the cache has it.
    pub(crate) fn json(&self, kind: &str, namespace: &str, name: &str) -> Option<Value> {
        self.owned(kind)?.json(namespace, name)
    }

    /// Returns the cached version of an owned object, 0 if there is none, and `None` if its kind is
    /// not watched.
    pub(crate) fn version(&self, kind: &str, namespace: &str, name: &str) -> Option<u64> {
        Some(self.owned(kind)?.version(namespace, name).unwrap_or(0))
    }

    fn owned(&self, kind: &str) -> Option<&dyn AnyCache> {
        Some(match kind {
            "StatefulSet" => &self.stateful_sets,
            "Deployment" => &self.deployments,
            "Job" => &self.jobs,
            "CronJob" => &self.cron_jobs,
            "Service" => &self.services,
            "ConfigMap" => &self.config_maps,
            "PodDisruptionBudget" => &self.budgets,
            "NetworkPolicy" => &self.policies,
            "Ingress" => &self.ingresses,
            "Pod" => &self.pods,
            "PersistentVolumeClaim" => &self.claims,
            _ => return None,
        })
    }

    /// Returns whether a cluster exists, is not malformed, and satisfies the `predicate`.
    pub(crate) fn is_cluster(
        &self,
        namespace: &str,
        name: &str,
        predicate: impl FnOnce(&RivvenCluster) -> bool,
    ) -> bool {
        let found = self.clusters.get(namespace, name);
        found.is_some_and(|found| found.0.as_ref().is_ok_and(predicate))
    }

    /// Waits until the caches of the object's namespace have synced, and all others have synced or
    /// are failing. Until then, a cache miss does not prove that an object is absent.
    pub async fn synced(&self, object: &ObjectMeta) {
        self.progress
            .wait(object.namespace.as_deref().unwrap_or_default())
            .await;
    }
}
