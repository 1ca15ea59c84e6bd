//! Collects what the operator needs to observe one cluster, from the API server alone.
//!
//! No Secret is read. Brokers are not queried: their last
//! reports come from the status, and replica placement is guessed from the topics.

use std::collections::BTreeSet;

use futures::TryFutureExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::{Partition, Partitions};
use rivven_fsm::facts::{Answer, Membership};
use rivven_operator::annotations;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec, RivvenTopic};
use rivven_operator::broker::capabilities;
use rivven_operator::names;
use rivven_operator::offline::Objects;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::server::{Error, Server, accepted};

/// The namespace and name of a cluster.
pub struct Place<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
}

pub struct Observed {
    pub objects: Objects,
    /// Topics with a replication factor of one.
    pub single: Vec<String>,
}

impl Observed {
    /// Reads a cluster's objects. `stored`: the `RivvenCluster`, if it exists.
    pub async fn of(
        server: &Server,
        place: &Place<'_>,
        stored: Option<&RivvenCluster>,
    ) -> Result<Self, Error> {
        let params = ListParams::default().labels(&format!("{}={}", names::CLUSTER, place.name));
        macro_rules! list {
            ($kind:ty) => {
                server
                    .list::<$kind>(Some(place.namespace), &params)
                    .map_err(Error::from)
            };
        }
        let (
            stateful_sets,
            services,
            config_maps,
            budgets,
            policies,
            ingresses,
            pods,
            claims,
            topics,
        ) = tokio::try_join!(
            list!(StatefulSet),
            list!(Service),
            list!(ConfigMap),
            list!(PodDisruptionBudget),
            list!(NetworkPolicy),
            list!(Ingress),
            list!(Pod),
            list!(PersistentVolumeClaim),
            topics(server, place),
        )?;
        let brokers = stored
            .iter()
            .flat_map(|it| &it.status)
            .flat_map(|it| &it.brokers);
        let ordinals = brokers
            .filter(|it| it.revision.is_some())
            .map(|it| it.ordinal)
            .collect();
        let objects = Objects {
            stateful_sets: typed(stateful_sets)?,
            services: typed(services)?,
            config_maps: typed(config_maps)?,
            budgets: typed(budgets)?,
            policies: typed(policies)?,
            ingresses: typed(ingresses)?,
            pods: typed(pods)?,
            claims: typed(claims)?,
            answers: stored.map(|it| answers(it, &ordinals)).unwrap_or_default(),
            partitions: Partitions::Known(partitions(&topics, &ordinals).into()),
        };
        let is_single = |topic: &&RivvenTopic| {
            topic
                .status
                .as_ref()
                .is_some_and(|s| s.replication_factor == Some(1))
        };
        let single = topics
            .iter()
            .filter(is_single)
            .map(|topic| crate::text::plain(&topic.name_any()))
            .collect();
        Ok(Self { objects, single })
    }

    /// The last spec that the operator accepted, if the cluster has a StatefulSet.
    pub fn accepted(&self, cluster: &RivvenCluster) -> Option<RivvenClusterSpec> {
        let name = names::stateful_set(&cluster.name_any());
        let mut sets = self.objects.stateful_sets.iter();
        accepted(sets.find(|it| it.name_any() == name)?, cluster)
    }
}

fn typed<K: Resource<DynamicType = ()> + DeserializeOwned>(
    objects: Vec<Value>,
) -> Result<Vec<K>, Error> {
    let objects: Result<_, _> = objects.into_iter().map(serde_json::from_value).collect();
    objects.map_err(|error| Error::Usage(format!("{}: {error}", K::kind(&()))))
}

/// The cluster's topics. Covers only its own namespace if the user may not list all namespaces.
async fn topics(server: &Server, place: &Place<'_>) -> Result<Vec<RivvenTopic>, Error> {
    let all = ListParams::default();
    let topics = match server.list::<RivvenTopic>(None, &all).await {
        Ok(topics) => topics,
        Err(_) => {
            server
                .list::<RivvenTopic>(Some(place.namespace), &all)
                .await?
        }
    };
    let topics = topics
        .into_iter()
        .filter_map(|topic| serde_json::from_value::<RivvenTopic>(topic).ok());
    let refers = |topic: &RivvenTopic| {
        let own = topic.namespace().unwrap_or_default();
        topic.spec.cluster_ref.target(&own) == (place.namespace, place.name)
    };
    Ok(topics.filter(refers).collect())
}

/// Reconstructs the brokers' reports from the cluster's status.
fn answers(cluster: &RivvenCluster, ordinals: &BTreeSet<u32>) -> Vec<(u32, Answer)> {
    let is_formed = cluster.annotations().get(annotations::FORMED.key) == cluster.uid().as_ref();
    let mut answers = Vec::new();
    for reported in cluster.status.iter().flat_map(|it| &it.brokers) {
        let Some(version) = &reported.version else {
            continue;
        };
        let membership = match (is_formed, capabilities(version).clustering) {
            (true, _) => Membership::Of {
                voters: ordinals.clone(),
                learners: BTreeSet::new(),
                foreign: Vec::new(),
            },
            (false, true) => Membership::Unknown,
            (false, false) => Membership::Alone,
        };
        let answer = Answer::Reported {
            healthy: reported.ready,
            down: !reported.ready,
            version: version.clone(),
            node_id: reported.node_id.clone().unwrap_or_default(),
            leader: reported.leader,
            membership,
        };
        answers.push((reported.ordinal, answer));
    }
    answers
}

/// Generates each topic's partitions, and places their replicas round-robin, because the status has only
/// the number of replicas and not their brokers.
fn partitions(topics: &[RivvenTopic], brokers: &BTreeSet<u32>) -> Vec<Partition> {
    let mut all = Vec::new();
    for topic in topics {
        let Some(status) = &topic.status else {
            continue;
        };
        let copies = status.replication_factor.unwrap_or(1) as usize;
        let requested = topic
            .spec
            .config
            .min_insync_replicas
            .and_then(|it| it.try_into().ok());
        let reported = || status.config.get("min.insync.replicas")?.parse().ok();
        let min_in_sync = requested.or_else(reported).unwrap_or(1);
        for id in 0..status.partitions.unwrap_or(0) {
            let replicas: Vec<u32> = brokers
                .iter()
                .cycle()
                .skip(id as usize % brokers.len().max(1))
                .take(copies.min(brokers.len()))
                .copied()
                .collect();
            all.push(Partition {
                topic: topic.topic_name().into(),
                id,
                leader: replicas.first().copied(),
                in_sync: replicas.clone(),
                replicas,
                min_in_sync,
            });
        }
    }
    all
}
