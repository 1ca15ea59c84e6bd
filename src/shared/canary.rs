//! Checks the canary topic of a cluster, also for the objects that refer to the cluster.

use kube::ResourceExt;
use rivven_fsm::cluster::canary::{self, State, Topic};
use serde::{Deserialize, Serialize};

use super::brokers::{broker_address, broker_pod};
use super::credentials::running_credentials;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::RivvenCluster;
use crate::broker::{CanaryTopic, Login};
use crate::k8s::changes::name_of;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::observer::Observer;
use crate::reconcile::Context;

/// The annotation `rivven.io/canary`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    /// The uid of the cluster. An annotation that was copied with a manifest does not count.
    pub(crate) cluster: Option<String>,
    #[serde(flatten)]
    pub(crate) state: State,
}

pub(crate) const RECORD: Annotation<Json<Record>> = annotations::CANARY.holding();

pub fn recorded(cluster: &RivvenCluster) -> State {
    let annotation = cluster.annotations().load(RECORD);
    let own = annotation.filter(|annotation| annotation.cluster == cluster.metadata.uid);
    own.map(|annotation| annotation.state).unwrap_or_default()
}

/// Returns the canary topic on the running broker. Returns `None` if the broker itself checks logins,
/// because the operator's user may lack the permission to produce.
pub(crate) async fn topic(observer: &Observer, cluster: &RivvenCluster) -> Option<CanaryTopic> {
    let key = ObjectKey::of(cluster);
    let credentials = running_credentials(observer, key, None).await;
    let pod = broker_pod(&observer.caches, key, 0)
        .filter(|_| credentials.logins.iter().all(Login::is_for_proxy))?;
    let (recorded, container_id) = (recorded(cluster), pod::container_id(&pod)?);
    Some(CanaryTopic {
        brokers: observer.brokers.clone(),
        address: broker_address(&observer.settings, key, 0, &credentials),
        container_id: container_id.to_owned(),
        name: canary::topic(&recorded.probed_id(key.uid)),
        is_compared: recorded.compared.as_deref() == Some(container_id),
    })
}

/// Returns the reason why topics must not be changed, if any. Closes the race with the cluster's
/// status, which may still be Ready after the broker has started on an empty volume.
pub(crate) async fn blocks_topic_changes(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Option<String> {
    let cluster = observer.caches.clusters.get(namespace, name)?;
    let cluster = cluster
        .0
        .as_ref()
        .ok()
        .filter(|cluster| recorded(cluster).created)?;
    match topic(observer, cluster).await?.find().await.0 {
        Topic::Found | Topic::Deleted => None,
        Topic::Missing => Some("its records are gone: see the RivvenCluster".to_owned()),
        Topic::Unknown { why } => Some(why),
    }
}

/// Returns true if the proxy refuses all records after an I/O error. Freeing space is safe then, and the
/// replacement of the pod may wait for it.
fn proxy_refuses_records(
    observer: &Observer,
    cluster: &RivvenCluster,
    topic: &CanaryTopic,
) -> bool {
    // The report may be that of an earlier pod, which is harmless if this one is guarded too.
    let is_guarded = broker_pod(&observer.caches, ObjectKey::of(cluster), 0)
        .is_some_and(|pod| pod.annotations().has(annotations::DISK_GUARD));
    let disk = observer
        .brokers
        .proxy_health(&topic.address)
        .and_then(|it| it.disk);
    is_guarded && disk.is_some_and(|it| it.io_error.is_some())
}

/// Fails unless the broker accepts writes, gets none from its proxy, or has no canary.
pub(crate) async fn write(ctx: &Context, cluster: &RivvenCluster) -> Result<(), StepError> {
    let recorded = recorded(cluster);
    if !recorded.created {
        return Ok(());
    }
    let Some(topic) = Box::pin(topic(&ctx.observer, cluster)).await else {
        return Ok(());
    };
    let before = topic.find().await;
    let ends = topic.brokers.canary_ends(&topic.address).await;
    // A write would raise the end, and retention would delete the records for which a snapshot was restored.
    if recorded.has_fallen(ends, &topic.container_id) {
        ctx.findings.send(name_of(&cluster.metadata));
        return Err(StepError::conflict("the volume has gone back in time"));
    }
    if proxy_refuses_records(&ctx.observer, cluster, &topic) {
        return Ok(());
    }
    if let Some(refusal) = recorded
        .refusal
        .filter(|refusal| refusal.container == topic.container_id)
    {
        return Err(StepError::conflict(refusal.message));
    }
    // The end is not known, so it cannot be compared before the write.
    if let (Topic::Unknown { why }, None) = (&before.0, ends.current()) {
        return Err(StepError::conflict(why));
    }
    let written = write_canary(&ctx.executor, &topic).await;
    if topic.find().await != before {
        // The proxy's cached report would not yet say that it has stopped the writes.
        topic.brokers.invalidate([&topic.address].into_iter()).await;
        ctx.findings.send(name_of(&cluster.metadata));
    }
    written
}

pub(crate) async fn write_canary(
    executor: &Executor,
    topic: &CanaryTopic,
) -> Result<(), StepError> {
    executor.ensure_leader()?;
    Ok(topic.write().await?)
}
