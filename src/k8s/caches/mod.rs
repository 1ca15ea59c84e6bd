//! The watch caches, one per kind and watched namespace. Readers only: the controllers drive the
//! watches that fill them.

mod cache;
pub(crate) mod lean;
pub(crate) mod packed;
pub(crate) mod packed_store;
pub(crate) mod progress;
mod recent;
pub mod shallow;

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use parking_lot::Mutex;
use rivven_fsm::Kind;
use serde_json::Value;

use self::cache::AnyCache;
pub use self::cache::Cache;
use self::packed::Packed;
use self::progress::Progress;
use crate::api::{
    RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic, RivvenUser,
};

/// An index of `RivvenTopic` objects by cluster and topic, which avoids scanning thousands. Callers
/// check the objects themselves, so a stale entry is harmless.
///
/// Each entry is `cluster-namespace/cluster/topic/namespace/name`. No part contains a slash.
#[derive(Clone, Default)]
pub struct TopicNames(Arc<Mutex<BTreeSet<String>>>);

impl TopicNames {
    /// Adds an object. Must be called before the object is reconciled.
    pub fn insert(&self, topic: &RivvenTopic) {
        self.0.lock().insert(path(topic));
    }

    /// Removes a deleted object, and returns the others that name its topic.
    pub fn remove(&self, topic: &RivvenTopic) -> Vec<(String, String)> {
        self.0.lock().remove(&path(topic));
        self.duplicates(topic)
    }

    /// Returns the namespace and name of the other objects that name the same topic.
    pub fn duplicates(&self, topic: &RivvenTopic) -> Vec<(String, String)> {
        let own = (topic.namespace().unwrap_or_default(), topic.name_any());
        let (cluster_ns, cluster) = topic.spec.cluster_ref.target(&own.0);
        let mut others = self.of_topic(cluster_ns, cluster, &topic.topic_name());
        others.retain(|other| *other != own);
        others
    }

    /// Returns the namespace and name of the objects that name a topic of a cluster.
    pub fn of_topic(&self, cluster_ns: &str, cluster: &str, topic: &str) -> Vec<(String, String)> {
        self.under(&format!("{cluster_ns}/{cluster}/{topic}/"))
    }

    /// Returns the namespace and name of the objects that refer to a cluster, or to any if `None`.
    pub fn of(&self, cluster: Option<(&str, &str)>) -> Vec<(String, String)> {
        self.under(&cluster.map_or_else(String::new, |(cluster_ns, cluster)| {
            format!("{cluster_ns}/{cluster}/")
        }))
    }

    fn under(&self, prefix: &str) -> Vec<(String, String)> {
        let all = self.0.lock();
        let found = all
            .range(prefix.to_owned()..)
            .take_while(|path| path.starts_with(prefix));
        let object = |path: &String| {
            let (path, name) = path.rsplit_once('/')?;
            Some((path.rsplit_once('/')?.1.to_owned(), name.to_owned()))
        };
        found.filter_map(object).collect()
    }
}

fn path(topic: &RivvenTopic) -> String {
    let own = topic.namespace().unwrap_or_default();
    let (cluster_ns, cluster) = topic.spec.cluster_ref.target(&own);
    format!(
        "{cluster_ns}/{cluster}/{}/{own}/{}",
        topic.topic_name(),
        topic.name_any()
    )
}

/// All caches.
#[derive(Clone, Default)]
#[allow(missing_docs, reason = "each field is the cache of the kind it names")]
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
