//! Observes a topic and the cluster that it refers to.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource, ResourceExt};
use rivven_fsm::access::TopicRules;
use rivven_fsm::facts::{self, Ownership};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::status::{Cause, Reason};
use rivven_fsm::topic::{self as fsm, Acls, Adoption};

use super::{ignored, leftovers, retention};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::broker::{BrokerAddress, TopicState, capabilities_of};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_finalizer;
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;
use crate::shared::accepted_spec::accepted_spec;
use crate::shared::access::{state, tenants, topics};
use crate::shared::brokers::Admin;
use crate::shared::cluster_ref::{
    allows, declared_capabilities, place_of_unknown_topics, resolve_cluster,
};
use crate::shared::topic_owner::{manages_topic, ownership};
use crate::shared::{acls, canary, connect_topics, packs, topic_spec, volume_check};

/// The observed state of a topic, and the data that its steps need.
pub(crate) struct TopicView {
    pub observation: fsm::Observation,
    pub admin: Admin,
    /// The cluster, which receives the Events that many of its topics have in common.
    pub event_target: Option<ObjectReference>,
    /// The state that the broker reported, if the topic exists.
    pub state: Option<Arc<TopicState>>,
    /// An adoption now would bring records that the object's defaults must not delete.
    pub has_old_records: bool,
}

pub(super) async fn observe(observer: &Observer, topic: &RivvenTopic, meta: Meta) -> TopicView {
    let mut requested = topic.requested();
    let (cluster_ns, cluster_name) = topic.target();
    let found = observer.caches.clusters.get(cluster_ns, cluster_name);
    let readable = found.as_ref().and_then(|it| it.0.as_ref().ok());
    let owners = owners(&observer.caches, topic, readable);
    let withheld = readable.and_then(|it| withheld(&observer.caches, topic, it));
    let cluster = match withheld {
        Some(_) => facts::Cluster::NotAllowed,
        None => resolve_cluster(&observer.caches, &meta.namespace, &topic.spec.cluster_ref),
    };
    let problem = compaction_problem(&observer.caches, topic);
    requested.problems.extend(problem.clone());
    let admin = Admin::of(observer, topic.target(), &cluster).await;
    let is_valid = requested.problems.is_empty() && owners.other_owner.is_none();
    let (reported, state) = if is_valid {
        describe_topic(observer, topic, &requested.topic, &cluster, &admin).await
    } else {
        (fsm::Reported::NotAsked, None)
    };
    if let Some(cluster) = readable {
        let accepted = accepted_spec(&observer.caches, ObjectKey::of(cluster));
        requested = topic_spec::completed(topic, cluster, accepted.as_ref(), &reported);
        requested.problems.extend(problem);
    }
    // The cluster is read again, because a connect may have recorded its topic while the broker was asked.
    let found = observer.caches.clusters.get(cluster_ns, cluster_name);
    let readable = found.as_ref().and_then(|it| it.0.as_ref().ok());
    let acls = match (&cluster, readable) {
        (facts::Cluster::Ready { .. }, Some(it)) => acl_state(&observer.caches, topic, it),
        _ => Acls::None,
    };
    let adoption = adoption(topic, readable);
    let deletion = topic.metadata.deletion_timestamp.as_ref();
    let observation = fsm::Observation {
        deletion: deletion.map(|at| fsm::Deletion {
            requested_at: pod::time(at),
            delete_topic: topic.spec.delete_on_remove,
        }),
        finalizer: has_finalizer(topic),
        created_at: adoption.created_at,
        adopt: adoption.is_wanted(),
        adoptable: adoption.is_allowed(&requested.topic),
        unread: place_of_unknown_topics(&observer.caches, cluster_ns, cluster_name),
        ignored: ignored::settings(&observer.caches, topic, readable),
        retention: retention::observe(observer, topic, readable, meta.now),
        rules: access_rules(observer, topic, &cluster, acls).await,
        meta,
        requested,
        cluster,
        withheld,
        owners,
        reported,
        acls,
    };
    TopicView {
        has_old_records: observation.exists() && adoption.may_bring_old_records(),
        observation,
        admin,
        event_target: found.map(|it| it.object_ref(&())),
        state,
    }
}

fn owners(caches: &Caches, topic: &RivvenTopic, cluster: Option<&RivvenCluster>) -> fsm::Owners {
    let ownership = cluster.map(|it| ownership(caches, topic, it));
    let ownership = ownership.as_ref();
    let is_deleted = topic.metadata.deletion_timestamp.is_some();
    let next_owner = ownership
        .filter(|_| is_deleted)
        .and_then(Ownership::next_owner);
    fsm::Owners {
        owned_on_cluster: topic.annotations().load(annotations::TOPIC_MARK).cloned(),
        other_owner: ownership.and_then(Ownership::other_owner),
        competing_owner: ownership.and_then(Ownership::competing_owner),
        next_owner: next_owner.map(|it| fsm::NextOwner {
            name: it.name.clone(),
            uid: it.uid.clone(),
        }),
    }
}

