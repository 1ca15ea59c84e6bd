//! Compares the defaults of a topic with the settings of its cluster, which it does not inherit.

use kube::ResourceExt;
use rivven_fsm::retention::{Kept, NO_LIMIT, Owner, Scope, kept};
use rivven_fsm::topic::{Cluster, Findings, Observation, Uninherited};

use crate::api::RivvenTopic;
use crate::api::topic::{TopicConfig, replication_factor};
use crate::k8s::caches::Caches;
use crate::shared::retention::circumstances;

/// Notes who deletes expired records, and where the cluster asks for more than a default of the topic gives.
pub(super) fn observe(
    caches: &Caches,
    topic: &RivvenTopic,
    seen: &Observation,
    findings: &mut Findings,
) {
    let own = topic.namespace().unwrap_or_default();
    let (namespace, name) = topic.spec.cluster_ref.target(&own);
    let found = caches.clusters.get(namespace, name);
    let cluster = found.as_ref().and_then(|found| found.0.as_ref().ok());
    let (Some(cluster), Cluster::Ready { .. }) = (cluster, &seen.cluster) else {
        return;
    };
    let brokers_delete = circumstances(caches, cluster, None).brokers_enforce;
    findings.operator_deletes_records =
        !brokers_delete && cluster.spec.storage.delete_expired.is_some();

    let (config, default) = (&topic.spec.config, TopicConfig::default());
    let of_cluster = &cluster.spec.config;
    let owner = Owner::Managed(&seen.requested.config);
    let retention = kept(&seen.requested.topic, owner, Scope::Managed, Kept::ALL).time;
    let expires = (brokers_delete || findings.operator_deletes_records) && retention != NO_LIMIT;
    let fields = [
        (
            "replicationFactor",
            "config.defaultReplicationFactor",
            of_cluster.default_replication_factor,
            topic.spec.replication_factor == replication_factor()
                && of_cluster.default_replication_factor > replication_factor(),
        ),
        (
            "config.minInsyncReplicas",
            "config.minInsyncReplicas",
            of_cluster.min_insync_replicas,
            config.min_insync_replicas == default.min_insync_replicas
                && i64::from(of_cluster.min_insync_replicas) > default.min_insync_replicas.into(),
        ),
        (
            "config.retentionMs",
            "config.logRetentionHours",
            of_cluster.log_retention_hours,
            expires
                && config.retention_ms == default.retention_ms
                && i64::from(of_cluster.log_retention_hours) * 3_600_000 > default.retention_ms,
        ),
    ];
    findings.uninherited = fields
        .into_iter()
        .filter(|(.., is_higher)| *is_higher)
        .map(|(of_topic, of_cluster, value, _)| Uninherited::new(of_topic, of_cluster, value))
        .collect();
}
