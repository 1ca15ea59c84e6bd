//! Third stage: what the brokers say.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use kube::ResourceExt;
use rivven_fsm::cluster as fsm;

use super::external::external_access;
use super::stored::Stored;
use crate::broker::{BrokerAddress, Freshness, Inquiry, Member, Token};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::auth_secret::{AuthSecret, read_auth_secret};
use crate::shared::brokers::{broker_address, broker_pod};
use crate::shared::credentials::{Credentials, credentials_for};

/// What the brokers of a cluster say, and how they are reached.
pub(super) struct Reported {
    /// Every broker that should exist by the running spec, or of which a pod or a claim does.
    pub(super) brokers: Vec<fsm::Broker>,
    pub(super) partitions: fsm::Partitions,
    pub(super) credentials: Credentials,
    /// The operator's own Secret. `None`: no broker runs yet, so it was not read.
    pub(super) secret: Option<AuthSecret>,
}

/// How the brokers of one cluster are asked.
struct Question<'a> {
    cluster: ObjectKey<'a>,
    credentials: &'a Credentials,
    /// How old answers may be, as long as every broker is well.
    freshness: Freshness,
    /// The token of the admin API. `None`: the broker runs alone.
    token: Option<&'a Token>,
    /// The revision that pods should have.
    revision: Option<&'a str>,
}

pub(super) async fn query_brokers(observer: &Observer, stored: &Stored<'_>) -> Reported {
    let (cluster, running) = (stored.key, stored.running());
    let mut brokers = list_brokers(&observer.caches, cluster, running.spec.replicas);
    let serves = stored.deletion().is_none() && stored.history.accepted.is_some();
    let secret = if serves {
        Some(read_auth_secret(observer, cluster).await)
    } else {
        None
    };
    let keys = secret.as_ref().and_then(|secret| secret.keys.as_ref());
    let login = keys.and_then(|keys| keys.login.as_ref());
    let credentials = if serves {
        credentials_for(&observer.reader, cluster, &running.spec, login).await
    } else {
        Credentials::default()
    };
    let clusters = running.capabilities().clustering;
    let question = Question {
        cluster,
        credentials: &credentials,
        freshness: stored.freshness(),
        token: keys.map(|keys| &keys.token).filter(|_| clusters),
        revision: stored
            .stateful_set
            .as_ref()
            .and_then(|set| set.update_revision.as_deref()),
    };
    // Without the token, members of a cluster would seem to belong to none.
    if !clusters || question.token.is_some() {
        query_health(observer, &question, running.spec.replicas, &mut brokers).await;
    }
    let replicates = running.as_reported(&brokers).partition_metadata;
    let partitions = if replicates {
        query_partitions(observer, &question, &brokers).await
    } else {
        fsm::Partitions::Unreplicated
    };
    Reported {
        brokers,
        partitions,
        credentials,
        secret,
    }
}

