//! Queries the brokers for their health, membership and partitions.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::{cluster as fsm, facts};

use super::cluster::LiveCluster;
use super::external::external_access;
use crate::broker::{BrokerAddress, Freshness, Inquiry, Member, Token};
use crate::k8s::admitted::Admitted;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_label;
use crate::k8s::pod;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::auth_secret::{AuthSecret, read_auth_secret};
use crate::shared::brokers::{broker_address, broker_pod};
use crate::shared::credentials::{Credentials, credentials_for};

/// The state that the brokers report, and the credentials to reach them.
pub(crate) struct BrokerReports {
    /// Every broker that the running spec requires, or that has a pod or a claim.
    pub(crate) brokers: Vec<facts::Broker>,
    pub(crate) partitions: fsm::Partitions,
    pub(crate) credentials: Credentials,
    /// The auth Secret. `None`: not read, because no spec is accepted or the cluster is deleted.
    pub(crate) secret: Option<AuthSecret>,
}

impl BrokerReports {
    /// Returns the version that the first broker reports.
    pub(crate) fn version(&self) -> Option<&str> {
        self.brokers.first()?.version()
    }
}

/// The parameters of all requests to the brokers of one cluster.
struct Query<'a> {
    observer: &'a Observer,
    cluster: ObjectKey<'a>,
    credentials: &'a Credentials,
    /// The maximum age of cached responses while every broker is healthy.
    freshness: Freshness,
    /// The token of the admin API. `None`: the broker is standalone, or the token is unknown.
    token: Option<&'a Token>,
    /// The revision that pods should have.
    revision: Option<&'a str>,
}

pub(crate) async fn query_brokers(observer: &Observer, live: &LiveCluster<'_>) -> BrokerReports {
    let (cluster, running) = (live.key, live.running());
    let mut brokers = list_brokers(&observer.caches, cluster, running.spec.replicas);
    if let Some(admitted) = live.own_set().and_then(Admitted::of)
        && let Some(current) = live.desired_revision()
    {
        for pod in brokers
            .iter_mut()
            .flat_map(|it| &mut it.pod)
            .filter(|it| admitted.pods.contains(&it.uid))
        {
            current.clone_into(&mut pod.revision);
        }
    }
    let serves = live.deletion().is_none() && live.history.accepted.is_some();
    // Secrets are not watched, so the kubelet is the first to notice that this one is deleted.
    let name = names::auth_secret(cluster.name);
    let lacks_secret = |pod: &facts::Pod| matches!(&pod.container, facts::Container::Waiting { message, .. } if message.contains(&name));
    if brokers.iter().flat_map(|it| &it.pod).any(lacks_secret) {
        observer.reader.cache.remove(&cluster.cache_key(&name));
    }
    let secret = if serves {
        Some(read_auth_secret(observer, cluster).await)
    } else {
        None
    };
    let keys = secret.as_ref().and_then(|secret| secret.keys.as_ref());
    let login = keys.and_then(|keys| keys.login.as_ref());
    let credentials = if serves {
        credentials_for(observer, cluster, &running.spec, login).await
    } else {
        Credentials::default()
    };
    let clustering = running.capabilities().clustering;
    let query = Query {
        observer,
        cluster,
        credentials: &credentials,
        freshness: live.freshness(),
        token: keys.map(|keys| &keys.token).filter(|_| clustering),
        revision: live.desired_revision(),
    };
    // Without the token, members of a cluster would seem to belong to none.
    if !clustering || query.token.is_some() {
        query_health(&query, running.spec.replicas, &mut brokers).await;
    }
    let replicates = running.as_reported(&brokers).partition_metadata;
    let partitions = if replicates {
        query_partitions(&query, &brokers).await
    } else {
        fsm::Partitions::Unreplicated
    };
    BrokerReports {
        brokers,
        partitions,
        credentials,
        secret,
    }
}

