//! Selects the changes of one kind that trigger reconciles of another. Any other change, such as a
//! new status message of a cluster, would reconcile thousands of topics in vain.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use parking_lot::Mutex;
use rivven_fsm::status::ConditionType;
use rivven_fsm::status::Record;
use serde_json::json;
use tokio::sync::broadcast;

use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::cluster::resolve::acls::{ACL_DEBOUNCE, is_accepted};
use crate::k8s::caches::Caches;
use crate::k8s::changes::{BACKLOG, Changes, Name, Trigger, name_of};
use crate::k8s::compare;
use crate::k8s::pod::container_id;
use crate::k8s::remembered::record_id;
use crate::k8s::status::CommonStatus;
use crate::names;
use crate::reconcile::Context;
use crate::shared::accepted_spec;
use crate::shared::summary::{may_lack_records, refusal_of_records, summary};
use crate::topic::observe::proxy_rules;

#[derive(Clone)]
pub(super) struct Triggers {
    /// Changes of a cluster that concern the objects that refer to it.
    pub(super) clusters: Changes,
    /// The ACL file of a cluster was written.
    acls_written: Changes,
    /// The ACLs of a topic of this cluster have changed.
    acls_changed: broadcast::Sender<Name>,
    /// The spec of a topic of this cluster was edited.
    topics_edited: broadcast::Sender<Name>,
    /// The fingerprint of each topic that has ACLs.
    acls: Arc<Mutex<HashMap<Name, String>>>,
}

impl Triggers {
    pub(super) fn new() -> Self {
        Self {
            clusters: Changes::new(),
            acls_written: Changes::new(),
            acls_changed: broadcast::channel(BACKLOG).0,
            topics_edited: broadcast::channel(BACKLOG).0,
            acls: Arc::default(),
        }
    }

    pub(super) fn on_cluster(&self, cluster: &RivvenCluster) {
        let (meta, status) = (&cluster.metadata, cluster.status.as_ref());
        let summary = summary(cluster);
        let relevant = (
            (&meta.uid, &meta.deletion_timestamp),
            status.map(|status| status.phase),
            (
                summary.permissions,
                summary.allows_pruning(),
                summary.suspends_backups(),
                may_lack_records(cluster),
            ),
            (
                refusal_of_records(cluster),
                cluster.annotations().has(annotations::RESTORED),
            ),
            cluster.annotations().load(annotations::USED_BY),
            (
                &cluster.spec.allowed_namespaces,
                &cluster.spec.namespace_quotas,
                &cluster.spec.auth,
            ),
            cluster.spec.tls.enabled,
            (
                cluster.retention_scope(&cluster.spec),
                cluster.spec.config.log_retention_hours,
                cluster.spec.config.default_replication_factor,
                cluster.spec.config.min_insync_replicas,
            ),
            cluster.annotations().load(annotations::ADOPTABLE_TOPICS),
            record_id(meta, Record::PackedTopics),
        );
        self.clusters
            .send_if_changed(name_of(meta), "cluster", &format!("{relevant:?}"));
    }

    /// Announces a broker's new container. The cluster's status announces the end of one, and topics that noticed
    /// it earlier would write their status twice.
    pub(super) fn on_pod(&self, pod: &Pod) {
        if let Some(cluster) = owner(&pod.metadata, names::CLUSTER)
            && let Some(container) = container_id(pod)
        {
            self.clusters
                .send_if_changed(cluster, &pod.name_any(), container);
        }
    }

    pub(super) fn on_config_map(&self, map: &ConfigMap) {
        // A foreign ConfigMap has no data in the cache, and must take no memory here either.
        if let (Some(cluster), Some(data)) = (owner(&map.metadata, names::CLUSTER), &map.data) {
            let hash = compare::hash(&json!(data.get(names::ACLS_KEY)));
            if let Some(auth) = map.annotations().load(annotations::LOGINS) {
                self.clusters.send_if_changed(
                    cluster.clone(),
                    "logins",
                    &compare::hash(&json!(auth)),
                );
            }
            // Users, connects, backups and restores copy the CA and the name to verify.
            let tls = [
                names::AUTHORITIES_KEY,
                names::CERTIFICATE_KEY,
                names::SERVER_NAME_KEY,
            ];
            let tls = compare::hash(&json!(tls.map(|key| data.get(key))));
            self.clusters.send_if_changed(cluster.clone(), "tls", &tls);
            // Topics and retention inherit from the accepted spec too.
            if let Some(config) = accepted_spec::of_cluster(map.annotations()).map(|it| it.config) {
                let inherited = format!(
                    "{} {} {}",
                    config.log_retention_hours,
                    config.log_retention_bytes,
                    config.min_insync_replicas
                );
                self.clusters
                    .send_if_changed(cluster.clone(), "inherited", &inherited);
            }
            self.acls_written.send_if_changed(cluster, "acls", &hash);
        }
    }

