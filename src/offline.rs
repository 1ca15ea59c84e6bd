//! Observes a cluster without brokers, watches or Secrets, for `kubectl rivven plan`.

use std::any::Any;
use std::fmt::Debug;

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::reflector::store;
use kube::runtime::watcher::Event;
use kube::{Client, Resource};
use rivven_fsm::cluster::{Observation, Partitions};
use rivven_fsm::facts::Answer;
use rivven_fsm::reconcile::Meta;

use crate::api::RivvenCluster;
use crate::broker::{Access, Brokers};
use crate::cluster::view;
use crate::k8s::caches::{Cache, Caches};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::k8s::status::CommonStatus;
use crate::observer::Observer;
use crate::shared::brokers::{broker_address, broker_pod};
use crate::shared::credentials::Credentials;

/// The operator's default cluster domain. Only certificates depend on it.
const DOMAIN: &str = "cluster.local";

/// The objects that have a cluster's label, and what its brokers are assumed to report.
pub struct Objects {
    pub stateful_sets: Vec<StatefulSet>,
    pub services: Vec<Service>,
    pub config_maps: Vec<ConfigMap>,
    pub budgets: Vec<PodDisruptionBudget>,
    pub policies: Vec<NetworkPolicy>,
    pub ingresses: Vec<Ingress>,
    pub pods: Vec<Pod>,
    pub claims: Vec<PersistentVolumeClaim>,
    /// By ordinal.
    pub answers: Vec<(u32, Answer)>,
    pub partitions: Partitions,
}

pub struct Observed {
    pub observation: Observation,
    /// The hash of the requested spec's pod template.
    pub template: String,
}

/// Writes nothing. The `client` only reads what the objects refer to.
pub async fn observe_cluster(
    client: Client,
    objects: &Objects,
    cluster: &RivvenCluster,
    now: DateTime<Utc>,
) -> Result<Observed, String> {
    let mut writers = Vec::new();
    let caches = Caches {
        stateful_sets: cache(&objects.stateful_sets, &mut writers),
        services: cache(&objects.services, &mut writers),
        config_maps: cache(&objects.config_maps, &mut writers),
        budgets: cache(&objects.budgets, &mut writers),
        policies: cache(&objects.policies, &mut writers),
        ingresses: cache(&objects.ingresses, &mut writers),
        pods: cache(&objects.pods, &mut writers),
        claims: cache(&objects.claims, &mut writers),
        ..Caches::default()
    };
    let brokers = Brokers::new(Access::Nobody);
    let observer = Observer::new(client, caches, brokers, DOMAIN.to_owned()).plan_only();
    let key = ObjectKey::of(cluster);
    for (ordinal, answer) in &objects.answers {
        let pod = broker_pod(&observer.caches, key, *ordinal);
        if let Some(container) = pod.as_deref().and_then(pod::container_id) {
            let address =
                broker_address(&observer.settings, key, *ordinal, &Credentials::default());
            let (answer, partitions) = (answer.clone(), objects.partitions.clone());
            observer
                .brokers
                .assume(&address, container, answer, partitions)
                .await;
        }
    }
    let meta = Meta {
        namespace: key.namespace.to_owned(),
        name: key.name.to_owned(),
        uid: key.uid.to_owned(),
        now,
        last_phase: cluster.phase(),
        ..Meta::default()
    };
    let view = Box::pin(view::observe(&observer, cluster, meta)).await;
    let view = view.map_err(|error| error.to_string())?;
    Ok(Observed {
        observation: view.observation,
        template: view.template,
    })
}

/// A cache works only while its writer lives.
fn cache<K>(objects: &[K], writers: &mut Vec<Box<dyn Any>>) -> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
{
    let (reader, mut writer) = store::<K>();
    let listed = objects.iter().cloned().map(Event::InitApply);
    for event in [Event::Init]
        .into_iter()
        .chain(listed)
        .chain([Event::InitDone])
    {
        writer.apply_watcher_event(&event);
    }
    writers.push(Box::new(writer));
    let mut cache = Cache::default();
    cache.add(None, reader);
    cache
}
