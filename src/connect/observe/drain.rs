//! Finds out whether the sinks have delivered all records of the cluster that a connect is about to leave.

use rivven_fsm::connect::Connector;
use rivven_fsm::connect::choice::{Backlog, Settings};
use rivven_fsm::facts::Cluster;

use super::accepted::Entry;
use super::scope::Scope;
use super::spec::SpecView;
use super::view::sink_id;
use crate::api::RivvenConnect;
use crate::api::connectors::SinkConnector;
use crate::broker::{BrokerAddress, Error, committed_offsets, next_record};
use crate::k8s::key::ObjectKey;
use crate::shared::access::tenants::is_withheld;
use crate::shared::sinks::subscription;

/// `view` is that of the accepted spec.
pub(super) async fn backlog(
    scope: &Scope<'_>,
    requested: &RivvenConnect,
    view: &SpecView,
    sinks: &[(Connector, Settings)],
) -> Backlog {
    let (Some((address, container)), Cluster::Ready { replicates, .. }) =
        (&view.admin.broker, &view.observed.cluster)
    else {
        let why = "its broker could not be asked".to_owned();
        return Backlog::Unknown { why };
    };
    let (caches, namespace) = (&scope.observer.caches, ObjectKey::of(requested).namespace);
    let (cluster_ns, cluster) = view.rendered.in_force.spec.cluster_ref.target(namespace);
    let mut awaited = Vec::new();
    for (id, settings) in sinks {
        let entry = scope.accepted.selected(&requested.spec, id, *settings);
        let Some(sink) = entry.and_then(Entry::sink) else {
            continue;
        };
        // A connect must learn nothing about a group that its namespace may not use there.
        let is_foreign = caches.is_cluster(cluster_ns, cluster, |it| {
            is_withheld(caches, it, namespace, &sink.consumer_group)
        });
        if !is_foreign {
            awaited.push((sink, *settings));
        }
    }
    let look = || undelivered(scope, view, &awaited, (address, container), *replicates);
    let mut found = look().await;
    if matches!(found, Ok(Backlog::Delivered)) {
        // A source may have created a topic since the cached listing.
        scope
            .observer
            .brokers
            .invalidate([address].into_iter())
            .await;
        found = look().await;
    }
    found.unwrap_or_else(|error| Backlog::Unknown {
        why: format!("its broker did not answer: {error}"),
    })
}

/// Asks the broker, because the lag in the status is cached, and also counts the markers of transactions.
async fn undelivered(
    scope: &Scope<'_>,
    view: &SpecView,
    sinks: &[(&SinkConnector, Settings)],
    broker @ (address, container): (&BrokerAddress, &str),
    replicates: bool,
) -> Result<Backlog, Error> {
    let (brokers, token) = (&scope.observer.brokers, view.admin.token.as_ref());
    let topics = brokers
        .topics(address, container, replicates, token)
        .await?
        .names();
    for (sink, settings) in sinks {
        let offsets = committed_offsets(brokers, broker, &sink.consumer_group).await?;
        for topic in &topics {
            let has_started = *settings == Settings::Accepted || offsets.contains_key(topic);
            if !has_started || !subscription(sink).reads(topic) {
                tokio::task::coop::consume_budget().await;
                continue;
            }
            let state = brokers
                .describe_topic(address, container, topic, replicates, false, token)
                .await?;
            for partition in 0..state.map_or(0, |it| it.partitions) {
                let offset = offsets.get(topic).and_then(|it| it.get(&partition));
                let next = next_record(
                    brokers,
                    broker,
                    (topic, partition),
                    offset.copied().unwrap_or(0),
                );
                if next.await?.is_some() {
                    return Ok(Backlog::Undelivered {
                        sink: sink_id(sink),
                        topic: topic.clone(),
                    });
                }
            }
        }
    }
    Ok(Backlog::Delivered)
}
