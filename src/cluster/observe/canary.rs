//! Observes the canary topic of a cluster.

use kube::ResourceExt;
use rivven_fsm::cluster::canary::{Canary, Probe, Topic};
use rivven_fsm::cluster::{Observation, Partitions};

use super::copies;
use crate::annotations::Annotations;
use crate::api::RivvenCluster;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_label;
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::{broker_address, broker_pod};
use crate::shared::canary::{RECORD, recorded, topic};
use crate::shared::credentials::Credentials;

pub(crate) async fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    seen: &Observation,
) -> Canary {
    let key = ObjectKey::of(cluster);
    let mut canary = Canary::default();
    (canary.namespace, canary.name) = (key.namespace.to_owned(), key.name.to_owned());
    canary.recorded = recorded(cluster);
    canary.inheritable = inheritable(observer, cluster).filter(|_| seen.restore.is_none());
    // Clustered brokers report data loss through their membership.
    let is_standalone =
        !seen.capabilities.clustering && seen.partitions == Partitions::Unreplicated;
    let is_up = seen
        .broker(0)
        .is_some_and(|broker| broker.serves() || !broker.is_unavailable());
    if (is_standalone || canary.recorded.created)
        && is_up
        && seen.deletion.is_none()
        && let Some(target) = topic(observer, cluster).await
    {
        let started_at = broker_pod(&observer.caches, key, 0)
            .as_deref()
            .and_then(pod::started_at);
        let (mut topic, refusal) = target.find().await;
        let recorded = &canary.recorded;
        if topic == Topic::Missing || topic == Topic::Found && !recorded.created {
            match Box::pin(target.find_other()).await {
                Ok(other) => canary.other_topic = other.map(|it| sanitize(&it, &[])),
                // A loss is reported even if it is unknown whose volume this is.
                Err(_) if recorded.created => {
                    canary.other_topic.clone_from(&recorded.found_instead);
                }
                // Once the canary is recorded, nothing would look for the other one again.
                Err(error) => {
                    topic = Topic::Unknown {
                        why: error.to_string(),
                    }
                }
            }
        }
        canary.probe = Some(Probe {
            container: target.container_id,
            started_at: started_at.unwrap_or(seen.seen_at),
            topic,
            refusal,
        });
    }
    let address = broker_address(&observer.settings, key, 0, &Credentials::default());
    canary.ends = observer.brokers.canary_ends(&address).await;
    copies::observe(&observer.caches, cluster, seen, &mut canary);
    canary
}

/// A copied annotation alone proves nothing, so the claim's label must name the same earlier cluster.
fn inheritable(observer: &Observer, cluster: &RivvenCluster) -> Option<String> {
    let key = ObjectKey::of(cluster);
    let record = cluster.annotations().load(RECORD)?;
    let earlier = record
        .cluster
        .filter(|uid| uid != key.uid && record.state.created)?;
    let claim = observer
        .caches
        .claims
        .get(key.namespace, &names::claim(key.name, 0))?;
    has_label(&claim.metadata, names::CLUSTER_UID, &earlier)
        .then(|| record.state.inherited_from.unwrap_or(earlier))
}
