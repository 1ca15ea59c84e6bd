//! Finds the sinks that share their consumer group and a topic with another sink of the cluster.

use std::collections::BTreeMap;

use rivven_fsm::connect::{Connector, SharedGroups};

use super::view::sink_id;
use crate::api::RivvenConnect;
use crate::api::connectors::SinkConnector;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::access::tenants::is_withheld;
use crate::shared::cluster_ref::may_refer;
use crate::shared::sinks::{Readers, subscription};

/// `reads` has the existing topics that each sink of the connect reads.
pub(super) fn shared(
    caches: &Caches,
    connect: &RivvenConnect,
    reads: &BTreeMap<Connector, Vec<String>>,
) -> SharedGroups {
    let (mut shared, key) = (SharedGroups::default(), ObjectKey::of(connect));
    let cluster = connect.spec.cluster_ref.target(key.namespace);
    let own: Vec<_> = active(connect).collect();
    // A connect that may not use the cluster must not learn about those that do.
    if own.is_empty() || !may_refer(caches, cluster.0, cluster.1, key.namespace) {
        return shared;
    }
    let mut compare = |sink: &SinkConnector, name: &str, other: &SinkConnector| {
        let matched = reads.get(&sink_id(sink)).map_or(&[][..], Vec::as_slice);
        shared.compare(
            (&sink.name, subscription(sink)),
            matched,
            (name, subscription(other)),
        );
    };
    for (index, sink) in own.iter().enumerate() {
        for other in &own[index + 1..] {
            compare(sink, &other.name, other);
        }
    }
    for peer in Readers::of(caches, cluster).iter() {
        let peer_key = ObjectKey::of(peer);
        for other in active(peer).filter(|_| peer_key.uid != key.uid) {
            // A sink is refused if its namespace may not use the group, and must learn nothing by it.
            let is_refused = |namespace| {
                caches.is_cluster(cluster.0, cluster.1, |it| {
                    is_withheld(caches, it, namespace, &other.consumer_group)
                })
            };
            let is_shared = own
                .iter()
                .any(|sink| sink.consumer_group == other.consumer_group);
            if !is_shared || is_refused(key.namespace) || is_refused(peer_key.namespace) {
                continue;
            }
            for sink in own
                .iter()
                .filter(|sink| sink.consumer_group == other.consumer_group)
            {
                let name = format!(
                    "{} of RivvenConnect {}/{}",
                    other.name, peer_key.namespace, peer_key.name
                );
                compare(sink, &name, other);
            }
        }
    }
    shared
}

/// A sink that is stopped commits nothing, so another one can take over its group.
fn active(connect: &RivvenConnect) -> impl Iterator<Item = &SinkConnector> {
    let sinks = connect.spec.sinks.iter();
    sinks.filter(|sink| sink.enabled && connect.spec.replicas > 0)
}
