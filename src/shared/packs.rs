//! Finds the topics that may hold packs, which are records with many changes of a CDC source.

use rivven_fsm::connect::Subscription;

use super::cluster_ref::may_manage;
use crate::api::RivvenConnect;
use crate::api::connectors::SourceConnector;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;

/// Says which source may have written packs to the topic, and when that is over.
pub(crate) fn in_topic(caches: &Caches, cluster: (&str, &str), topic: &str) -> Option<String> {
    let describe = |connect: &RivvenConnect| {
        let ObjectKey {
            namespace, name, ..
        } = ObjectKey::of(connect);
        if connect.spec.cluster_ref.target(namespace) != cluster {
            return None;
        }
        let source = connect.spec.sources.iter().find(|it| packs(it, topic))?;
        Some(format!(
            "the topic {topic} may hold packed changes of the source {} of RivvenConnect {namespace}/{name}, until pack_changes is removed there",
            source.name
        ))
    };
    let found = caches
        .connects
        .select_all(|found| found.0.as_ref().ok().and_then(describe).is_some());
    let connects = found.iter().filter_map(|found| found.0.as_ref().ok());
    // A team must not get the objects of another one refused by naming its topic.
    let may_write = |connect: &&RivvenConnect| {
        let namespace = ObjectKey::of(*connect).namespace;
        caches.is_cluster(cluster.0, cluster.1, |it| {
            may_manage(caches, it, namespace, topic)
        })
    };
    connects.filter(may_write).filter_map(describe).min()
}

/// The value `false` and a disabled source count too, because the topic keeps earlier packs.
fn packs(source: &SourceConnector, topic: &str) -> bool {
    source.config.contains_key("pack_changes")
        && Subscription::new("", &source.destinations(), None).reads(topic)
}
