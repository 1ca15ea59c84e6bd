//! The topics that connectors need: which there are, and who is to make the others.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::cluster::RejectedRequest;
use rivven_fsm::connect::{Asked, Connector, NewTopic, TopicRules};
use rivven_fsm::topic::Cluster;
use rivven_fsm::{Cause, Reason};

use super::view::{ConnectView, sink_id, source_id};
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::api::{RivvenConnect, RivvenTopic};
use crate::broker::topic_config;
use crate::k8s::caches::Caches;
use crate::k8s::caches::progress::describe_scope;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::auth_secret::read_auth_secret;
use crate::shared::brokers::admin_broker;
use crate::shared::canary;
use crate::shared::cluster_ref::{may_refer, unreadable_scopes};

/// The topics of a cluster, or why they are not known.
pub(super) type Names = Result<BTreeSet<String>, String>;

/// The names of all topics, as the broker that leads tells them, or any that runs.
pub(super) async fn list_topics(
    observer: &Observer,
    connect: &RivvenConnect,
    view: &mut ConnectView,
) -> Names {
    let Cluster::Ready {
        uid,
        replicates,
        brokers,
        ..
    } = &view.observation.cluster
    else {
        return Err("the cluster is not Ready".to_owned());
    };
    let (home, name) = connect
        .spec
        .cluster_ref
        .target(ObjectKey::of(connect).namespace);
    let cluster = ObjectKey {
        namespace: home,
        name,
        uid,
    };
    let keys = read_auth_secret(observer, cluster).await.keys;
    view.broker = admin_broker(observer, cluster, *brokers, keys.as_ref()).await;
    view.token = keys.map(|keys| keys.token);
    let Some((address, incarnation)) = &view.broker else {
        return Err("no broker runs".to_owned());
    };
    if let Some(why) = canary::blocks_topic_changes(observer, home, name).await {
        return Err(why);
    }
    let listing = observer
        .brokers
        .topics(address, incarnation, *replicates, view.token.as_ref())
        .await;
    listing
        .map(|listing| listing.names())
        .map_err(|error| error.to_string())
}

/// The topics of this connect that a `RivvenTopic` is about, which is there to make them, and
/// may; or that one may be about, where it cannot be read.
pub(super) fn managed_topics(caches: &Caches, connect: &RivvenConnect) -> BTreeMap<String, String> {
    let (home, cluster) = connect
        .spec
        .cluster_ref
        .target(ObjectKey::of(connect).namespace);
    let is_to_make = |(namespace, name): &(String, String)| {
        let found = caches
            .topics
            .get(namespace, name)
            .and_then(|found| found.at_least_outline());
        let refers = found.is_some_and(|found| {
            found.metadata.deletion_timestamp.is_none()
                && found.spec.cluster_ref.target(namespace) == (home, cluster)
        });
        refers && may_refer(caches, home, cluster, namespace)
    };
    let maker = |topic: &str| {
        caches
            .topic_names
            .of_topic(home, cluster, topic)
            .into_iter()
            .find(is_to_make)
    };
    let sources = connect
        .spec
        .sources
        .iter()
        .filter(|source| source.enabled)
        .map(|source| &source.topic);
    let sinks = connect
        .spec
        .sinks
        .iter()
        .filter(|sink| sink.enabled)
        .flat_map(|sink| &sink.topics);
    let unread = unreadable_scopes::<RivvenTopic>(caches, home, cluster);
    let unread = unread.first().map(|scope| {
        format!(
            "a RivvenTopic in {} may be to make it: the operator cannot read it",
            describe_scope(scope)
        )
    });
    let promised = sources.chain(sinks).filter_map(|topic| {
        let made = maker(topic).map(|(namespace, name)| {
            format!("RivvenTopic {namespace}/{name} is to make it: see there")
        });
        Some((topic.clone(), made.or_else(|| unread.clone())?))
    });
    promised.collect()
}

/// The rules for topics, as the spec and the cluster have them.
pub(super) fn rules<'a>(
    connect: &RivvenConnect,
    cluster: &Cluster,
    exist: &'a BTreeSet<String>,
    promised: &'a BTreeMap<String, String>,
    asked: &'a BTreeMap<String, Asked>,
    refused: &'a BTreeMap<NewTopic, RejectedRequest>,
) -> TopicRules<'a> {
    let settings = &connect.spec.settings.topic;
    let (replicates, brokers) = match cluster {
        Cluster::Ready {
            replicates,
            brokers,
            ..
        } => (*replicates, *brokers),
        _ => (false, 0),
    };
    TopicRules {
        exist,
        promised,
        asked,
        refused,
        auto_create: settings.auto_create,
        partitions: settings.default_partitions,
        replication: settings.default_replication_factor,
        brokers,
        replicates,
    }
}

/// The partitions and replicas that sources ask for. If two ask for the same topic, the last one
/// counts.
pub(super) fn asked(connect: &RivvenConnect) -> BTreeMap<String, Asked> {
    let asked = |source: &SourceConnector| {
        let topic = source.topic_config.as_ref()?;
        let asked = Asked {
            partitions: topic.partitions,
            replication: topic.replication_factor,
        };
        Some((source.topic.clone(), asked))
    };
    connect
        .spec
        .sources
        .iter()
        .filter(|source| source.enabled)
        .filter_map(asked)
        .collect()
}

pub(super) fn check_name(topic: &str) -> Result<(), Cause> {
    topic_config::check_name(topic).map_err(|problem| Cause {
        reason: Reason::ConnectorRefused,
        message: format!("topic {topic:?}: {problem}"),
    })
}

/// The topics that a sink reads, by name: the worker takes a pattern for a name.
pub(super) fn read_by(
    sink: &SinkConnector,
    rules: &TopicRules<'_>,
    matched: &BTreeMap<String, Vec<String>>,
) -> Result<Vec<String>, Cause> {
    sink.topics
        .iter()
        .filter(|topic| !topic.contains('*'))
        .try_for_each(|topic| check_name(topic))?;
    rules.read_matched(
        &sink.topics,
        matched.get(&sink.name).cloned().unwrap_or_default(),
    )
}

/// The topics that these connectors need and that are not there.
pub(super) fn missing_topics(
    connect: &RivvenConnect,
    rules: &TopicRules<'_>,
    wanted: impl Fn(&Connector) -> bool,
) -> Vec<NewTopic> {
    let spec = &connect.spec;
    let sources = spec
        .sources
        .iter()
        .filter(|source| wanted(&source_id(source)));
    let sinks = spec.sinks.iter().filter(|sink| wanted(&sink_id(sink)));
    let read = sinks.flat_map(|sink| sink.topics.iter().filter(|topic| !topic.contains('*')));
    let missing: BTreeSet<NewTopic> = sources
        .map(|source| &source.topic)
        .chain(read)
        .filter_map(|topic| rules.need(topic))
        .collect();
    missing.into_iter().collect()
}