/// Returns every broker that should exist, or that has a pod or a claim.
fn list_brokers(caches: &Caches, cluster: ObjectKey<'_>, replicas: u32) -> Vec<facts::Broker> {
    let belongs = |meta: &ObjectMeta| has_label(meta, names::CLUSTER, cluster.name);
    let pods = caches.pods.select_by_metadata(cluster.namespace, belongs);
    let claims = caches.claims.select_by_metadata(cluster.namespace, belongs);
    let mut ordinals: BTreeSet<u32> = (0..replicas).collect();
    ordinals.extend(
        pods.iter()
            .filter_map(|pod| names::ordinal(cluster.name, &pod.name_any())),
    );
    ordinals.extend(claims.iter().filter_map(|claim| {
        let name = claim.name_any();
        names::ordinal(cluster.name, name.strip_prefix("data-")?)
    }));
    ordinals
        .into_iter()
        .map(|ordinal| cached_broker(caches, cluster, ordinal))
        .collect()
}

fn cached_broker(caches: &Caches, cluster: ObjectKey<'_>, ordinal: u32) -> facts::Broker {
    let pod = broker_pod(caches, cluster, ordinal);
    let claim = caches
        .claims
        .get(cluster.namespace, &names::claim(cluster.name, ordinal));
    facts::Broker {
        ordinal,
        pod: pod.as_deref().map(pod::facts),
        missing: facts::MissingPod::Expected,
        answer: facts::Answer::NotAsked,
        claim: claim.map(|claim| pod::claim(&claim, cluster.uid)),
        external: external_access(caches, cluster, ordinal, pod.as_deref()),
    }
}

async fn query_health(query: &Query<'_>, replicas: u32, brokers: &mut [facts::Broker]) {
    let is_settled = |ordinal| {
        brokers
            .iter()
            .any(|broker| broker.ordinal == ordinal && query.is_settled(broker))
    };
    let all_settled = (0..replicas).all(is_settled);
    let freshness = if all_settled {
        query.freshness.min(Freshness::Recent)
    } else {
        Freshness::Recent
    };
    query_each(query, freshness, brokers).await;
    // Cached responses of different ages can disagree even if all pods are healthy. Refresh them.
    if freshness == Freshness::Settled && query.token.is_some() && !agree(brokers) {
        query_each(query, Freshness::Recent, brokers).await;
    }
}

/// Queries every broker that can respond. A joining broker is queried before its pod is ready,
/// because the pod becomes ready only once the broker is a member.
async fn query_each(query: &Query<'_>, freshness: Freshness, brokers: &mut [facts::Broker]) {
    let (observer, cluster) = (query.observer, query.cluster);
    let (namespace, name) = (cluster.namespace, cluster.name);
    let member = &|url: &str| names::ordinal_at(name, namespace, url, &observer.settings.domain);
    let token = query.token;
    let responses = brokers.iter().map(|broker| async move {
        let found = broker_pod(&observer.caches, cluster, broker.ordinal);
        let container = found.as_deref().and_then(pod::container_id);
        let takes_clients = found.as_deref().is_some_and(pod::takes_clients);
        let can_respond = |pod: &facts::Pod| takes_clients || (token.is_some() && !pod.terminating);
        let (Some(pod), Some(container)) = (
            broker.pod.as_ref().filter(|pod| can_respond(pod)),
            container,
        ) else {
            return facts::Answer::NotAsked;
        };
        let address = query.address(broker.ordinal);
        let inquiry = Inquiry {
            freshness,
            token,
            member,
            starts: !pod.is_up(),
        };
        match observer.brokers.ask(&address, container, &inquiry).await {
            facts::Answer::TokenRefused { .. } => facts::Answer::TokenRefused {
                remedy: token_remedy(query.cluster),
            },
            answer => answer,
        }
    });
    let responses = join_all(responses).await;
    for (broker, answer) in brokers.iter_mut().zip(responses) {
        broker.answer = answer;
    }
}

