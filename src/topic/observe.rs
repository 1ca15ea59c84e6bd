//! A topic, and the cluster that another object refers to, as they were seen.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource, ResourceExt};
use rivven_fsm::topic::{self as fsm, Acls};

use crate::api::RivvenTopic;
use crate::broker::{self, BrokerAddress, Token, TopicState, capabilities_of};
use crate::k8s::caches::Caches;
use crate::k8s::caches::progress::describe_scope;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_finalizer;
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;
use crate::shared::auth_secret::read_auth_secret;
use crate::shared::brokers::admin_broker;
use crate::shared::cluster_ref::{resolve_cluster, unreadable_scopes};
use crate::shared::topic_owner::{older_duplicate, successor};
use crate::shared::{acls, canary};

/// What was seen of a topic, and where the steps that may follow go.
pub struct TopicView {
    /// What decisions are made from.
    pub observation: fsm::Observation,
    /// The broker that is asked, and which start of it: the controller's leader, where there is
    /// one.
    pub broker: Option<(BrokerAddress, String)>,
    /// Name of the cluster, by which its brokers have their node ids.
    pub cluster: String,
    /// The cluster, on which is told what many of its topics have in common.
    pub among: Option<ObjectReference>,
    /// The token of the brokers' admin API.
    pub token: Option<Token>,
    /// What the broker said of the topic, if it has one of the name.
    pub state: Option<Arc<TopicState>>,
}

/// A cluster that is Ready, as one of its topics deals with it.
struct ReadyCluster<'a> {
    uid: &'a str,
    replicates: bool,
    broker: Option<(BrokerAddress, String)>,
    token: Option<Token>,
}

/// Looks at a topic in the phase `recorded`: that of its status, or one that it passed through
/// since and that was not written.
pub(crate) async fn observe_topic(
    observer: &Observer,
    topic: &RivvenTopic,
    recorded: Option<rivven_fsm::Phase>,
) -> TopicView {
    let (requested, older) = (topic.requested(), older_duplicate(&observer.caches, topic));
    let reference = &topic.spec.cluster_ref;
    let namespace = topic.namespace().unwrap_or_default();
    let (home, cluster_name) = reference.target(&namespace);
    let cluster = resolve_cluster(&observer.caches, &namespace, reference);
    let ready = ready_cluster(observer, home, cluster_name, &cluster).await;
    let is_asked = requested.problems.is_empty() && older.is_none();
    let (reported, state) = match &ready {
        Some(ready) if is_asked => describe_topic(observer, topic, &requested.topic, ready).await,
        _ => (fsm::Reported::NotAsked, None),
    };
    let acls = if ready.is_some() {
        acl_state(&observer.caches, topic)
    } else {
        fsm::Acls::None
    };
    let (broker, token) = ready
        .map(|ready| (ready.broker, ready.token))
        .unwrap_or_default();
    let deletion = topic.metadata.deletion_timestamp.as_ref();
    let observation = fsm::Observation {
        recorded,
        deletion: deletion.map(|at| fsm::Deletion {
            requested_at: pod::time(at),
            delete_topic: topic.spec.delete_on_remove,
        }),
        finalizer: has_finalizer(topic),
        mark: topic.annotations().get(names::TOPIC_MARK).cloned(),
        adopt: topic
            .annotations()
            .get(names::ADOPT_TOPIC)
            .is_some_and(|value| value == "true"),
        adoptable: home == namespace
            || is_adoptable(&observer.caches, home, cluster_name, &topic.topic_name()),
        unread: unreadable_scopes::<RivvenTopic>(&observer.caches, home, cluster_name)
            .first()
            .map(describe_scope),
        requested,
        cluster,
        older,
        heir: deletion.and_then(|_| successor(&observer.caches, topic)),
        reported,
        acls,
    };
    let among = observer
        .caches
        .clusters
        .get(home, cluster_name)
        .map(|cluster| cluster.object_ref(&()));
    TopicView {
        observation,
        broker,
        cluster: cluster_name.to_owned(),
        among,
        token,
        state,
    }
}

async fn ready_cluster<'a>(
    observer: &Observer,
    home: &str,
    name: &str,
    cluster: &'a fsm::Cluster,
) -> Option<ReadyCluster<'a>> {
    let fsm::Cluster::Ready {
        uid,
        replicates,
        brokers,
        ..
    } = cluster
    else {
        return None;
    };
    let key = ObjectKey {
        namespace: home,
        name,
        uid,
    };
    let keys = read_auth_secret(observer, key).await.keys;
    let broker = admin_broker(observer, key, *brokers, keys.as_ref()).await;
    Some(ReadyCluster {
        uid,
        replicates: *replicates,
        broker,
        token: keys.map(|keys| keys.token),
    })
}

