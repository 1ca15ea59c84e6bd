//! Finds the topics that connectors need: existing, managed by a `RivvenTopic`, or missing.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::connect::{Asked, Connector, NewTopic, TopicRules, Topics};
use rivven_fsm::facts::{Cluster, is_checkpoint};
use rivven_fsm::status::{Cause, Reason};

use super::view::{sink_id, source_id};
use crate::api::RivvenConnect;
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::broker::topic_config;
use crate::k8s::caches::Caches;
use crate::observer::Observer;
use crate::shared::brokers::Admin;
use crate::shared::canary;
use crate::shared::cluster_ref::{may_manage, place_of_unknown_topics};

/// The topics of a cluster, or why they are not known.
pub(super) type Names = Result<BTreeSet<String>, String>;

pub(super) async fn list_topics(
    observer: &Observer,
    connect: &RivvenConnect,
    cluster: &Cluster,
    admin: &Admin,
) -> Names {
    let (Cluster::Ready { replicates, .. }, Some((address, container_id))) =
        (cluster, &admin.broker)
    else {
        return Err("no broker runs".to_owned());
    };
    let (cluster_ns, name) = connect.target();
    if let Some(why) = canary::blocks_topic_changes(observer, cluster_ns, name).await {
        return Err(why);
    }
    let listing = observer
        .brokers
        .topics(address, container_id, *replicates, admin.token.as_ref())
        .await;
    listing
        .map(|listing| listing.names())
        .map_err(|error| error.to_string())
}

/// Returns the namespace and name of a permitted `RivvenTopic` for this topic.
pub(super) fn topic_owner(
    caches: &Caches,
    (cluster_ns, cluster): (&str, &str),
    topic: &str,
) -> Option<(String, String)> {
    let manages = |(namespace, name): &(String, String)| {
        let found = caches
            .topics
            .get(namespace, name)
            .and_then(|found| found.at_least_outline());
        found.is_some_and(|found| {
            found.metadata.deletion_timestamp.is_none()
                && found.spec.cluster_ref.target(namespace) == (cluster_ns, cluster)
                && caches.is_cluster(cluster_ns, cluster, |it| {
                    may_manage(caches, it, namespace, &found.topic_name())
                })
        })
    };
    // A new `RivvenTopic` forbids no change of workers, so none waits for a list of all topics.
    caches
        .topic_names
        .unconfirmed()
        .of_topic(cluster_ns, cluster, topic)
        .into_iter()
        .find(manages)
}

/// Returns the topics of this connect that a permitted `RivvenTopic` manages, each with a message.
/// If `RivvenTopic` objects cannot be read in some scope, every topic counts as managed.
fn managed_topics(caches: &Caches, connect: &RivvenConnect) -> BTreeMap<String, String> {
    let (cluster_ns, cluster) = connect.target();
    let owner = |topic| topic_owner(caches, (cluster_ns, cluster), topic);
    let sources = connect.spec.enabled_sources().map(|source| &source.topic);
    let sinks = connect.spec.enabled_sinks().flat_map(|sink| &sink.topics);
    let unread = place_of_unknown_topics(caches, cluster_ns, cluster).map(|place| {
        format!("a RivvenTopic in {place}, which the operator cannot read, may create it")
    });
    let promised = sources.chain(sinks).filter_map(|topic| {
        let reason = owner(topic).map(|(namespace, name)| {
            format!("RivvenTopic {namespace}/{name} will create it: see its status")
        });
        Some((topic.clone(), reason.or_else(|| unread.clone())?))
    });
    promised.collect()
}

/// Returns what decides whether and how the topics of a spec are created, besides those that `exist`.
pub(super) fn rules<'a>(
    observer: &Observer,
    connect: &RivvenConnect,
    cluster: &Cluster,
    exist: &'a BTreeSet<String>,
) -> TopicRules<'a> {
    let (refused, replicates, brokers) = match cluster {
        Cluster::Ready {
            uid,
            replicates,
            brokers,
        } => {
            let refused = observer.memory.update(uid, |state| {
                let rejected = state.rejected_topics.iter();
                rejected
                    .filter(|(_, rejection)| !rejection.is_expired())
                    .map(|(topic, rejection)| (topic.clone(), rejection.observed()))
                    .collect()
            });
            (refused, *replicates, *brokers)
        }
        _ => (BTreeMap::new(), false, 0),
    };
    let settings = &connect.spec.settings.topic;
    TopicRules {
        exist,
        promised: managed_topics(&observer.caches, connect),
        asked: requested_topics(connect),
        refused,
        auto_create: settings.auto_create,
        partitions: settings.default_partitions,
        replication: settings.default_replication_factor,
        brokers,
        replicates,
    }
}

/// Returns the partitions and replicas that sources request. The last source of a topic wins.
fn requested_topics(connect: &RivvenConnect) -> BTreeMap<String, Asked> {
    let asked = |source: &SourceConnector| {
        let topic = source.topic_config.as_ref()?;
        let asked = Asked {
            partitions: topic.partitions,
            replication: topic.replication_factor,
        };
        Some((source.topic.clone(), asked))
    };
    connect.spec.enabled_sources().filter_map(asked).collect()
}

pub(super) fn check_name(topic: &str) -> Result<(), Cause> {
    topic_config::check_name(topic).map_err(|problem| {
        Cause::new(
            Reason::ConnectorRefused,
            format!("topic {topic:?}: {problem}"),
        )
    })
}

/// Returns the topics of a sink with its patterns expanded.
pub(super) fn read_by(
    sink: &SinkConnector,
    matched: &BTreeMap<String, Vec<String>>,
) -> Vec<String> {
    // A sink that read its own dead letters would reject them for ever.
    let matched = matched.get(&sink.name).into_iter().flatten();
    let matched = matched
        .filter(|topic| sink.dead_letter_topic.as_ref() != Some(topic) && !is_checkpoint(topic));
    let named = sink.topics.iter().filter(|topic| !topic.contains('*'));
    let all: BTreeSet<_> = named.chain(matched).collect();
    all.into_iter().cloned().collect()
}

/// Returns the topics to create for each connector that `starts`, and the rejected ones that are due for a retry.
pub(super) fn to_create(
    observer: &Observer,
    connect: &RivvenConnect,
    cluster: &Cluster,
    exist: &BTreeSet<String>,
    starts: impl Fn(&Connector) -> bool,
    refusals: &BTreeMap<Connector, Cause>,
) -> Topics {
    let rules = rules(observer, connect, cluster, exist);
    let waits = |id: &Connector| {
        refusals
            .get(id)
            .is_some_and(|it| it.reason == Reason::BrokerRefused)
    };
    let mut again = missing_topics(connect, &rules, waits);
    again.retain(|topic| rules.refused.get(topic).is_some_and(|it| it.retry));
    Topics::Known {
        missing: missing_topics(connect, &rules, starts),
        again,
    }
}

/// Returns the topics that the included connectors need and that do not exist.
fn missing_topics(
    connect: &RivvenConnect,
    rules: &TopicRules<'_>,
    include: impl Fn(&Connector) -> bool,
) -> Vec<NewTopic> {
    let spec = &connect.spec;
    let sources = spec
        .sources
        .iter()
        .filter(|source| include(&source_id(source)));
    let sinks = spec.sinks.iter().filter(|sink| include(&sink_id(sink)));
    let read = sinks.flat_map(|sink| sink.topics.iter().filter(|topic| !topic.contains('*')));
    let missing: BTreeSet<NewTopic> = sources
        .map(|source| &source.topic)
        .chain(read)
        .filter_map(|topic| rules.need(topic))
        .collect();
    missing.into_iter().collect()
}
