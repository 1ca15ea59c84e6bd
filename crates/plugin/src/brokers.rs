//! Reads the pods, StatefulSet and zones of a cluster's brokers.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, Node, Pod};
use kube::api::{Api, ListParams};
use kube::{Resource, ResourceExt};
use rivven_operator::annotations::{self, Annotations};
use rivven_operator::names;

use crate::server::{Error, Server};

/// The label of a node's zone.
const ZONE: &str = "topology.kubernetes.io/zone";

/// Whether the proxy in a broker's pod checks logins.
pub(crate) fn checks_logins(pod: &Pod) -> bool {
    pod.annotations().has(annotations::LOGINS)
}

/// Selects the objects of one cluster, or of all clusters.
fn of(cluster: Option<&str>) -> ListParams {
    let any = || names::CLUSTER.to_owned();
    ListParams::default()
        .labels(&cluster.map_or_else(any, |name| format!("{}={name}", names::CLUSTER)))
}

fn api<K>(server: &Server, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(server.client.clone(), namespace),
        None => Api::all(server.client.clone()),
    }
}

/// The pods of brokers. `None` stands for all namespaces, or all clusters.
pub async fn pods(
    server: &Server,
    namespace: Option<&str>,
    cluster: Option<&str>,
) -> Result<Vec<Pod>, Error> {
    let mut pods: Vec<Pod> = api(server, namespace).list(&of(cluster)).await?.items;
    // The pods of restores and image checks have the cluster's label too.
    pods.retain(|pod| {
        let cluster = pod.labels().get(names::CLUSTER);
        cluster.is_some_and(|cluster| names::ordinal(cluster, &pod.name_any()).is_some())
    });
    Ok(pods)
}

/// The pod of one broker.
pub async fn pod(server: &Server, cluster: &str, ordinal: u32) -> Result<Pod, Error> {
    let name = names::pod(cluster, ordinal);
    match server.api::<Pod>().get_opt(&name).await? {
        Some(pod)
            if pod
                .labels()
                .get(names::CLUSTER)
                .is_some_and(|of| of == cluster) =>
        {
            Ok(pod)
        }
        Some(_) => Err(Error::Usage(format!(
            "pod {name} is not a broker of {cluster}"
        ))),
        None => Err(Error::Usage(format!(
            "broker {ordinal} of {cluster} has no pod; see: kubectl rivven status {cluster}"
        ))),
    }
}

/// A container or sidecar of a pod.
pub fn container<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    let spec = pod.spec.as_ref()?;
    let mut all = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    all.find(|container| container.name == name)
}

/// The StatefulSet of each cluster, by its namespace and name.
pub type Sets = BTreeMap<(String, String), StatefulSet>;

/// The StatefulSet of each cluster. `None` means all, as for [`pods`].
pub async fn stateful_sets(
    server: &Server,
    namespace: Option<&str>,
    cluster: Option<&str>,
) -> Result<Sets, Error> {
    let sets = api::<StatefulSet>(server, namespace)
        .list(&of(cluster))
        .await?;
    let key =
        |set: &StatefulSet| Some((set.namespace()?, set.labels().get(names::CLUSTER)?.clone()));
    Ok(sets
        .into_iter()
        .filter_map(|set| Some((key(&set)?, set)))
        .collect())
}

/// The node that a pod is scheduled on.
pub fn node(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

/// The zone, if any, of each node that these pods run on. Omits a node whose zone the user may not read.
pub async fn zones(server: &Server, pods: &[Pod]) -> BTreeMap<String, Option<String>> {
    // Since 1.35, Kubernetes also labels the pod with the zone, which needs no permission to read nodes.
    let on_pod = |pod: &Pod| Some((node(pod)?.clone(), Some(pod.labels().get(ZONE)?.clone())));
    let mut zones: BTreeMap<_, _> = pods.iter().filter_map(on_pod).collect();
    let others: BTreeSet<&String> = pods
        .iter()
        .filter_map(node)
        .filter(|node| !zones.contains_key(*node))
        .collect();
    let nodes = Api::<Node>::all(server.client.clone());
    let asked = join_all(others.iter().map(|node| nodes.get(node))).await;
    zones.extend(
        asked
            .into_iter()
            .flatten()
            .map(|node| (node.name_any(), node.labels().get(ZONE).cloned())),
    );
    zones
}