    pub(super) fn on_topic(&self, topic: &RivvenTopic, is_deleted: bool) {
        let (name, acls) = (name_of(&topic.metadata), &topic.spec.acls);
        let cluster_uid = topic.annotations().load(annotations::TOPIC_MARK);
        let fingerprint = cluster_uid
            .filter(|_| !acls.is_empty() && !is_deleted)
            .map(|uid| format!("{uid} {} {acls:?}", is_accepted(topic)));
        let before = match &fingerprint {
            Some(fingerprint) => self.acls.lock().insert(name.clone(), fingerprint.clone()),
            None => self.acls.lock().remove(&name),
        };
        let (namespace, cluster) = topic.target();
        if before != fingerprint {
            let _ = self.acls_changed.send((namespace.into(), cluster.into()));
        }
        // Neither a new object nor a deletion, which raises the generation too, lowers a limit that retention knows.
        let observed = topic.status.as_ref().and_then(|it| it.observed_generation);
        let is_edited = observed > Some(0) && observed < topic.metadata.generation;
        if is_edited && topic.metadata.deletion_timestamp.is_none() {
            let _ = self.topics_edited.send((namespace.into(), cluster.into()));
        }
    }

    /// Yields the topics whose ACLs are not applied yet, whenever their cluster's file is written.
    pub(super) fn topics_awaiting_acls(&self, caches: Caches) -> Trigger {
        self.acls_written.subscribe(move |cluster| {
            let mut topics = caches.topic_names.of(cluster);
            topics.retain(|(namespace, name)| {
                let topic = caches.topics.get(namespace, name);
                let topic = topic.and_then(|topic| topic.unpack().ok());
                topic.is_some_and(|it| it.condition_if(ConditionType::AclsApplied, false).is_some())
            });
            topics
        })
    }

    /// Yields clusters in batches, once the ACLs collected before the change have expired.
    pub(super) fn clusters_with_new_acls(&self) -> Trigger {
        in_batches(self.acls_changed.subscribe())
    }

    /// Yields clusters in batches, so that a lowered retention is announced while its author still watches.
    pub(super) fn clusters_with_edited_topics(&self) -> Trigger {
        in_batches(self.topics_edited.subscribe())
    }
}

fn in_batches(changes: broadcast::Receiver<Name>) -> Trigger {
    let batch = async |mut changes: broadcast::Receiver<Name>| {
        let mut names = BTreeSet::new();
        while names.is_empty() {
            match changes.recv().await {
                Err(broadcast::error::RecvError::Closed) => return None,
                // The next change of a cluster, or its resync, makes up for a missed one.
                received => names.extend(received.ok()),
            }
        }
        tokio::time::sleep(ACL_DEBOUNCE).await;
        names.extend(std::iter::from_fn(|| changes.try_recv().ok()));
        tokio::time::sleep(ACL_DEBOUNCE).await;
        Some((futures::stream::iter(names), changes))
    };
    futures::stream::unfold(changes, batch).flatten().boxed()
}

/// Yields the topics whose condition `AclsApplied` is outdated, whenever a proxy has another policy.
pub(super) fn topics_with_new_rules(ctx: &Context) -> Trigger {
    let observer = ctx.observer.clone();
    ctx.access_outcomes.subscribe(move |cluster| {
        let is_outdated = |(namespace, name): &Name| {
            let topic = observer.caches.topics.get(namespace, name)?.unpack().ok()?;
            let cause = proxy_rules(&observer, &topic)?.cause();
            let mut conditions = topic.conditions().iter();
            Some(!conditions.any(|it| {
                it.type_ == "AclsApplied"
                    && it.reason == cause.reason.as_str()
                    && it.message == cause.message
                    && it.observed_generation == topic.metadata.generation
            }))
        };
        let mut topics = observer.caches.topic_names.of(cluster);
        topics.retain(|topic| is_outdated(topic) == Some(true));
        topics
    })
}

/// Returns the owner that a label names. A forged label causes only an extra reconcile.
pub(super) fn owner(meta: &ObjectMeta, label: &str) -> Option<Name> {
    let name = meta.labels.as_ref()?.get(label)?;
    Some((meta.namespace.clone()?, name.clone()))
}
