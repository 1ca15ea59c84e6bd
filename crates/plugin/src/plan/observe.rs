//! Builds the input of the operator's observer for one cluster, from the API server alone.
//!
//! The observer writes nothing, and here it reads no Secret. Brokers are not queried: their last
//! reports come from the status, and replica placement is guessed from the topics.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::TryFutureExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use kube::runtime::reflector::store;
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::partitions::Partition;
use rivven_fsm::cluster::{Answer, Membership, Partitions};
use rivven_operator::Observer;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec, RivvenTopic};
use rivven_operator::broker::{Access, BrokerAddress, Brokers, capabilities};
use rivven_operator::k8s::caches::{Cache, Caches};
use rivven_operator::k8s::pod;
use rivven_operator::names;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::server::{Error, Server, accepted};

/// The operator's default cluster domain. Only certificates depend on it.
const DOMAIN: &str = "cluster.local";

/// The namespace and name of a cluster.
pub struct Place<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
}

/// The operator's observer, and the cache writers that must stay alive while it runs.
pub struct Observed {
    pub observer: Observer,
    /// Topics with a replication factor of one.
    pub single: Vec<String>,
    _writers: Vec<Box<dyn Any>>,
}

impl Observed {
    /// Reads a cluster's objects. `stored`: the `RivvenCluster`, if it exists.
    pub async fn of(
        server: &Server,
        place: &Place<'_>,
        stored: Option<&RivvenCluster>,
    ) -> Result<Self, Error> {
        let mut writers = Vec::new();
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
        let typed_pods: Vec<Pod> = pods
            .iter()
            .filter_map(|pod| serde_json::from_value(pod.clone()).ok())
            .collect();
        let caches = Caches {
            stateful_sets: cache(stateful_sets, &mut writers)?,
            services: cache(services, &mut writers)?,
            config_maps: cache(config_maps, &mut writers)?,
            budgets: cache(budgets, &mut writers)?,
            policies: cache(policies, &mut writers)?,
            ingresses: cache(ingresses, &mut writers)?,
            pods: cache(pods, &mut writers)?,
            claims: cache(claims, &mut writers)?,
            ..Caches::default()
        };
        let brokers = Brokers::new(Access::Nobody);
        if let Some(cluster) = stored {
            say_again(&brokers, place, cluster, &typed_pods, &topics).await;
        }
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
        let observer =
            Observer::new(server.client.clone(), caches, brokers, DOMAIN.to_owned()).plan_only();
        Ok(Self {
            observer,
            single,
            _writers: writers,
        })
    }

    /// The last spec that the operator accepted, if the cluster has a StatefulSet.
    pub fn accepted(&self, cluster: &RivvenCluster) -> Option<RivvenClusterSpec> {
        let sets = &self.observer.caches().stateful_sets;
        let set = sets.get(
            &cluster.namespace()?,
            &names::stateful_set(&cluster.name_any()),
        )?;
        accepted(&*set, cluster)
    }
}

fn cache<K>(objects: Vec<Value>, writers: &mut Vec<Box<dyn Any>>) -> Result<Cache<K>, Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (reader, mut writer) = store::<K>();
    writer.apply_watcher_event(&Event::Init);
    for object in objects {
        let object = serde_json::from_value(object)
            .map_err(|error| Error::Usage(format!("{}: {error}", K::kind(&()))))?;
        writer.apply_watcher_event(&Event::InitApply(object));
    }
    writer.apply_watcher_event(&Event::InitDone);
    writers.push(Box::new(writer));
    let mut cache = Cache::default();
    cache.add(None, reader);
    Ok(cache)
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

/// Fills `brokers` with reports that are reconstructed from the cluster's status.
async fn say_again(
    brokers: &Brokers,
    place: &Place<'_>,
    cluster: &RivvenCluster,
    pods: &[Pod],
    topics: &[RivvenTopic],
) {
    let Some(status) = &cluster.status else {
        return;
    };
    let ordinals: BTreeSet<u32> = status
        .brokers
        .iter()
        .filter(|b| b.revision.is_some())
        .map(|b| b.ordinal)
        .collect();
    let is_formed = cluster.annotations().get(names::FORMED) == cluster.uid().as_ref();
    let partitions = Partitions::Known(partitions(topics, &ordinals).into());
    for reported in &status.brokers {
        let pod = pods.iter().find(|pod| pod.name_any() == reported.name);
        let (Some(container_id), Some(version)) =
            (pod.and_then(pod::container_id), &reported.version)
        else {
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
        let address = BrokerAddress {
            namespace: place.namespace.to_owned(),
            pod: names::pod(place.name, reported.ordinal),
            host: names::host(place.name, place.namespace, reported.ordinal, DOMAIN),
            client_port: names::CLIENT_PORT,
            api_port: names::API_PORT,
            tls: None,
            logins: Vec::new(),
        };
        brokers
            .assume(&address, container_id, answer, partitions.clone())
            .await;
    }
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
