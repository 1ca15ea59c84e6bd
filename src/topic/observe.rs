//! Observes a topic and the cluster that it refers to.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource, ResourceExt};
use rivven_fsm::access::TopicRules;
use rivven_fsm::topic::{self as fsm, Acls, Adoption, Ownership};
use rivven_fsm::{Cause, Reason};

use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::broker::{BrokerAddress, Token, TopicState, capabilities_of};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_finalizer;
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;
use crate::shared::accepted_spec::accepted_spec;
use crate::shared::access::{state, tenants, topics};
use crate::shared::auth_secret::read_auth_secret;
use crate::shared::brokers::admin_broker;
use crate::shared::cluster_ref::{allows, place_of_unknown_topics, resolve_cluster};
use crate::shared::topic_owner::{manages_topic, ownership};
use crate::shared::{acls, canary, connect_topics, topic_spec, volume_check};

/// The observed state of a topic, and the data that its steps need.
pub struct TopicView {
    /// The input of the decision.
    pub observation: fsm::Observation,
    /// The address and container ID of the broker to call: the controller leader, if there is one.
    pub broker: Option<(BrokerAddress, String)>,
    /// The name of the cluster, from which node IDs are derived.
    pub cluster: String,
    /// The cluster, which receives the Events that many of its topics have in common.
    pub among: Option<ObjectReference>,
    /// The token of the brokers' admin API.
    pub token: Option<Token>,
    /// The state that the broker reported, if the topic exists.
    pub state: Option<Arc<TopicState>>,
    /// An adoption now would bring records that the object's defaults must not delete.
    pub has_old_records: bool,
}

struct ReadyCluster<'a> {
    uid: &'a str,
    replicates: bool,
    broker: Option<(BrokerAddress, String)>,
    token: Option<Token>,
}

/// Observes a topic. `recorded` is the phase in its status, or a later one that was not written.
///
/// Also returns the object's rival.
pub(crate) async fn observe_topic(
    observer: &Observer,
    topic: &RivvenTopic,
    recorded: Option<rivven_fsm::Phase>,
) -> (TopicView, Option<String>) {
    let mut requested = topic.requested();
    let reference = &topic.spec.cluster_ref;
    let namespace = topic.namespace().unwrap_or_default();
    let (cluster_ns, cluster_name) = reference.target(&namespace);
    let found = observer.caches.clusters.get(cluster_ns, cluster_name);
    let readable = found.as_ref().and_then(|it| it.0.as_ref().ok());
    let ownership = readable.map(|it| ownership(&observer.caches, topic, it));
    let older = ownership.as_ref().and_then(Ownership::other_owner);
    let cluster = match withheld(&observer.caches, topic) {
        Some(_) => fsm::Cluster::NotAllowed,
        None => resolve_cluster(&observer.caches, &namespace, reference),
    };
    let problem = super::packs::problem(&observer.caches, topic);
    requested.problems.extend(problem.clone());
    let ready = ready_cluster(observer, cluster_ns, cluster_name, &cluster).await;
    let is_valid = requested.problems.is_empty() && older.is_none();
    let (reported, state) = match &ready {
        Some(ready) if is_valid => describe_topic(observer, topic, &requested.topic, ready).await,
        _ => (fsm::Reported::NotAsked, None),
    };
    if let Some(cluster) = readable {
        let accepted = accepted_spec(&observer.caches, ObjectKey::of(cluster));
        requested = topic_spec::completed(topic, cluster, accepted.as_ref(), &reported);
        requested.problems.extend(problem);
    }
    let acls = if ready.is_some() {
        acl_state(&observer.caches, topic)
    } else {
        fsm::Acls::None
    };
    let (broker, token) = ready
        .map(|ready| (ready.broker, ready.token))
        .unwrap_or_default();
    // The cluster is read again, because a connect may have recorded its topic while the broker was asked.
    let found = observer.caches.clusters.get(cluster_ns, cluster_name);
    let adoption = adoption(topic, found.as_ref().and_then(|it| it.0.as_ref().ok()));
    let deletion = topic.metadata.deletion_timestamp.as_ref();
    let observation = fsm::Observation {
        recorded,
        deletion: deletion.map(|at| fsm::Deletion {
            requested_at: pod::time(at),
            delete_topic: topic.spec.delete_on_remove,
        }),
        finalizer: has_finalizer(topic),
        mark: topic.annotations().load(annotations::TOPIC_MARK).cloned(),
        adopt: adoption.is_wanted(),
        adoptable: adoption.is_allowed(&requested.topic),
        unread: place_of_unknown_topics(&observer.caches, cluster_ns, cluster_name),
        requested,
        cluster,
        older,
        heir: deletion
            .and(ownership.as_ref())
            .and_then(Ownership::heir)
            .map(|it| fsm::Heir {
                name: it.name.clone(),
                uid: it.uid.clone(),
            }),
        reported,
        acls,
    };
    let view = TopicView {
        has_old_records: observation.exists() && adoption.may_bring_old_records(),
        observation,
        broker,
        cluster: cluster_name.to_owned(),
        among: found.map(|it| it.object_ref(&())),
        token,
        state,
    };
    (view, ownership.as_ref().and_then(Ownership::rival))
}

async fn ready_cluster<'a>(
    observer: &Observer,
    cluster_ns: &str,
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
        namespace: cluster_ns,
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

