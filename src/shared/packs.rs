//! Finds the topics that may hold packs, which are records with many changes of a CDC source.
//!
//! Packs outlast the setting, the source and its connect. So the cluster has a record of their topics,
//! until a person confirms that the last pack is gone.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use rivven_contract::keys;
use rivven_fsm::Kind;
use rivven_fsm::connect::Subscription;
use rivven_fsm::status::{self, Confirmation};
use serde_json::{Value, json};

use super::accepted_connect::in_force;
use super::cluster_ref::{allows, may_manage};
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::connectors::SourceConnector;
use crate::api::{RivvenCluster, RivvenConnect};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::remembered::record_id;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;

/// Names and patterns of topics, by the namespace of the connect that wrote to them.
type Record = BTreeMap<String, Vec<String>>;

const PACKED: Annotation<Json<Record>> = annotations::PACKED_TOPICS.holding();
const SETTING: &str = "pack_changes";
/// All annotations of the cluster share 256 KiB, which a connect must not be able to fill.
const MAX_BYTES: usize = 32 << 10;

/// Says why the topic may hold packs, and how to confirm that it has none.
pub(crate) fn in_topic(caches: &Caches, target: (&str, &str), topic: &str) -> Option<String> {
    let found = caches.clusters.get(target.0, target.1)?;
    let cluster = found.0.as_ref().ok()?;
    // A team must not get the objects of another one refused by naming its topic.
    let writes = |namespace: &str, topics: &[String]| {
        Subscription::new("", topics, None).reads(topic)
            && may_manage(caches, cluster, namespace, topic)
    };
    let removal = |connect: &RivvenConnect| {
        let ObjectKey {
            namespace, name, ..
        } = ObjectKey::of(connect);
        if connect.spec.cluster_ref.target(namespace) != target {
            return None;
        }
        // The value `false` and a disabled source count too, because their packs can be older than the record.
        let packs = |it: &&SourceConnector| {
            it.config.contains_key(SETTING) && writes(namespace, &it.destinations())
        };
        let source = &connect.spec.sources.iter().find(packs)?.name;
        Some(format!(
            "remove {SETTING} from the source {source} of RivvenConnect {namespace}/{name}, and "
        ))
    };
    // The cluster's record stands in for the connects that are unknown.
    let connects = caches.allowed_on(&caches.connects, cluster, |_| true).seen;
    let removals = connects
        .iter()
        .filter_map(|it| it.0.as_ref().ok())
        .filter_map(|it| removal(it).or_else(|| removal(&in_force(caches, it)?)));
    let is_recorded = recorded(cluster)
        .iter()
        .any(|(namespace, topics)| writes(namespace, topics));
    let removal = removals.min().or(is_recorded.then(String::new))?;
    let confirmation = match record_id(&cluster.metadata, status::Record::PackedTopics) {
        Some(id) => {
            let command = Confirmation::set(keys::CONFIRM_LOSS, &id).command(Kind::Cluster, target);
            format!("when the last pack has expired, run `{command}`")
        }
        None => "wait until the last pack has expired".to_owned(),
    };
    Some(format!(
        "the topic {topic} may hold packed changes (to end that, {removal}{confirmation})"
    ))
}

fn recorded(cluster: &RivvenCluster) -> Record {
    cluster.annotations().load(PACKED).unwrap_or_default()
}

/// Returns the cluster, and the annotation that adds the topics of a connect's packing sources to its record, if
/// that lacks any.
pub(crate) fn missing_record(
    caches: &Caches,
    connect: &RivvenConnect,
) -> Option<(RivvenCluster, Value)> {
    let own = ObjectKey::of(connect).namespace;
    let (namespace, name) = connect.spec.cluster_ref.target(own);
    let found = caches.clusters.get(namespace, name)?;
    let cluster = found.0.as_ref().ok().filter(|it| allows(it, own))?;
    let packs = |it: &&SourceConnector| it.enabled && it.config.get(SETTING) == Some(&json!(true));
    let sources = connect.spec.sources.iter().filter(packs);
    let mut missing: BTreeSet<_> = sources.flat_map(SourceConnector::destinations).collect();
    let mut record = recorded(cluster);
    let topics = record.entry(own.to_owned()).or_default();
    for topic in &*topics {
        missing.remove(topic);
    }
    if missing.is_empty() {
        return None;
    }
    topics.extend(missing);
    let annotations = PACKED.patch(Some(&record));
    (annotations.to_string().len() <= MAX_BYTES).then(|| (cluster.clone(), annotations))
}

/// Writes [`missing_record`].
pub(crate) async fn record(
    executor: &Executor,
    caches: &Caches,
    connect: &RivvenConnect,
) -> StepResult {
    executor.ensure_leader()?;
    let (mut cluster, annotations) = missing_record(caches, connect)
        .ok_or_else(|| StepError::conflict("the cluster has changed"))?;
    // With the version, neither another connect's topics are overwritten, nor do confirmed ones return.
    let metadata =
        json!({ "resourceVersion": cluster.resource_version(), "annotations": annotations });
    executor.write_metadata(&mut cluster, metadata).await?;
    let (namespace, name) = connect.target();
    Ok(format!(
        "topics with packed changes recorded on RivvenCluster {namespace}/{name}"
    ))
}