fn compaction_problem(caches: &Caches, topic: &RivvenTopic) -> Option<String> {
    let (spec, status) = (&topic.spec, topic.status.as_ref());
    let policy = status.and_then(|it| it.config.get("cleanup.policy"));
    let find_packs = || packs::in_topic(caches, topic.target(), &topic.topic_name());
    fsm::compaction_problem(
        spec.config.is_compacted(),
        policy.map(String::as_str),
        find_packs,
    )
}

async fn describe_topic(
    observer: &Observer,
    topic: &RivvenTopic,
    name: &str,
    cluster: &facts::Cluster,
    admin: &Admin,
) -> (fsm::Reported, Option<Arc<TopicState>>) {
    let (
        facts::Cluster::Ready {
            uid, replicates, ..
        },
        Some((address, container_id)),
    ) = (cluster, &admin.broker)
    else {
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
    let (replicates, token) = (*replicates, admin.token.as_ref());
    let owned_on_cluster = topic.annotations().load(annotations::TOPIC_MARK);
    // Without the ownership annotation, the operator never tried to create it for this object.
    let tried = owned_on_cluster.is_some();
    let state = match observer
        .brokers
        .describe_topic(address, container_id, name, replicates, tried, token)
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
    let is_ours = owned_on_cluster == Some(uid);
    let volume_since = || leftovers::volume_since(&observer.caches, topic);
    let left_over = match leftovers::creation(topic).leftovers(is_ours, replicates, volume_since) {
        Some(bounds) => {
            let partitions = bounds.first_partition..state.partitions;
            observer
                .brokers
                .leftover_records(address, container_id, (name, partitions), bounds.before)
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
        Ok(offsets) => fsm::Reported::LeftOver {
            offsets,
            may_be_deleted: !leftovers::are_deletions_saved(&observer.caches, topic),
        },
        Err(error) => fsm::Reported::Unknown {
            why: error.to_string(),
        },
    };
    (reported, Some(state))
}

/// A topic that the broker could not open is not absent: it must neither be created nor count as deleted.
fn unlisted(caches: &Caches, broker: &BrokerAddress, topic: &str) -> fsm::Reported {
    let pod = caches.pods.get(&broker.namespace, &broker.pod);
    let files = pod.and_then(|it| volume_check::result(&it)?.0.files);
    if files.is_some_and(|it| it.may_have_closed(topic)) {
        let why = "it may open too few files for all topics; see the condition FilesAvailable of the RivvenCluster";
        return fsm::Reported::Unknown {
            why: why.to_owned(),
        };
    }
    fsm::Reported::Absent
}

fn adoption(topic: &RivvenTopic, cluster: Option<&RivvenCluster>) -> Adoption {
    let has_had_topic = topic.annotations().has(annotations::TOPIC_MARK);
    Adoption {
        is_requested: topic.annotations().load(annotations::ADOPT_TOPIC),
        has_had_topic,
        is_in_cluster_namespace: cluster
            .is_some_and(|it| it.metadata.namespace == topic.metadata.namespace),
        created_at: topic.metadata.creation_timestamp.as_ref().map(pod::time),
        // This parses an annotation, and there may be thousands of topics.
        created_for_connect_at: cluster
            .filter(|_| !has_had_topic)
            .and_then(|it| connect_topics::created_at(it, topic)),
        adoptable_topics: cluster.and_then(|it| {
            it.annotations()
                .load(annotations::ADOPTABLE_TOPICS)
                .cloned()
        }),
    }
}

/// Returns the refusal of a topic whose name the cluster does not give to its namespace.
fn withheld(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> Option<Cause> {
    let (namespace, name) = (ObjectKey::of(topic).namespace, topic.topic_name());
    (allows(cluster, namespace) && tenants::is_withheld(caches, cluster, namespace, &name))
        .then(|| tenants::refusal_of_topic(cluster, namespace, &name))
}

/// While the cluster is unavailable, this reports only an invalid rule, which needs its correction regardless.
async fn access_rules(
    observer: &Observer,
    topic: &RivvenTopic,
    cluster: &facts::Cluster,
    acls: Acls,
) -> Option<TopicRules> {
    let (facts::Cluster::Stopped { uid } | facts::Cluster::NotReady { uid, .. }) = cluster else {
        return proxy_rules(observer, topic).filter(|_| acls != Acls::None);
    };
    let (namespace, name) = topic.target();
    let cluster = ObjectKey {
        namespace,
        name,
        uid,
    };
    if topic.spec.acls.is_empty() || !state::has_logins(&observer.caches, cluster) {
        return None;
    }
    // A new process has not read the policy yet, and must not change the status for that.
    state::current(observer, cluster).await;
    proxy_rules(observer, topic).filter(|it| it.cause().reason == Reason::InvalidSpec)
}

/// Returns the state of a topic's ACLs, if it has some and a proxy checks logins. The state of that
/// proxy must have been read.
pub(crate) fn proxy_rules(observer: &Observer, topic: &RivvenTopic) -> Option<TopicRules> {
    if topic.spec.acls.is_empty() {
        return None;
    }
    let (cluster_ns, cluster) = topic.target();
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
fn acl_state(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> Acls {
    let (cluster_ns, cluster_name) = topic.target();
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
            let caps = capabilities_of(
                version,
                cluster.spec.replicas,
                declared_capabilities(cluster),
            );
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