/// Reads partition metadata from the controller leader, or else from any healthy broker.
async fn query_partitions(query: &Query<'_>, brokers: &[facts::Broker]) -> fsm::Partitions {
    let (observer, cluster) = (query.observer, query.cluster);
    let refusals = login_refusals(query, brokers).await;
    // Brokers on the newest revision have the newest users. If one refuses the operator's login, so
    // would every broker after a restart. If an older broker refuses it, another is queried.
    let is_newest = |pod: &facts::Pod| Some(pod.revision.as_str()) == query.revision;
    let mut newest = brokers
        .iter()
        .filter(|broker| broker.pod.as_ref().is_some_and(is_newest));
    if let Some((ordinal, why)) = newest.find_map(|broker| refusals.get_key_value(&broker.ordinal))
    {
        return fsm::Partitions::AccessDenied {
            why: format!("{why} (broker {ordinal})"),
        };
    }
    let preference =
        |it: &&facts::Broker| (!refusals.contains_key(&it.ordinal), it.leads_controller());
    let target = brokers
        .iter()
        .filter(|broker| broker.reports_healthy())
        .max_by_key(preference);
    let pod = target.and_then(|broker| broker_pod(&observer.caches, cluster, broker.ordinal));
    let (Some(target), Some(container)) = (target, pod.as_deref().and_then(pod::container_id))
    else {
        return fsm::Partitions::Unknown {
            why: "no broker answers".to_owned(),
        };
    };
    let mut running = brokers.iter().filter(|broker| broker.pod.is_some());
    let all_settled = running.all(|broker| broker.reports_healthy() && query.is_settled(broker));
    let freshness = if all_settled {
        query.freshness
    } else {
        query.freshness.max(Freshness::Recent)
    };
    let address = query.address(target.ordinal);
    let ordinal = |node: &str| names::ordinal(cluster.name, node);
    observer
        .brokers
        .partitions(&address, container, freshness, ordinal)
        .await
}

/// Returns the error of each broker that refuses the operator's login, by ordinal.
async fn login_refusals(query: &Query<'_>, brokers: &[facts::Broker]) -> BTreeMap<u32, String> {
    let mut refusals = BTreeMap::new();
    if query.credentials.logins.is_empty() {
        return refusals;
    }
    for broker in brokers {
        let pod = broker_pod(&query.observer.caches, query.cluster, broker.ordinal);
        let Some(container) = pod.as_deref().and_then(pod::container_id) else {
            continue;
        };
        let address = query.address(broker.ordinal);
        let refusal = query.observer.brokers.refusal(&address, container).await;
        refusals.extend(refusal.map(|why| (broker.ordinal, why)));
    }
    refusals
}

/// Returns the member and the address for every ordinal up to the highest in `brokers`.
pub(crate) fn list_members(
    settings: &Settings,
    cluster: ObjectKey<'_>,
    credentials: &Credentials,
    brokers: &[facts::Broker],
) -> Vec<(Member, BrokerAddress)> {
    let member = |ordinal| Member {
        node_id: names::pod(cluster.name, ordinal),
        addr: names::api_url(
            cluster.name,
            cluster.namespace,
            ordinal,
            &settings.domain,
            credentials.tls.is_some(),
        ),
    };
    let end = brokers
        .iter()
        .map(|broker| broker.ordinal + 1)
        .max()
        .unwrap_or(0);
    (0..end)
        .map(|ordinal| {
            (
                member(ordinal),
                broker_address(settings, cluster, ordinal, credentials),
            )
        })
        .collect()
}

impl Query<'_> {
    fn address(&self, ordinal: u32) -> BrokerAddress {
        let settings = &self.observer.settings;
        broker_address(settings, self.cluster, ordinal, self.credentials)
    }

    /// Returns true if a cached response suffices: the pod is up, current and not due to restart.
    fn is_settled(&self, broker: &facts::Broker) -> bool {
        let stays = |pod: &facts::Pod| {
            pod.is_up() && !pod.restart_asked && Some(pod.revision.as_str()) == self.revision
        };
        broker.pod.as_ref().is_some_and(stays)
    }
}

/// Returns the advice for users when the brokers' token differs from the one in the Secret.
fn token_remedy(cluster: ObjectKey<'_>) -> String {
    let ObjectKey {
        namespace, name, ..
    } = cluster;
    format!(
        "Secret {} was deleted and recreated: restore the old one, or restart all brokers at once: kubectl delete pods --namespace {namespace} --selector {}={name}",
        names::auth_secret(name),
        names::CLUSTER
    )
}

/// Returns true if all running brokers are healthy, report the same members and have one leader.
fn agree(brokers: &[facts::Broker]) -> bool {
    let running = || brokers.iter().filter(|broker| broker.pod.is_some());
    let responses = running().filter_map(|broker| match &broker.answer {
        facts::Answer::Reported {
            healthy: true,
            leader,
            membership,
            ..
        } => Some((*leader, membership)),
        _ => None,
    });
    let responses: Vec<_> = responses.collect();
    responses.len() == running().count()
        && responses.iter().filter(|(leads, _)| *leads).count() == 1
        && responses.windows(2).all(|pair| pair[0].1 == pair[1].1)
}
