//! Finds out whether the sinks have delivered all records of the cluster that a connect is about to leave.

use rivven_fsm::connect::has_active_source;
use rivven_fsm::topic::Cluster;

use super::scope::Scope;
use super::view::ConnectView;
use crate::broker::{BrokerAddress, Error, committed_offsets, next_record};

use crate::shared::sinks::subscription;

/// Returns why records may be undelivered. `view` is that of the accepted spec.
pub(super) async fn obstacle(scope: &Scope<'_>, view: &ConnectView) -> Option<String> {
    if view.in_force.spec.sinks.is_empty() {
        return None;
    }
    let (Some((address, container)), Cluster::Ready { replicates, .. }) =
        (&view.broker, &view.observation.cluster)
    else {
        return Some("that cluster is unavailable".to_owned());
    };
    if has_active_source(&view.observation) {
        return Some("a source is still stopping".to_owned());
    }
    let look = || undelivered(scope, view, (address, container), *replicates);
    let mut found = look().await;
    if matches!(found, Ok(None)) {
        // A source may have created a topic since the cached listing.
        scope
            .observer
            .brokers
            .invalidate([address].into_iter())
            .await;
        found = look().await;
    }
    found.unwrap_or_else(|error| Some(format!("its broker did not answer: {error}")))
}

/// Asks the broker, because the lag in the status is cached, and also counts the markers of transactions.
async fn undelivered(
    scope: &Scope<'_>,
    view: &ConnectView,
    broker @ (address, container): (&BrokerAddress, &str),
    replicates: bool,
) -> Result<Option<String>, Error> {
    let (brokers, token) = (&scope.observer.brokers, view.token.as_ref());
    let topics = brokers
        .topics(address, container, replicates, token)
        .await?
        .names();
    for sink in &view.in_force.spec.sinks {
        let offsets = committed_offsets(brokers, broker, &sink.consumer_group).await?;
        for topic in &topics {
            if !subscription(sink).reads(topic) {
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
                    return Ok(Some(format!(
                        "sink {} has undelivered records in topic {topic}",
                        sink.name
                    )));
                }
            }
        }
    }
    Ok(None)
}
