//! Reads what the retention controller has found, for the status of other objects.
//!
//! A process that has just started has found nothing yet. The object then keeps the condition that
//! it has, so that a restart of the operator does not resolve an alert.

use chrono::{DateTime, Utc};
use kube::{Resource, ResourceExt};
use rivven_fsm::status::ConditionType;
use rivven_fsm::{Cause, Reason};

use super::cluster_ref::may_refer;
use crate::api::{ClusterRef, RivvenConnect};
use crate::k8s::caches::Caches;
use crate::k8s::status::CommonStatus;
use crate::memory::Memory;

/// Returns why retention waits for a backup, or no longer can: for one topic, or for all.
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
    let mut conditions = object.conditions().iter();
    let condition = conditions.find(|condition| condition.type_ == kind.as_str())?;
    let mut reasons = Reason::ALL.iter();
    let reason = reasons.find(|reason| reason.as_str() == condition.reason)?;
    Some(Cause::new(*reason, &condition.message))
}
