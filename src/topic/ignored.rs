//! Finds the settings of a topic that a released broker stores, and does not obey.

use kube::ResourceExt;
use rivven_fsm::status::Ignored;
use rivven_fsm::topic::EARLIER_RETENTION;

use crate::annotations::{self, Annotations};
use crate::api::topic::{CompressionType, TopicConfig};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::broker::capabilities::{capabilities_of, proxy_knows_protocol};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::brokers::broker_pod;
use crate::shared::cluster_ref::declared_capabilities;

const EXPIRY: &str = "storage.deleteExpired of the RivvenCluster";

/// Leaves out defaults, because the API server writes them into every topic, or has done so.
pub(super) fn settings(
    caches: &Caches,
    topic: &RivvenTopic,
    cluster: Option<&RivvenCluster>,
) -> Vec<Ignored> {
    let Some((cluster, version)) =
        cluster.and_then(|it| Some((it, it.status.as_ref()?.version.as_ref()?)))
    else {
        return Vec::new();
    };
    if capabilities_of(
        version,
        cluster.spec.replicas,
        declared_capabilities(cluster),
    )
    .is_ok_and(|it| it.durable_topic_config)
    {
        return Vec::new();
    }
    let has_limits = || {
        let pod = broker_pod(caches, ObjectKey::of(cluster), 0);
        proxy_knows_protocol(version)
            && pod.is_some_and(|it| it.annotations().has(annotations::MESSAGE_LIMITS))
    };
    let (config, default) = (&topic.spec.config, TopicConfig::default());
    // The broker stores records as they arrive, which is what the first two ask for.
    let unreported = [
        CompressionType::None,
        CompressionType::Producer,
        default.compression_type,
    ];
    let keeps_all = cluster.retention_scope(&cluster.spec).is_none();
    let all = [
        (
            "config.maxMessageBytes",
            config.max_message_bytes != default.max_message_bytes && !has_limits(),
            "sidecars.proxyEnforcesMaxMessageBytes of the RivvenCluster",
        ),
        (
            "config.segmentBytes",
            config.segment_bytes != default.segment_bytes,
            "a later Rivven, so set config.logSegmentBytes of the RivvenCluster instead",
        ),
        (
            "config.compressionType",
            !unreported.contains(&config.compression_type),
            "a Rivven that compresses records",
        ),
        (
            "config.minInsyncReplicas",
            config.min_insync_replicas > Some(1),
            "a Rivven that replicates",
        ),
        (
            "config.retentionMs",
            keeps_all
                && config
                    .retention_ms
                    .is_some_and(|it| it >= 0 && it != EARLIER_RETENTION),
            EXPIRY,
        ),
        (
            "config.retentionBytes",
            keeps_all && config.retention_bytes >= 0,
            EXPIRY,
        ),
    ];
    all.into_iter()
        .filter_map(|(field, is_ignored, needs)| {
            Ignored::advice(is_ignored.then_some(field), needs)
        })
        .collect()
}
