//! Collects the values of `rivven.io/restarted-at` from which that of the pod template is chosen.

use kube::ResourceExt;

use crate::annotations::{Annotations, RESTARTED_AT};
use crate::cluster::observe::brokers::BrokerReports;
use crate::cluster::observe::cluster::LiveCluster;
use crate::k8s::caches::Caches;
use crate::k8s::stateful_set::pod_annotations;
use crate::shared::brokers::broker_pod;

pub(super) fn restarted_at(
    caches: &Caches,
    live: &LiveCluster<'_>,
    reports: &BrokerReports,
) -> Option<String> {
    let request = live.cluster.annotations().load(RESTARTED_AT);
    let template = live
        .own_set()
        .map(|set| pod_annotations(set).load(RESTARTED_AT).cloned());
    let running: Vec<_> = (reports.brokers.iter())
        .filter_map(|broker| broker_pod(caches, live.key, broker.ordinal))
        .filter(|pod| pod.metadata.deletion_timestamp.is_none())
        .map(|pod| pod.annotations().load(RESTARTED_AT).cloned())
        .collect();
    rivven_fsm::change::restarted_at(request.map(String::as_str), template, &running)
}