/// Every broker that should exist, or of which a pod or a claim does.
fn list_brokers(caches: &Caches, cluster: ObjectKey<'_>, replicas: u32) -> Vec<fsm::Broker> {
    let belongs = |labels: &BTreeMap<String, String>| {
        labels
            .get(names::CLUSTER)
            .is_some_and(|of| of == cluster.name)
    };
    let pods = caches
        .pods
        .select(cluster.namespace, |pod| belongs(pod.labels()));
    let claims = caches
        .claims
        .select(cluster.namespace, |claim| belongs(claim.labels()));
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

fn cached_broker(caches: &Caches, cluster: ObjectKey<'_>, ordinal: u32) -> fsm::Broker {
    let pod = broker_pod(caches, cluster, ordinal);
    let claim = caches
        .claims
        .get(cluster.namespace, &names::claim(cluster.name, ordinal));
    fsm::Broker {
        ordinal,
        pod: pod.as_deref().map(pod::facts),
        missing: fsm::MissingPod::Expected,
        answer: fsm::Answer::NotAsked,
        claim: claim.map(|claim| pod::claim(&claim, cluster.uid)),
        external: external_access(caches, cluster, ordinal, pod.as_deref()),
    }
}

async fn query_health(
    observer: &Observer,
    question: &Question<'_>,
    replicas: u32,
    brokers: &mut [fsm::Broker],
) {
    let is_settled = |ordinal| {
        brokers
            .iter()
            .any(|broker| broker.ordinal == ordinal && question.is_settled(broker))
    };
    let all_settled = (0..replicas).all(is_settled);
    let freshness = if all_settled {
        question.freshness.min(Freshness::Recent)
    } else {
        Freshness::Recent
    };
    query_each(observer, question, freshness, brokers).await;
    // Answers of different times may contradict each other although every pod is well. Then all
    // brokers are asked anew.
    if freshness == Freshness::Settled && question.token.is_some() && !agree(brokers) {
        query_each(observer, question, Freshness::Recent, brokers).await;
    }
}

/// Asks every broker that can answer. One that is to become a member is asked before its pod is
/// ready, as the pod is not ready before the broker is a member.
async fn query_each(
    observer: &Observer,
    question: &Question<'_>,
    freshness: Freshness,
    brokers: &mut [fsm::Broker],
) {
    let ObjectKey {
        namespace, name, ..
    } = question.cluster;
    let member = &|url: &str| names::ordinal_at(name, namespace, url, &observer.settings.domain);
    let token = question.token;
    let can_answer = |pod: &fsm::Pod| pod.is_up() || (token.is_some() && !pod.terminating);
    let answers = brokers.iter().map(|broker| async move {
        let found = broker_pod(&observer.caches, question.cluster, broker.ordinal);
        let incarnation = found.as_deref().and_then(pod::container_id);
        let (Some(pod), Some(incarnation)) = (
            broker.pod.as_ref().filter(|pod| can_answer(pod)),
            incarnation,
        ) else {
            return fsm::Answer::NotAsked;
        };
        let address = broker_address(
            &observer.settings,
            question.cluster,
            broker.ordinal,
            question.credentials,
        );
        let inquiry = Inquiry {
            freshness,
            token,
            member,
            starts: !pod.is_up(),
        };
        match observer.brokers.ask(&address, incarnation, &inquiry).await {
            fsm::Answer::TokenRefused { .. } => fsm::Answer::TokenRefused {
                remedy: token_remedy(question.cluster),
            },
            answer => answer,
        }
    });
    let answers = join_all(answers).await;
    for (broker, answer) in brokers.iter_mut().zip(answers) {
        broker.answer = answer;
    }
}

/// What the brokers' metadata says of the partitions: the controller's leader is asked, or else
/// any broker that answers.
async fn query_partitions(
    observer: &Observer,
    question: &Question<'_>,
    brokers: &[fsm::Broker],
) -> fsm::Partitions {
    let cluster = question.cluster;
    let refusals = login_refusals(observer, question, brokers).await;
    // Brokers of the newest revision read the newest users. If one of them refuses the
    // operator's login, so would each that restarts from now on. Brokers with earlier users may
    // refuse it, and another broker is asked.
    let is_newest = |pod: &fsm::Pod| Some(pod.revision.as_str()) == question.revision;
    let mut newest = brokers
        .iter()
        .filter(|broker| broker.pod.as_ref().is_some_and(is_newest));
    if let Some((ordinal, why)) = newest.find_map(|broker| refusals.get_key_value(&broker.ordinal))
    {
        return fsm::Partitions::AccessDenied {
            why: format!("{why} (broker {ordinal})"),
        };
    }
    let preference = |broker: &&fsm::Broker| {
        let leads = matches!(broker.answer, fsm::Answer::Reported { leader: true, .. });
        (!refusals.contains_key(&broker.ordinal), leads)
    };
    let asked = brokers
        .iter()
        .filter(|broker| is_healthy(broker))
        .max_by_key(preference);
    let pod = asked.and_then(|broker| broker_pod(&observer.caches, cluster, broker.ordinal));
    let (Some(asked), Some(incarnation)) = (asked, pod.as_deref().and_then(pod::container_id))
    else {
        return fsm::Partitions::Unknown {
            why: "no broker answers".to_owned(),
        };
    };
    let mut running = brokers.iter().filter(|broker| broker.pod.is_some());
    let all_settled = running.all(|broker| is_healthy(broker) && question.is_settled(broker));
    let freshness = if all_settled {
        question.freshness
    } else {
        question.freshness.max(Freshness::Recent)
    };
    let address = broker_address(
        &observer.settings,
        cluster,
        asked.ordinal,
        question.credentials,
    );
    let ordinal = |node: &str| names::ordinal(cluster.name, node);
    observer
        .brokers
        .partitions(&address, incarnation, freshness, ordinal)
        .await
}

/// Which brokers refuse the operator's login, where there are users, and in what words.
async fn login_refusals(
    observer: &Observer,
    question: &Question<'_>,
    brokers: &[fsm::Broker],
) -> BTreeMap<u32, String> {
    let mut refusals = BTreeMap::new();
    if question.credentials.logins.is_empty() {
        return refusals;
    }
    for broker in brokers {
        let pod = broker_pod(&observer.caches, question.cluster, broker.ordinal);
        let Some(incarnation) = pod.as_deref().and_then(pod::container_id) else {
            continue;
        };
        let address = broker_address(
            &observer.settings,
            question.cluster,
            broker.ordinal,
            question.credentials,
        );
        let refusal = observer.brokers.refusal(&address, incarnation).await;
        refusals.extend(refusal.map(|why| (broker.ordinal, why)));
    }
    refusals
}

/// Every broker up to the last of these, by ordinal, as a member of the cluster.
pub(super) fn list_members(
    settings: &Settings,
    cluster: ObjectKey<'_>,
    credentials: &Credentials,
    brokers: &[fsm::Broker],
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

impl Question<'_> {
    /// Whether a broker runs as it should and nobody asked for its restart. Then an old answer of
    /// it will do.
    fn is_settled(&self, broker: &fsm::Broker) -> bool {
        let stays = |pod: &fsm::Pod| {
            pod.is_up() && !pod.restart_asked && Some(pod.revision.as_str()) == self.revision
        };
        broker.pod.as_ref().is_some_and(stays)
    }
}

/// What a person can do about brokers that run with another token than the Secret has.
fn token_remedy(cluster: ObjectKey<'_>) -> String {
    let ObjectKey {
        namespace, name, ..
    } = cluster;
    format!(
        "Secret {} was deleted and made anew: put the former one back, or restart all brokers at once: kubectl delete pods --namespace {namespace} --selector {}={name}",
        names::auth_secret(name),
        names::CLUSTER
    )
}

fn is_healthy(broker: &fsm::Broker) -> bool {
    matches!(broker.answer, fsm::Answer::Reported { healthy: true, .. })
}

/// Whether all brokers that run are healthy, know the same members, and one of them leads.
fn agree(brokers: &[fsm::Broker]) -> bool {
    let running = || brokers.iter().filter(|broker| broker.pod.is_some());
    let answers = running().filter_map(|broker| match &broker.answer {
        fsm::Answer::Reported {
            healthy: true,
            leader,
            membership,
            ..
        } => Some((*leader, membership)),
        _ => None,
    });
    let answers: Vec<_> = answers.collect();
    answers.len() == running().count()
        && answers.iter().filter(|(leads, _)| *leads).count() == 1
        && answers.windows(2).all(|pair| pair[0].1 == pair[1].1)
}
