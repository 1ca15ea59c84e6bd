//! Finds the settings that do not do what their owner expects. None of them stops a connector.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use rivven_fsm::connect::Subscription;
use rivven_fsm::facts::Cluster;
use rivven_fsm::retention::Scope;

use super::topics::topic_owner;
use crate::api::RivvenConnect;
use crate::api::connectors::SourceConnector;
use crate::connect::render::risks;
use crate::connect::render::translate::start_time;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::brokers::Admin;
use crate::shared::sinks::{Readers, subscription};

/// More would not fit into the message of a condition.
const MAX_LISTED: usize = 8;

pub(super) struct Advice {
    /// The sinks with which the worker loses records.
    pub unreliable_sinks: Vec<String>,
    pub ignored_topic_configs: Vec<String>,
    pub unexpiring_topics: Vec<String>,
    pub matched_dead_letters: Option<String>,
    /// What is reported with the warnings of running connectors.
    pub warnings: Vec<String>,
}

impl Advice {
    /// Returns what the spec shows by itself.
    pub(super) fn of_spec(connect: &RivvenConnect) -> Self {
        Self {
            unreliable_sinks: risks::losses(&connect.spec),
            ignored_topic_configs: Vec::new(),
            unexpiring_topics: Vec::new(),
            matched_dead_letters: None,
            warnings: Vec::new(),
        }
    }

    /// Also compares the spec with the cluster, which has these `topics`.
    pub(super) async fn observe(
        observer: &Observer,
        connect: &RivvenConnect,
        (cluster, admin): (&Cluster, &Admin),
        topics: &BTreeSet<String>,
        now: DateTime<Utc>,
    ) -> Self {
        let ignored_topic_configs = ignored_topic_configs(observer, connect, cluster, admin).await;
        let unexpiring_topics = unexpiring_topics(&observer.caches, connect, topics).await;
        let DeadLetters { loops, matched } = dead_letters(&observer.caches, connect).await;
        Self {
            unreliable_sinks: risks::losses(&connect.spec),
            ignored_topic_configs,
            unexpiring_topics,
            matched_dead_letters: matched,
            warnings: loops
                .into_iter()
                .chain(future_starts(connect, now))
                .collect(),
        }
    }
}

/// Describes each `topicConfig` that differs from its existing topic.
async fn ignored_topic_configs(
    observer: &Observer,
    connect: &RivvenConnect,
    cluster: &Cluster,
    admin: &Admin,
) -> Vec<String> {
    let mut found = Vec::new();
    let (Some((address, container)), Cluster::Ready { replicates, .. }) = (&admin.broker, cluster)
    else {
        return found;
    };
    for source in &connect.spec.sources {
        let (Some(config), topic) = (&source.topic_config, &source.topic) else {
            continue;
        };
        let state = observer.brokers.describe_topic(
            address,
            container,
            topic,
            *replicates,
            false,
            admin.token.as_ref(),
        );
        let Ok(Some(state)) = state.await else {
            continue;
        };
        for (field, wanted, actual) in [
            ("partitions", config.partitions, state.partitions),
            (
                "replicationFactor",
                config.replication_factor,
                state.replication.unwrap_or(1),
            ),
        ] {
            found.extend(wanted.filter(|it| *it != actual).map(|wanted| {
                format!(
                    "source {}: topicConfig.{field} is {wanted}, but topic {topic} has {actual}",
                    source.name
                )
            }));
        }
    }
    found.truncate(MAX_LISTED);
    found
}

/// Describes the existing `topics` that the connect writes to, and that retention leaves out.
async fn unexpiring_topics(
    caches: &Caches,
    connect: &RivvenConnect,
    topics: &BTreeSet<String>,
) -> Vec<String> {
    let (spec, mut found) = (&connect.spec, Vec::new());
    let cluster = connect.target();
    if !caches.is_cluster(cluster.0, cluster.1, |it| {
        it.retention_scope(&it.spec) == Some(Scope::Managed)
    }) {
        return found;
    }
    let dead_letters = spec
        .sinks
        .iter()
        .filter_map(|it| it.dead_letter_topic.clone());
    let written: BTreeSet<_> = spec
        .sources
        .iter()
        .flat_map(SourceConnector::destinations)
        .chain(dead_letters)
        .collect();
    let patterns: Vec<_> = written
        .iter()
        .filter(|it| it.contains('*'))
        .cloned()
        .collect();
    for topic in topics {
        tokio::task::coop::consume_budget().await;
        if found.len() < MAX_LISTED
            && (written.contains(topic) || Subscription::new("", &patterns, None).reads(topic))
            && topic_owner(caches, cluster, topic).is_none()
        {
            found.push(format!(
                "topic {topic} has no RivvenTopic, so its records never expire"
            ));
        }
    }
    found
}

/// The sinks that read the dead letters of other sinks.
struct DeadLetters {
    /// Those that would pass a rejected record back and forth for ever.
    loops: Vec<String>,
    /// The first one that reads them in one direction, and only because a pattern matches them.
    matched: Option<String>,
}

async fn dead_letters(caches: &Caches, connect: &RivvenConnect) -> DeadLetters {
    let (key, mut loops, mut matched) = (ObjectKey::of(connect), Vec::new(), None);
    if connect.spec.sinks.is_empty() {
        return DeadLetters { loops, matched };
    }
    let readers = Readers::of(caches, connect.spec.cluster_ref.target(key.namespace));
    for peer in readers.iter() {
        let peer_key = ObjectKey::of(peer);
        for other in peer.spec.enabled_sinks() {
            let Some(topic) = &other.dead_letter_topic else {
                continue;
            };
            tokio::task::yield_now().await;
            let writer = format!(
                "sink {} of RivvenConnect {}/{}",
                other.name, peer_key.namespace, peer_key.name
            );
            for sink in connect
                .spec
                .sinks
                .iter()
                .filter(|it| subscription(it).reads(topic))
            {
                let (name, own_topic) = (&sink.name, sink.dead_letter_topic.as_ref());
                let is_mutual = own_topic.is_some_and(|it| subscription(other).reads(it));
                let is_new = peer_key.uid != key.uid || *name < other.name;
                if is_mutual && is_new && loops.len() < MAX_LISTED {
                    loops.push(format!(
                        "sink {name} and {writer} read each other's dead letters, so a record that both reject circles for ever: choose a deadLetterTopic that their topics do not match"
                    ));
                } else if !is_mutual && matched.is_none() && !sink.topics.contains(topic) {
                    matched = Some(format!(
                        "sink {name} also delivers the dead letters of {writer}, because a pattern matches {topic}: choose another deadLetterTopic, or add that name to topics if you want them"
                    ));
                }
            }
        }
    }
    DeadLetters { loops, matched }
}

fn future_starts(connect: &RivvenConnect, now: DateTime<Utc>) -> impl Iterator<Item = String> {
    let sinks = connect.spec.sinks.iter();
    let future = sinks.filter(move |sink| matches!(start_time(sink), Ok(Some(time)) if time > now));
    future.take(MAX_LISTED).map(|sink| {
        format!("sink {}: startTime is in the future, but the sink does not wait for it and delivers new records now; correct it, or disable the sink", sink.name)
    })
}
