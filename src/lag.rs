//! Measures the lag of each cluster's consumer groups. It is a controller of its own, because it must run
//! every minute, and a whole reconcile may read from the API server.

use std::sync::Arc;
use std::time::Duration;

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use rivven_contract::lag::Logs;
use rivven_fsm::cluster::canary;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::api::RivvenCluster;
use crate::broker::{Lags, SinkTopics, measure_lags};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::observer::Observer;
use crate::reconcile::{Context, Reconciled};
use crate::shared::brokers::{broker_address, broker_pod};
use crate::shared::credentials::running_credentials;
use crate::shared::sinks::{Readers, subscription};

/// With [`TIMEOUT`], no figure is older than a minute.
const INTERVAL: Duration = Duration::from_secs(45);
const TIMEOUT: Duration = Duration::from_secs(15);
/// The comparisons of patterns with topics in one measurement, because all reconciles share one thread.
const MAX_COMPARISONS: usize = 100_000;

pub(crate) async fn reconcile(
    object: Arc<DeserializeGuard<RivvenCluster>>,
    ctx: Arc<Context>,
) -> Reconciled {
    let began = Instant::now();
    if let Ok(cluster) = &object.0 {
        // The measurement is boxed, because the futures of all clusters are created at once.
        let lags = Box::pin(measure(&ctx.observer, cluster)).await;
        let key = ObjectKey::of(cluster);
        ctx.metrics
            .lags(key.namespace, key.name, lags.unwrap_or_default());
    }
    Ok(Action::requeue(INTERVAL.saturating_sub(began.elapsed())))
}

/// Returns `None` unless the cluster has one broker, which runs. Only that has a listing of all offsets.
async fn measure(observer: &Observer, cluster: &RivvenCluster) -> Option<Arc<Lags>> {
    let key = ObjectKey::of(cluster);
    let is_alone = matches!(&cluster.status.as_ref()?.brokers[..], [only] if only.ready);
    if !is_alone || cluster.metadata.deletion_timestamp.is_some() {
        return None;
    }
    // The cluster's reconcile reads the Secret, so that this adds no request to the API server.
    let auth = observer.memory.get(key.uid, |state| state.auth.clone())?;
    let (token, login) = (&auth.0, auth.1.as_ref());
    let credentials = running_credentials(observer, key, login).await;
    let address = broker_address(&observer.settings, key, 0, &credentials);
    let pod = broker_pod(&observer.caches, key, 0)?;
    let container_id = pod::container_id(&pod)?;
    let readers = Readers::of(&observer.caches, (key.namespace, key.name));
    let brokers = &observer.brokers;
    let measurement = measure_lags(brokers, (&address, container_id), token, |logs| {
        sink_topics(&readers, logs)
    });
    let lags = Arc::new(match timeout(TIMEOUT, measurement).await {
        Ok(Ok(lags)) => lags,
        failure => {
            debug!(cluster = key.name, ?failure, "the lag was not measured");
            Lags::default()
        }
    });
    brokers.remember_lags(&address, Arc::clone(&lags));
    Some(lags)
}

/// Returns the topics that the enabled sinks read. Beyond [`MAX_COMPARISONS`], a topic that only a pattern
/// matches counts from its first commit on.
fn sink_topics(readers: &Readers, logs: &Logs) -> SinkTopics {
    let mut by_group = SinkTopics::new();
    let mut budget = MAX_COMPARISONS;
    let sinks = readers.iter().flat_map(|connect| &connect.spec.sinks);
    for sink in sinks.filter(|sink| sink.enabled) {
        let topics = by_group.entry(sink.consumer_group.clone()).or_default();
        let has_pattern = sink.topics.iter().any(|topic| topic.contains('*'));
        let comparisons = sink.topics.len() * logs.len();
        if has_pattern && comparisons <= budget {
            budget -= comparisons;
            topics.extend(
                logs.keys()
                    .filter(|it| !canary::is_reserved(it) && subscription(sink).reads(it))
                    .cloned(),
            );
        } else {
            topics.extend_from_slice(&sink.topics);
        }
    }
    by_group
}
