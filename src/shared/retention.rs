//! Reads what the retention controller may do and what it has found, also for the status of other objects.
//!
//! A process that has just started has found nothing yet. The object then keeps the condition that
//! it has, so that a restart of the operator does not resolve an alert.

use chrono::{DateTime, Utc};
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::Permissions;
use rivven_fsm::retention::{ClusterLimits, Preconditions, Scope};
use rivven_fsm::status::{Cause, ConditionType, Reason};

use super::accepted_spec::needs_operator_retention;
use super::cluster_ref::{may_refer, running_capabilities};
use super::summary::summary;
use super::topic_spec::retention;
use crate::annotations::{self, Annotations};
use crate::api::{ClusterRef, RivvenCluster, RivvenClusterSpec, RivvenConnect};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::status::CommonStatus;
use crate::memory::Memory;

/// Returns what both the requested and the `accepted` spec allow, if anything.
pub(crate) fn settings(
    cluster: &RivvenCluster,
    accepted: &RivvenClusterSpec,
) -> Option<ClusterLimits> {
    let limits = |spec: &RivvenClusterSpec| {
        let scope = cluster.retention_scope(spec)?;
        Some(ClusterLimits::new(
            scope,
            retention(spec),
            spec.config.log_retention_bytes,
        ))
    };
    ClusterLimits::in_force(limits(accepted), limits(&cluster.spec))
}

/// Observes what decides the permission of retention, and the condition `RetentionEnforced`.
pub(crate) fn preconditions(
    caches: &Caches,
    cluster: &RivvenCluster,
    scope: Option<Scope>,
) -> Preconditions {
    let key = ObjectKey::of(cluster);
    let summary = summary(cluster);
    Preconditions {
        is_current: caches.cluster(key.namespace, key.name).is_ok(),
        scope,
        serves: summary.permissions.is_some_and(Permissions::allows_changes),
        brokers_enforce: !needs_operator_retention(&running_capabilities(cluster)),
        is_deleted: cluster.metadata.deletion_timestamp.is_some(),
        is_paused: cluster.spec.paused,
        has_open_loss: summary.has_open_loss(),
        awaits_confirmation: cluster.annotations().has(annotations::RESTORED),
    }
}

/// Returns why retention waits for a backup or a sink: for one topic, or for all.
pub(crate) fn hold(
    memory: &Memory,
    object: &impl CommonStatus,
    (cluster_uid, topic): (&str, Option<&str>),
    now: DateTime<Utc>,
) -> Option<Cause> {
    match memory.get(cluster_uid, |state| state.retention_holds.clone()) {
        Some(holds) => holds.cause(topic, now.timestamp_millis()),
        None => reported(object, ConditionType::ExpiredRecordsSaved),
    }
}

/// Returns which sinks of a connect are about to lose records.
pub(crate) fn risks(caches: &Caches, memory: &Memory, connect: &RivvenConnect) -> Option<Cause> {
    let cluster = cluster_uid(caches, &connect.namespace()?, &connect.spec.cluster_ref)?;
    match memory.get(&cluster, |state| state.sink_risks.clone()) {
        Some(risks) => risks.by_connect.get(&connect.uid()?)?.cause(),
        None => reported(connect, ConditionType::SinksKeepUp),
    }
}

/// Returns the uid of the cluster that an object in `namespace` refers to, if it may.
pub(crate) fn cluster_uid(
    caches: &Caches,
    namespace: &str,
    reference: &ClusterRef,
) -> Option<String> {
    let (cluster_ns, name) = reference.target(namespace);
    let cluster = caches.clusters.get(cluster_ns, name)?;
    let uid = cluster.meta().uid.clone();
    uid.filter(|_| may_refer(caches, cluster_ns, name, namespace))
}

fn reported(object: &impl CommonStatus, kind: ConditionType) -> Option<Cause> {
    let condition = object.condition(kind)?;
    Some(Cause::new(
        Reason::from_code(&condition.reason)?,
        &condition.message,
    ))
}
