//! Finds the sinks that share their consumer group and a topic with another sink of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::connect::{Connector, SharedGroups};
use rivven_fsm::status::Cause;

use super::accepted::Accepted;
use super::topics::read_by;
use super::view::sink_id;
use crate::api::connectors::SinkConnector;
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::accepted_connect::{own_config_map, recorded};
use crate::shared::access::tenants::is_withheld;
use crate::shared::cluster_ref::may_refer;
use crate::shared::sinks::{Readers, subscription};

/// Reports the sinks that run. `reads` has the existing topics that each sink of the connect reads.
pub(super) fn shared(
    caches: &Caches,
    connect: &RivvenConnect,
    reads: &BTreeMap<Connector, Vec<String>>,
) -> SharedGroups {
    let (mut shared, peers) = (SharedGroups::default(), peers(caches, connect));
    let own: Vec<_> = active(connect).collect();
    for (index, sink) in own.iter().enumerate() {
        let matched = reads.get(&sink_id(sink)).map_or(&[][..], Vec::as_slice);
        let later = own[index + 1..].iter().map(|it| (&it.name, *it));
        for (name, other) in later.chain(peers.iter().map(|(name, it)| (name, it))) {
            shared.compare(
                (&sink.name, subscription(sink)),
                matched,
                (name, subscription(other)),
            );
        }
    }
    shared
}

/// Refuses the new and edited sinks that would begin to share a group. Of two such sinks, the first one runs.
pub(super) fn refusals(
    caches: &Caches,
    connect: &RivvenConnect,
    accepted: &Accepted,
    matched: &BTreeMap<String, Vec<String>>,
) -> BTreeMap<Connector, Cause> {
    let before = |sink: &SinkConnector| accepted.entry(&sink_id(sink))?.sink().map(subscription);
    let enabled = connect.spec.sinks.iter().filter(|it| it.enabled);
    let (mut running, edited): (Vec<_>, Vec<_>) =
        enabled.partition(|it| before(it) == Some(subscription(it)));
    let mut refusals = BTreeMap::new();
    // Workers without a recorded spec are from an early release, and run the requested sinks.
    if edited.is_empty() || accepted.config_map.is_some() && accepted.spec.is_none() {
        return refusals;
    }
    let (mut shared, peers) = (SharedGroups::default(), peers(caches, connect));
    for sink in edited {
        let (own, topics) = ((subscription(sink), before(sink)), read_by(sink, matched));
        let others = running.iter().map(|it| (&it.name, *it));
        let refusal = others
            .chain(peers.iter().map(|(name, it)| (name, it)))
            .find_map(|(name, other)| shared.refusal(own, &topics, (name, subscription(other))));
        match refusal {
            Some(refusal) => drop(refusals.insert(sink_id(sink), refusal)),
            None => running.push(sink),
        }
    }
    refusals
}

/// Returns the running sinks of other connects that have one of this connect's groups, each with its name for a message.
fn peers(caches: &Caches, connect: &RivvenConnect) -> Vec<(String, SinkConnector)> {
    let (key, cluster) = (ObjectKey::of(connect), connect.target());
    let groups: BTreeSet<_> = active(connect).map(|it| &it.consumer_group).collect();
    let mut peers = Vec::new();
    // A connect that may not use the cluster must not learn about those that do.
    if groups.is_empty() || !may_refer(caches, cluster.0, cluster.1, key.namespace) {
        return peers;
    }
    for peer in Readers::of(caches, cluster).iter() {
        let peer_key = ObjectKey::of(peer);
        for other in
            active(peer).filter(|it| peer_key.uid != key.uid && groups.contains(&it.consumer_group))
        {
            // A sink is refused if its namespace may not use the group, and must learn nothing by it.
            let is_refused = |namespace| {
                caches.is_cluster(cluster.0, cluster.1, |it| {
                    is_withheld(caches, it, namespace, &other.consumer_group)
                })
            };
            if is_refused(key.namespace)
                || is_refused(peer_key.namespace)
                || !is_accepted(caches, peer_key, other)
            {
                continue;
            }
            let name = format!(
                "{} of RivvenConnect {}/{}",
                other.name, peer_key.namespace, peer_key.name
            );
            peers.push((name, other.clone()));
        }
    }
    peers
}

fn is_accepted(caches: &Caches, connect: ObjectKey<'_>, sink: &SinkConnector) -> bool {
    let has_sink = |spec: RivvenConnectSpec| spec.sinks.iter().any(|it| it.name == sink.name);
    own_config_map(caches, connect).is_some_and(|map| recorded(&map).is_none_or(has_sink))
}

/// A sink that is stopped commits nothing, so another one can take over its group.
fn active(connect: &RivvenConnect) -> impl Iterator<Item = &SinkConnector> {
    let sinks = connect.spec.sinks.iter();
    sinks.filter(|sink| sink.enabled && connect.spec.replicas > 0)
}
