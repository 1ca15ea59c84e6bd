//! Collects the ACLs of a cluster's topics for its ConfigMap.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Resource, ResourceExt};
use rivven_fsm::status::ConditionType;
use tokio::time::Instant;

use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::status::CommonStatus;
use crate::memory::{CollectedAcls, Memory};
use crate::names;
use crate::shared::acls::{self, Rules};
use crate::shared::topic_owner::{is_claimed_on, manages_topic};

/// Collected ACLs are reused for this long. Each write of the ConfigMap triggers a reconcile, so it
/// would otherwise be rewritten continuously while thousands of topics with ACLs are created.
pub(crate) const ACL_DEBOUNCE: Duration = Duration::from_secs(1);

/// Returns true if the current generation of a topic was reconciled and accepted.
pub fn is_accepted(topic: &RivvenTopic) -> bool {
    let observed = topic.status.as_ref().map(|it| it.observed_generation);
    observed == Some(topic.metadata.generation)
        && topic
            .condition_if(ConditionType::SpecAccepted, true)
            .is_some()
}

/// Adds the ACLs of all topics of a cluster to its desired ConfigMap.
pub(crate) fn add_acls(
    caches: &Caches,
    memory: &Memory,
    cluster: &RivvenCluster,
    desired: &mut ConfigMap,
) {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let live = caches
        .config_maps
        .get(&namespace, &names::config_map(&name));
    let before = live
        .as_ref()
        .and_then(|map| map.data.as_ref()?.get(names::ACLS_KEY));
    let files = desired.data.get_or_insert_default();
    let (uid, generation) = (cluster.uid().unwrap_or_default(), cluster.meta().generation);
    let recent = memory.get(&uid, |state| state.acls.clone());
    let recent =
        recent.filter(|acls| acls.generation == generation && acls.at.elapsed() < ACL_DEBOUNCE);
    let collected = recent.unwrap_or_else(|| {
        Arc::new(CollectedAcls {
            rules: collect_acls(caches, cluster, before.map_or("", String::as_str)),
            generation,
            at: Instant::now(),
        })
    });
    let file = acls::file(&collected.rules, files.values().map(String::len).sum());
    memory.update(&uid, |state| state.acls = Some(collected));
    files.insert(names::ACLS_KEY.to_owned(), file);
}

/// A topic keeps its `written` ACLs if its spec is refused, unreadable or not reconciled yet: an
/// invalid partition count must not lock out its clients.
fn collect_acls(caches: &Caches, cluster: &RivvenCluster, written: &str) -> Rules {
    let cluster_ns = cluster.namespace().unwrap_or_default();
    let topics = caches.topics_of(cluster);
    let all_read = topics.unknown.is_empty();
    let (mut rules, mut known) = (Rules::new(), BTreeSet::new());
    for (namespace, name) in topics.seen {
        let Some(found) = caches.topics.get(&namespace, &name) else {
            continue;
        };
        let topic = found.unpack();
        let is_read = topic.is_ok();
        // Most topics have no ACLs. Those matter only if they or other topics are unreadable.
        let matters = |topic: &RivvenTopic| !(is_read && all_read && topic.spec.acls.is_empty());
        let topic = topic.ok().or_else(|| found.outline()).filter(matters);
        let Some(topic) = topic.filter(|topic| is_claimed_on(topic, cluster)) else {
            continue;
        };
        let name = topic.topic_name();
        if !manages_topic(caches, &topic, cluster) {
            // Do not keep its previous ACLs on behalf of an unreadable object.
            known.insert(name);
            continue;
        }
        let lines = if is_read && (topic.spec.acls.is_empty() || is_accepted(&topic)) {
            acls::entries(&name, &topic.spec.acls)
        } else {
            acls::entries_of(written, &name)
        };
        rules.entry(namespace).or_default().extend(lines);
        known.insert(name);
    }
    if !all_read {
        let others = acls::entries_except(written, &known);
        rules.entry(cluster_ns).or_default().extend(others);
    }
    rules
}
