//! Observes whether the records of a topic expire, and keeps its limits when its object is deleted.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use rivven_fsm::retention::{Kept, KeptTopics, Scope};
use rivven_fsm::status::Reason;
use rivven_fsm::topic::{Reported, Retention};
use serde_json::json;

use crate::api::defaults::KEPT_TOPICS;
use crate::api::topic::CleanupPolicy;
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::caches::shallow::Each;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::observer::Observer;
use crate::reconcile::Context;
use crate::shared::accepted_spec::accepted_spec;
use crate::shared::cluster_ref::allows;
use crate::shared::removed_guests::{is_remembered, last_limits};
use crate::shared::retention::{cluster_uid, hold, preconditions};
use crate::shared::topic_owner::{is_claimed_on, ownership};
use crate::shared::topic_spec::{completed, is_adopted};

/// The objects of a namespace are deleted together, and all write to the same annotation.
const MAX_CONFLICTS: usize = 16;

pub(super) fn observe(
    observer: &Observer,
    topic: &RivvenTopic,
    cluster: Option<&RivvenCluster>,
    now: DateTime<Utc>,
) -> Retention {
    let (caches, spec) = (&observer.caches, &topic.spec);
    let uid = cluster_uid(caches, ObjectKey::of(topic).namespace, &spec.cluster_ref);
    Retention {
        hold: uid.and_then(|uid| {
            hold(
                &observer.memory,
                topic,
                (&uid, Some(&topic.topic_name())),
                now,
            )
        }),
        operator_deletes_records: cluster.is_some_and(|it| {
            !preconditions(caches, it, None).brokers_enforce
                && it.retention_scope(&it.spec).is_some()
        }),
        is_not_inherited: cluster.is_some_and(|it| is_adopted(topic, it))
            && spec.config.retention_ms.is_none()
            && spec.config.cleanup_policy != Some(CleanupPolicy::Compact),
        has_limits_to_keep: cluster.is_some_and(|it| has_limits_to_keep(caches, topic, it)),
    }
}

/// Only at the removal itself. A namespace that was removed before 0.3.0 has kept all records since, and an upgrade of
/// the operator deletes none.
fn has_limits_to_keep(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    let reason = topic.status.as_ref().and_then(|it| it.reason.as_deref());
    let namespace = ObjectKey::of(topic).namespace;
    if allows(cluster, namespace)
        || reason == Some(Reason::NamespaceNotAllowed.as_str())
        || cluster.retention_scope(&cluster.spec) != Some(Scope::All)
    {
        return false;
    }
    let accepted = accepted_spec(caches, ObjectKey::of(cluster));
    last_limits(topic, cluster, accepted.as_ref())
        .is_some_and(|it| !is_remembered(topic, cluster, it))
}

/// Records on the cluster the limits of a topic that `is_kept` without its object, and otherwise removes them.
pub(super) async fn release(
    ctx: &Context,
    topic: &RivvenTopic,
    is_kept: bool,
) -> Result<(), StepError> {
    let caches = &ctx.observer.caches;
    let (namespace, name) = topic.target();
    let found = caches.clusters.get(namespace, name);
    let cluster = found.as_ref().and_then(|found| found.0.as_ref().ok());
    let Some(cluster) =
        cluster.filter(|it| is_claimed_on(topic, it) && it.metadata.deletion_timestamp.is_none())
    else {
        return Ok(());
    };
    let limits = is_kept.then(|| limits(caches, topic, cluster));
    match record(&ctx.executor, cluster, &topic.topic_name(), limits).await {
        // A policy that protects the cluster holds up the deletion only if records are at stake.
        Err(error)
            if error.is_refusal() && cluster.retention_scope(&cluster.spec) != Some(Scope::All) =>
        {
            Ok(())
        }
        outcome => outcome,
    }
}

/// An object whose settings were not in force has kept all records.
fn limits(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> Kept {
    let accepted = accepted_spec(caches, ObjectKey::of(cluster));
    if let Some(last) = last_limits(topic, cluster, accepted.as_ref()) {
        return last;
    }
    let spec = completed(topic, cluster, accepted.as_ref(), &Reported::NotAsked);
    let ownership = ownership(caches, topic, cluster);
    if spec.problems.is_empty() && ownership.manages() && ownership.competing_owner().is_none() {
        Kept::of_managed(&spec.topic, &spec.config)
    } else {
        Kept::ALL
    }
}

async fn record(
    executor: &Executor,
    cached: &RivvenCluster,
    topic: &str,
    limits: Option<Kept>,
) -> Result<(), StepError> {
    let key = ObjectKey::of(cached);
    let (mut cluster, mut conflicts) = (cached.clone(), 0..MAX_CONFLICTS);
    loop {
        let before = cluster.kept_topics();
        let after = before.with(topic, limits);
        if after == before {
            return Ok(());
        }
        executor.ensure_leader()?;
        let annotations = KEPT_TOPICS.patch((after != KeptTopics::default()).then_some(&after));
        let metadata = json!({ "uid": key.uid, "resourceVersion": cluster.resource_version(), "annotations": annotations });
        match executor.write_metadata(&mut cluster, metadata).await {
            Err(StepError::Moved(_)) if conflicts.next().is_some() => {}
            outcome => return outcome,
        }
        let api = executor.api::<Each<DeserializeGuard<RivvenCluster>>>(key.namespace);
        match api.get_opt(key.name).await? {
            Some(Each(DeserializeGuard(Ok(live)))) if live.uid() == cached.uid() => cluster = live,
            _ => return Ok(()),
        }
    }
}
