//! The access rules of topics: all of a cluster for its ConfigMap, and whether those of one topic
//! stand there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt};
use serde_json::Value;
use tokio::time::Instant;

use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::memory::{CollectedAcls, Memory};
use crate::names;
use crate::shared::acls::{self, Rules};
use crate::shared::cluster_ref::unreadable_scopes;
use crate::shared::topic_owner::{is_claimed_on, manages_topic};

/// How long what was gathered counts. A cluster's own ConfigMap wakes it: while thousands of topics
/// are made, each with rules, it would be written without an end.
pub const ACL_DEBOUNCE: Duration = Duration::from_secs(1);

/// Whether the spec of a topic as it is now was looked at, and is not refused.
pub fn is_accepted(topic: &RivvenTopic) -> bool {
    topic.status.as_ref().is_some_and(|status| {
        let accepted =
            |condition: &Condition| condition.type_ == "SpecAccepted" && condition.status == "True";
        status.observed_generation == topic.metadata.generation
            && status.conditions.iter().any(accepted)
    })
}

/// Puts the access rules of all topics of a cluster into its ConfigMap.
pub(super) fn add_acls(
    caches: &Caches,
    memory: &Memory,
    cluster: &RivvenCluster,
    desired: &mut Value,
) {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let live = caches
        .config_maps
        .get(&namespace, &names::config_map(&name));
    let before = live
        .as_ref()
        .and_then(|map| map.data.as_ref()?.get(names::ACLS_KEY));
    let others = desired["data"]
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(_, text)| text.as_str());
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
    let file = acls::file(&collected.rules, others.map(str::len).sum());
    memory.update(&uid, |state| state.acls = Some(collected));
    desired["data"][names::ACLS_KEY] = Value::String(file);
}

/// Of a topic whose spec is refused, or was not looked at yet, the rules stay as they are
/// `written`: a number of partitions that cannot be must not cut its clients off. So they do
/// where the object that says them cannot be read.
fn collect_acls(caches: &Caches, cluster: &RivvenCluster, written: &str) -> Rules {
    let (home, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let all_read = unreadable_scopes::<RivvenTopic>(caches, &home, &name).is_empty();
    let (mut rules, mut known) = (Rules::new(), BTreeSet::new());
    for (namespace, name) in caches.topic_names.of(Some((&home, &name))) {
        let Some(found) = caches.topics.get(&namespace, &name) else {
            continue;
        };
        let topic = found.unpack();
        let is_read = topic.is_ok();
        // Most topics have no rules, and then matter only to what may be said
        // elsewhere.
        let counts = |topic: &RivvenTopic| !(is_read && all_read && topic.spec.acls.is_empty());
        let topic = topic.ok().or_else(|| found.outline()).filter(counts);
        let Some(topic) = topic.filter(|topic| is_claimed_on(topic, cluster)) else {
            continue;
        };
        let name = topic.topic_name();
        if !manages_topic(caches, &topic, cluster) {
            // Its earlier rules are not kept for an object that cannot be read.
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
        rules.entry(home).or_default().extend(others);
    }
    rules
}
