//! Observes the topics of a single broker: from its proxy, or else from their objects.

use kube::ResourceExt;
use rivven_contract::proxy::ProxyHealth;

use super::basis::Basis;
use crate::annotations::{self, Annotations};
use crate::shared::brokers::broker_pod;
use crate::shared::topic_owner::is_claimed_on;

pub(crate) struct Topics {
    pub partitions: u64,
    /// Those whose compaction nothing limits.
    pub compacted: Vec<String>,
}

pub(crate) fn observe(basis: &Basis<'_>, serves: bool, health: Option<&ProxyHealth>) -> Topics {
    let disk = health.and_then(|it| it.disk.as_ref());
    let (caches, cluster, key) = (&basis.observer.caches, basis.live.cluster, basis.live.key);
    let is_measured = if serves {
        disk.and_then(|it| it.compaction.as_ref()?.memory_limit_bytes)
            .is_some()
    } else {
        // The proxy does not answer, as after its broker was killed.
        broker_pod(caches, key, 0)
            .is_none_or(|it| it.annotations().has(annotations::COMPACTION_GUARD))
    };
    let can = &basis.spec.capabilities;
    let mut topics = Vec::new();
    if !is_measured && !can.clustering && !can.crash_safe_records {
        topics.extend(
            caches
                .last_seen_topics((key.namespace, key.name))
                .filter(|it| is_claimed_on(it, cluster)),
        );
    }
    let counts = topics
        .iter()
        .map(|it| it.spec.partitions.or(it.last_shape(cluster).0).unwrap_or(1));
    let compacted = topics.iter().filter(|it| it.spec.config.is_compacted());
    let measured = disk.and_then(|it| it.contents.as_ref());
    Topics {
        partitions: measured.map_or_else(|| counts.map(u64::from).sum(), |it| it.partitions),
        compacted: compacted
            .map(crate::api::topic::RivvenTopic::topic_name)
            .collect(),
    }
}
