//! Observes the canary topic of a cluster.

use kube::ResourceExt;
use rivven_fsm::cluster::Partitions;
use rivven_fsm::cluster::canary::{self, Canary, Probe, State, Topic};

use super::basis::Basis;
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

pub(crate) async fn observe(basis: &Basis<'_>, is_recovery_requested: bool) -> Canary {
    let (observer, cluster) = (basis.observer, basis.live.cluster);
    let recorded = recorded(cluster);
    let (probe, other_topic) = probe(basis, &recorded).await.unzip();
    let address = broker_address(
        &observer.settings,
        basis.live.key,
        0,
        &Credentials::default(),
    );
    let claim = basis.first_claim().filter(|it| it.bound);
    let other_topic = other_topic.flatten();
    let earlier_suffix = other_topic
        .as_ref()
        .and_then(|it| canary::suffix(it, basis.live.key.uid));
    Canary {
        recorded,
        inheritable: inheritable(observer, cluster).filter(|_| basis.restore.is_none()),
        probe,
        ends: observer.brokers.canary_ends(&address).await,
        earlier_suffix: earlier_suffix.map(str::to_owned),
        other_topic,
        is_recovery_requested,
        volume: claim.and_then(|it| it.volume.clone()),
    }
}

/// Also returns another canary topic, if the broker has one. This cluster's newest takes precedence.
async fn probe(basis: &Basis<'_>, recorded: &State) -> Option<(Probe, Option<String>)> {
    let Basis { observer, live, .. } = basis;
    // Clustered brokers report data loss through their membership.
    let is_standalone =
        !basis.spec.capabilities.clustering && *basis.partitions == Partitions::Unreplicated;
    let broker = basis.first_broker()?;
    let is_up = broker.serves() || !broker.is_unavailable();
    let is_due = (is_standalone || recorded.created) && is_up && live.deletion().is_none();
    if !is_due || observer.reader.plan_only {
        return None;
    }
    let target = topic(observer, live.cluster).await?;
    let pod = broker_pod(&observer.caches, live.key, 0);
    let (mut topic, refusal) = target.find().await;
    let mut other_topic = None;
    if topic == Topic::Missing || topic == Topic::Found && !recorded.created {
        match Box::pin(target.find_others()).await {
            Ok(others) => {
                let is_own = |it: &&String| canary::suffix(it, live.key.uid).is_some();
                let own = others.iter().filter(is_own).max();
                other_topic = own.or(others.iter().min()).map(|it| sanitize(it, &[]));
            }
            // A loss is reported even if it is unknown whose volume this is.
            Err(_) if recorded.created => other_topic.clone_from(&recorded.found_instead),
            // Once the canary is recorded, nothing would look for the other one again.
            Err(error) => {
                topic = Topic::Unknown {
                    why: error.to_string(),
                }
            }
        }
    }
    let probe = Probe {
        container: target.container_id,
        started_at: pod
            .as_deref()
            .and_then(pod::started_at)
            .unwrap_or(basis.now),
        topic,
        refusal,
    };
    Some((probe, other_topic))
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
        .then(|| record.state.probed_id(&earlier))
}
