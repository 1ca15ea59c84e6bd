//! A topic, and the cluster that another object refers to, as they were seen.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource, ResourceExt};
use rivven_fsm::{Reason, topic as fsm};

use super::acls::acl_state;
use super::caches::progress::{Scope, place};
use super::cluster::brokers::{broker_address, broker_pod};
use super::credentials::running_credentials;
use super::key::ClusterKey;
use super::live::{Keys, read_auth_secret};
use super::{Observer, canary, pod};
use crate::api::{ClusterRef, Phase, RivvenCluster, RivvenClusterStatus, RivvenTopic};
use crate::broker::capabilities::ANNOTATION;
use crate::broker::{
    BrokerAddress, Freshness, Inquiry, Token, TopicState, as_reported, capabilities,
};
use crate::names;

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
    let (requested, older) = (topic.requested(), older_duplicate(observer, topic));
    let reference = &topic.spec.cluster_ref;
    let namespace = topic.namespace().unwrap_or_default();
    let (home, cluster_name) = reference.target(&namespace);
    let cluster = resolve_cluster(observer, &namespace, reference);
    let ready = ready_cluster(observer, home, cluster_name, &cluster).await;
    let is_asked = requested.problems.is_empty() && older.is_none();
    let (reported, state) = match &ready {
        Some(ready) if is_asked => describe_topic(observer, topic, &requested.topic, ready).await,
        _ => (fsm::Reported::NotAsked, None),
    };
    let acls = if ready.is_some() {
        acl_state(observer, topic)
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
        finalizer: topic
            .finalizers()
            .iter()
            .any(|name| name == names::FINALIZER),
        mark: topic.annotations().get(names::TOPIC_MARK).cloned(),
        adopt: topic
            .annotations()
            .get(names::ADOPT_TOPIC)
            .is_some_and(|value| value == "true"),
        adoptable: home == namespace
            || is_adoptable(observer, home, cluster_name, &topic.topic_name()),
        unread: unreadable_scopes::<RivvenTopic>(observer, home, cluster_name)
            .first()
            .map(place),
        requested,
        cluster,
        older,
        heir: deletion.and_then(|_| successor(observer, topic)),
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
    let key = ClusterKey {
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
    if let Some(why) = Box::pin(canary::obstacle(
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
                .left_over(address, incarnation, (name, state.partitions), made_at)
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

/// The cluster that an object in `namespace` refers to.
pub(super) fn resolve_cluster(
    observer: &Observer,
    namespace: &str,
    reference: &ClusterRef,
) -> fsm::Cluster {
    let home = reference.target(namespace).0;
    // What the cache has of it may be outdated.
    if let Some(scope) = observer.caches.progress.unread_in::<RivvenCluster>(home) {
        return fsm::Cluster::Unknown {
            why: format!("the operator cannot read {}", place(&scope)),
        };
    }
    let Some(found) = observer.caches.clusters.get(home, &reference.name) else {
        return fsm::Cluster::Missing;
    };
    let not_ready = |phase: Phase| fsm::Cluster::NotReady {
        uid: found.meta().uid.clone().unwrap_or_default(),
        phase: phase.into(),
    };
    let Ok(cluster) = &found.0 else {
        return not_ready(Phase::Pending);
    };
    if !allows(cluster, namespace) {
        return fsm::Cluster::NotAllowed;
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return fsm::Cluster::Terminating;
    }
    match &cluster.status {
        Some(status) if serves(status) => {
            // As the brokers report it: the spec's version is what somebody wished for. In a
            // rollout that waits there may be two.
            let versions = status.version.as_deref().unwrap_or_default().split(',');
            let said = cluster.annotations().get(ANNOTATION).map(String::as_str);
            let able = as_reported(capabilities(""), "", versions, said);
            fsm::Cluster::Ready {
                uid: cluster.uid().unwrap_or_default(),
                replicates: able.partition_metadata,
                brokers: status.ready_replicas.unwrap_or(0).min(names::MOST_ORDINALS),
            }
        }
        status => not_ready(
            status
                .as_ref()
                .and_then(|status| status.phase)
                .unwrap_or(Phase::Pending),
        ),
    }
}

/// The controller's leader, or else the first broker that runs.
pub(super) async fn admin_broker(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    brokers: u32,
    keys: Option<&Keys>,
) -> Option<(BrokerAddress, String)> {
    let credentials =
        running_credentials(observer, cluster, keys.and_then(|keys| keys.login.as_ref())).await;
    let running = |ordinal| {
        let pod = broker_pod(observer, cluster, ordinal)?;
        Some((
            broker_address(observer, cluster, ordinal, &credentials),
            pod::incarnation(&pod)?.to_owned(),
        ))
    };
    let running: Vec<(BrokerAddress, String)> = (0..brokers.min(names::MOST_ORDINALS))
        .filter_map(running)
        .collect();
    let member =
        |url: &str| names::ordinal_at(cluster.name, cluster.namespace, url, &observer.domain);
    let token = keys.map(|keys| &keys.token);
    // Another broker may lead since they were asked. That shows when the one before refuses a
    // request: then no answer tells of a leader any more, and all brokers are asked anew.
    for freshness in [Freshness::Settled, Freshness::Recent] {
        let inquiry = Inquiry {
            freshness,
            token,
            member: &member,
            starts: false,
        };
        // Without the token, members of a cluster would seem to belong to none, also to whoever
        // asks next.
        for (address, incarnation) in running
            .iter()
            .filter(|_| running.len() > 1 && token.is_some())
        {
            // The future is large, and seldom does more than look up an earlier answer.
            let answer = Box::pin(observer.brokers.ask(address, incarnation, &inquiry)).await;
            if matches!(
                answer,
                rivven_fsm::cluster::Answer::Reported { leader: true, .. }
            ) {
                return Some((address.clone(), incarnation.clone()));
            }
        }
    }
    running.into_iter().next()
}

/// Where objects of a kind may refer to the cluster of this name and cannot be read: that the
/// caches have none there does not mean that there is none.
pub(super) fn unreadable_scopes<K: Resource<DynamicType = ()>>(
    observer: &Observer,
    home: &str,
    cluster: &str,
) -> Vec<Scope> {
    let mut unread = observer.caches.progress.unread::<K>();
    unread.retain(|scope| {
        scope
            .as_ref()
            .is_none_or(|only| may_refer(observer, home, cluster, only))
    });
    unread
}

/// Whether objects of a namespace may refer to the cluster of this name.
pub(super) fn may_refer(observer: &Observer, home: &str, cluster: &str, namespace: &str) -> bool {
    let found = observer.caches.clusters.get(home, cluster);
    found.is_some_and(|found| {
        found
            .0
            .as_ref()
            .is_ok_and(|cluster| allows(cluster, namespace))
    })
}

/// Whether the owner of a cluster lets objects of other namespaces take over a topic. Who has
/// named none gives them all, as earlier releases did.
fn is_adoptable(observer: &Observer, home: &str, cluster: &str, topic: &str) -> bool {
    let found = observer.caches.clusters.get(home, cluster);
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

/// Whether an object has the say about a topic of this cluster: it made or adopted the topic
/// there, may still refer to the cluster, and no older object is about the topic.
pub(super) fn manages_topic(
    observer: &Observer,
    topic: &RivvenTopic,
    cluster: &RivvenCluster,
) -> bool {
    made_there(topic, cluster)
        && allows(cluster, &topic.namespace().unwrap_or_default())
        && older_duplicate(observer, topic).is_none()
}

/// The oldest other object that manages the same topic of the same cluster, if it is older than
/// this one.
pub(super) fn older_duplicate(observer: &Observer, topic: &RivvenTopic) -> Option<String> {
    let oldest = duplicates(observer, topic)
        .into_iter()
        .min_by_key(age)
        .filter(|oldest| age(oldest) < age(topic))?;
    Some(format!(
        "{}/{}",
        oldest.namespace().unwrap_or_default(),
        oldest.name_any()
    ))
}

/// Who takes the topic over when this object goes. Nobody of another namespace gets its records
/// unasked.
fn successor(observer: &Observer, topic: &RivvenTopic) -> Option<fsm::Heir> {
    let mut rivals = duplicates(observer, topic);
    rivals.retain(|rival| rival.namespace() == topic.namespace());
    let heir = rivals.into_iter().min_by_key(age)?;
    Some(fsm::Heir {
        name: heir.name_any(),
        uid: heir.uid().unwrap_or_default(),
    })
}

/// The other objects about the same topic of the same cluster, but those that are being
/// deleted.
fn duplicates(observer: &Observer, topic: &RivvenTopic) -> Vec<RivvenTopic> {
    let key = |t: &RivvenTopic| {
        let own = t.namespace().unwrap_or_default();
        let (home, cluster) = t.spec.cluster_ref.target(&own);
        (home.to_owned(), cluster.to_owned(), t.topic_name())
    };
    let wanted = key(topic);
    observer
        .caches
        .topic_names
        .others(topic)
        .into_iter()
        .filter_map(|(namespace, name)| {
            observer
                .caches
                .topics
                .get(&namespace, &name)?
                .at_least_outline()
        })
        .filter(|other| other.metadata.deletion_timestamp.is_none() && key(other) == wanted)
        // Who may not refer to the cluster manages nothing there.
        .filter(|other| {
            may_refer(
                observer,
                &wanted.0,
                &wanted.1,
                &other.namespace().unwrap_or_default(),
            )
        })
        .collect()
}

/// What the objects about one topic are ordered by. The oldest manages it.
fn age(topic: &RivvenTopic) -> (Option<DateTime<Utc>>, Option<String>) {
    (
        topic.metadata.creation_timestamp.as_ref().map(pod::time),
        topic.uid(),
    )
}

/// Whether a cluster does what its topics and connects ask: it is Ready, or all that it waits for
/// is leave to restart a broker, or a volume that may not grow, with every broker well. That may
/// last for days, and none of them is to wait so long: least of all the deletion of old records,
/// while a disk fills.
pub fn serves(status: &RivvenClusterStatus) -> bool {
    let waits_for = |reasons: &[Reason]| {
        // Also a broker that is down may be held back from its restart.
        status.ready_replicas == status.replicas
            && reasons
                .iter()
                .any(|reason| status.reason.as_deref() == Some(reason.as_str()))
    };
    match status.phase {
        Some(Phase::Ready) => true,
        Some(Phase::Upgrading) => {
            waits_for(&[Reason::OutsideMaintenanceWindow, Reason::EvictionHeld])
        }
        Some(Phase::Scaling) => waits_for(&[Reason::OutsideMaintenanceWindow]),
        Some(Phase::Degraded) => waits_for(&[Reason::VolumeCannotExpand, Reason::QuotaExceeded]),
        _ => false,
    }
}

/// Whether an object made or adopted its topic in this cluster.
pub(super) fn made_there(topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    topic.annotations().get(names::TOPIC_MARK) == cluster.metadata.uid.as_ref()
}

/// Whether objects of a namespace may refer to a cluster.
pub(super) fn allows(cluster: &RivvenCluster, namespace: &str) -> bool {
    let allowed = |name: &String| name == namespace || name == names::EVERY_NAMESPACE;
    cluster.namespace().as_deref() == Some(namespace)
        || cluster.spec.allowed_namespaces.iter().any(allowed)
}