async fn describe_topic(
    observer: &Observer,
    topic: &RivvenTopic,
    name: &str,
    cluster: &ReadyCluster<'_>,
) -> (fsm::Reported, Option<Arc<TopicState>>) {
    let Some((address, container)) = &cluster.broker else {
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
    let mark = topic.annotations().load(annotations::TOPIC_MARK);
    // Without the ownership annotation, the operator never tried to create it for this object.
    let tried = mark.is_some();
    let state = match observer
        .brokers
        .describe_topic(address, container, name, replicates, tried, token)
        .await
    {
        Ok(Some(state)) => state,
        Ok(None) => return (unlisted(&observer.caches, address, name), None),
        Err(error) => {
            return (
                fsm::Reported::Unknown {
                    why: error.to_string(),
                },
                None,
            );
        }
    };
    let is_ours = mark.is_some_and(|mark| mark == cluster.uid);
    let bounds = super::leftovers::bounds(topic).filter(|(_, at)| {
        is_ours && !replicates && super::leftovers::has_same_volume(&observer.caches, topic, *at)
    });
    let left_over = match bounds {
        Some((first, created_at)) => {
            observer
                .brokers
                .leftover_records_in(
                    address,
                    container,
                    (name, first..state.partitions),
                    created_at,
                )
                .await
        }
        None => Ok(Vec::new()),
    };
    let reported = match left_over {
        Ok(none) if none.is_empty() => fsm::Reported::Present {
            partitions: state.partitions,
            // A standalone broker holds one replica of each partition.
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

/// A topic that the broker could not open is not absent: it must neither be created nor count as deleted.
fn unlisted(caches: &Caches, broker: &BrokerAddress, topic: &str) -> fsm::Reported {
    let pod = caches.pods.get(&broker.namespace, &broker.pod);
    let files = pod.and_then(|it| volume_check::result(&it)?.files);
    if files.is_some_and(|it| it.may_have_closed(topic)) {
        let why = "it may open too few files for all topics; see the condition FilesAvailable of the RivvenCluster";
        return fsm::Reported::Unknown {
            why: why.to_owned(),
        };
    }
    fsm::Reported::Absent
}

fn adoption(topic: &RivvenTopic, cluster: Option<&RivvenCluster>) -> Adoption {
    let mut seen = Adoption {
        is_requested: topic.annotations().load(annotations::ADOPT_TOPIC),
        has_had_topic: topic.annotations().has(annotations::TOPIC_MARK),
        created_at: topic.metadata.creation_timestamp.as_ref().map(pod::time),
        ..Adoption::default()
    };
    if let Some(cluster) = cluster {
        seen.is_in_cluster_namespace = cluster.metadata.namespace == topic.metadata.namespace;
        seen.adoptable_topics = cluster
            .annotations()
            .load(annotations::ADOPTABLE_TOPICS)
            .cloned();
        // This parses an annotation, and there may be thousands of topics.
        if !seen.has_had_topic {
            seen.created_for_connect_at = connect_topics::created_at(cluster, topic);
        }
    }
    seen
}

/// Returns the refusal of a topic whose name the cluster does not give to its namespace.
pub(super) fn withheld(caches: &Caches, topic: &RivvenTopic) -> Option<Cause> {
    let (namespace, name) = (ObjectKey::of(topic).namespace, topic.topic_name());
    let (cluster_ns, cluster) = topic.spec.cluster_ref.target(namespace);
    let found = caches.clusters.get(cluster_ns, cluster)?;
    let cluster = found.0.as_ref().ok().filter(|it| allows(it, namespace))?;
    tenants::is_withheld(caches, cluster, namespace, &name)
        .then(|| tenants::refusal_of_topic(cluster, namespace, &name))
}

/// Returns the state of a topic's ACLs, if it has some and a proxy checks logins. The state of that
/// proxy must have been read.
pub(crate) fn proxy_rules(observer: &Observer, topic: &RivvenTopic) -> Option<TopicRules> {
    if topic.spec.acls.is_empty() {
        return None;
    }
    let (cluster_ns, cluster) = topic
        .spec
        .cluster_ref
        .target(ObjectKey::of(topic).namespace);
    let found = observer.caches.clusters.get(cluster_ns, cluster)?;
    let cluster = found.0.as_ref().ok()?;
    let access = state::remembered(observer, ObjectKey::of(cluster).uid)?;
    let mut rules = topics::observe(&access, cluster, topic);
    if !manages_topic(&observer.caches, topic, cluster) {
        let message = "the rules apply once this object has created or adopted its topic";
        rules.refusal = Some(Cause::new(Reason::AclsNotWritten, message));
    }
    Some(rules)
}

/// Returns the state of a topic's ACLs. Its cluster must be Ready.
pub(super) fn acl_state(caches: &Caches, topic: &RivvenTopic) -> Acls {
    let own = topic.namespace().unwrap_or_default();
    let (cluster_ns, cluster_name) = topic.spec.cluster_ref.target(&own);
    let found = caches.clusters.get(cluster_ns, cluster_name);
    let Some(cluster) = found.as_ref().and_then(|found| found.0.as_ref().ok()) else {
        return Acls::None;
    };
    if topic.spec.acls.is_empty() {
        return Acls::None;
    }
    let (map, name) = (
        caches
            .config_maps
            .get(cluster_ns, &names::config_map(cluster_name)),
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
                .load(annotations::CAPABILITIES)
                .map(String::as_str);
            let caps = capabilities_of(version, cluster.spec.replicas, annotation);
            // Only the accepted spec has the version that `latest` stands for.
            let accepted = accepted_spec(caches, ObjectKey::of(cluster));
            let spec = accepted.as_ref().unwrap_or(&cluster.spec);
            if caps
                .as_ref()
                .is_ok_and(|caps| !caps.acls && spec.proxy_can_inspect(*caps))
            {
                return Acls::Anybody;
            }
            match (caps.is_ok_and(|caps| caps.acls), cluster.spec.auth.enabled) {
                (false, _) => Acls::NotSupported,
                (true, false) => Acls::Anybody,
                (true, true) => Acls::Missing,
            }
        }
    }
}