/// What the broker says of a topic.
async fn describe_topic(
    observer: &Observer,
    topic: &RivvenTopic,
    name: &str,
    cluster: &ReadyCluster<'_>,
) -> (fsm::Reported, Option<Arc<TopicState>>) {
    let Some((address, incarnation)) = &cluster.broker else {
        return (fsm::Reported::NotAsked, None);
    };
    if let Some(why) = Box::pin(canary::blocks_topic_changes(
        observer,
        &address.namespace,
        &topic.spec.cluster_ref.name,
    ))
    .await
    {
        return (fsm::Reported::Unknown { why }, None);
    }
    let (replicates, token) = (cluster.replicates, cluster.token.as_ref());
    let mark = topic.annotations().get(names::TOPIC_MARK);
    // Without a mark the operator never asked the broker to make it for this object.
    let tried = mark.is_some();
    let state = match observer
        .brokers
        .describe_topic(address, incarnation, name, replicates, tried, token)
        .await
    {
        Ok(Some(state)) => state,
        Ok(None) => return (fsm::Reported::Absent, None),
        Err(error) => {
            return (
                fsm::Reported::Unknown {
                    why: error.to_string(),
                },
                None,
            );
        }
    };
    let made_at = topic
        .annotations()
        .get(names::TOPIC_MADE_AT)
        .and_then(|at| at.parse().ok());
    let is_made_here = mark.is_some_and(|mark| mark == cluster.uid);
    let left_over = match made_at.filter(|_| is_made_here && !replicates) {
        Some(made_at) => {
            observer
                .brokers
                .leftover_records(address, incarnation, (name, state.partitions), made_at)
                .await
        }
        None => Ok(Vec::new()),
    };
    let reported = match left_over {
        Ok(none) if none.is_empty() => fsm::Reported::Present {
            partitions: state.partitions,
            // A broker that runs alone holds one copy of each partition.
            replication: if replicates {
                state.replication
            } else {
                Some(1)
            },
            config: (*state.config).clone(),
        },
        Ok(offsets) => fsm::Reported::LeftOver { offsets },
        Err(error) => fsm::Reported::Unknown {
            why: error.to_string(),
        },
    };
    (reported, Some(state))
}

/// Whether the owner of a cluster lets objects of other namespaces take over a topic. Who has
/// named none gives them all, as earlier releases did.
fn is_adoptable(caches: &Caches, home: &str, cluster: &str, topic: &str) -> bool {
    let found = caches.clusters.get(home, cluster);
    let named = found.as_ref().and_then(|found| {
        found
            .0
            .as_ref()
            .ok()?
            .annotations()
            .get(names::ADOPTABLE_TOPICS)
    });
    named.is_none_or(|named| named.split(',').any(|name| name.trim() == topic))
}

/// Whether the access rules of a topic whose cluster is Ready are in force.
pub(super) fn acl_state(caches: &Caches, topic: &RivvenTopic) -> Acls {
    let own = topic.namespace().unwrap_or_default();
    let (home, cluster_name) = topic.spec.cluster_ref.target(&own);
    let found = caches.clusters.get(home, cluster_name);
    let Some(cluster) = found.as_ref().and_then(|found| found.0.as_ref().ok()) else {
        return Acls::None;
    };
    if topic.spec.acls.is_empty() {
        return Acls::None;
    }
    let (map, name) = (
        caches
            .config_maps
            .get(home, &names::config_map(cluster_name)),
        topic.topic_name(),
    );
    match map
        .as_ref()
        .and_then(|map| map.data.as_ref()?.get(names::ACLS_KEY))
    {
        Some(file) if acls::entries_of(file, &name) == acls::entries(&name, &topic.spec.acls) => {
            Acls::Written
        }
        Some(file) if file.starts_with(acls::TOO_MANY) => Acls::TooMany,
        Some(_) => Acls::Missing,
        None => {
            let version = cluster
                .status
                .as_ref()
                .and_then(|status| status.version.as_deref())
                .unwrap_or_default();
            let annotation = cluster
                .annotations()
                .get(broker::capabilities::ANNOTATION)
                .map(String::as_str);
            let able = capabilities_of(version, cluster.spec.replicas, annotation);
            match (able.is_ok_and(|able| able.acls), cluster.spec.auth.enabled) {
                (false, _) => Acls::NotSupported,
                (true, false) => Acls::Anybody,
                (true, true) => Acls::Missing,
            }
        }
    }
}
