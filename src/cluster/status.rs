//! Builds the status of a cluster from the observation and the decision.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster;
use rivven_fsm::cluster::diagnosis::{Health, diagnose, ready_brokers};
use rivven_fsm::cluster::members::serving_members;
use rivven_fsm::facts::{Answer, Broker, quantity};
use rivven_fsm::status::{Condition, ConditionType, Reason, Record, Status};

use super::view::ClusterView;
use crate::annotations::{self, Annotations};
use crate::api::{
    BlockedBy, BrokerStatus, Confirmation, PlannedStep, RivvenCluster, RivvenClusterStatus,
    VolumeStatus,
};
use crate::k8s::remembered;
use crate::k8s::write::status::new_conditions;
use crate::names;
use crate::shared::accepted_spec::was_refused_before_upgrade;

/// The status of a cluster.
pub(crate) fn build(
    object: &RivvenCluster,
    view: &ClusterView,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenClusterStatus {
    let (name, observed) = (object.name_any(), &view.observation);
    let is_desired = |b: &Broker| b.ordinal < observed.spec.replicas;
    let brokers: Vec<BrokerStatus> = observed
        .brokers
        .iter()
        .map(|b| broker(&name, b, is_desired(b), decided, now))
        .collect();
    let ready = ready_brokers(observed, now);
    let versions: BTreeSet<&str> = brokers
        .iter()
        .filter_map(|b| b.version.as_deref())
        .collect();
    let pods = observed.brokers.iter().filter(|b| b.pod.is_some()).count();
    let capacity = observed
        .desired_brokers()
        .filter_map(|b| b.claim.as_ref()?.capacity)
        .min();
    let exists = observed.objects.stateful_set.is_some();
    let is_refused = decided
        .condition(ConditionType::SpecAccepted)
        .is_some_and(Condition::needs_attention);
    RivvenClusterStatus {
        phase: Some(decided.phase()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: object.metadata.generation,
        address: Some(view.address.clone()),
        refused_generation: object
            .metadata
            .generation
            .filter(|_| is_refused && !was_refused_before_upgrade(object)),
        replicas: Some(u32::try_from(pods).unwrap_or(u32::MAX)),
        ready_replicas: Some(u32::try_from(ready).unwrap_or(u32::MAX)),
        serving_members: Some(serving_members(observed)),
        ready: Some(format!("{ready}/{}", observed.spec.replicas)),
        selector: exists.then(|| {
            let pairs: Vec<String> = names::selector(&name)
                .into_iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            pairs.join(",")
        }),
        version: (!versions.is_empty()).then(|| versions.into_iter().collect::<Vec<_>>().join(",")),
        storage: capacity.map(quantity),
        conditions: new_conditions(object, decided, now),
        brokers: brokers
            .into_iter()
            .filter(|b| exists || b.volume.is_some())
            .collect(),
        blocked_by: BlockedBy::list(decided.blocked_by()),
        plan: decided
            .plan()
            .iter()
            .map(|p| PlannedStep {
                step: p.step.to_owned(),
                on: p.on.clone(),
            })
            .collect(),
        confirmations: Some(confirmations(object, observed, decided)),
        remembered: remembered::of(object.annotations()),
    }
}

fn broker(
    cluster: &str,
    broker: &Broker,
    is_desired: bool,
    decided: &Status,
    now: DateTime<Utc>,
) -> BrokerStatus {
    let ordinal = broker.ordinal.to_string();
    let blocked_by = decided
        .blocked_by()
        .iter()
        .filter(|blocked| blocked.on() == Some(&ordinal));
    let health = diagnose(broker, now);
    let (reason, message) = match &health {
        _ if !is_desired => {
            let does = if broker.pod.is_some() {
                "is leaving"
            } else {
                "has left; its volume stays"
            };
            (
                Some(Reason::ScalingIn.as_str().to_owned()),
                Some(format!("broker {} {does}", broker.ordinal)),
            )
        }
        Health::Available => (None, None),
        Health::Starting(reason, message) | Health::Faulty(reason, message) => {
            (Some(reason.as_str().to_owned()), Some(message.clone()))
        }
    };
    let node_id = match &broker.answer {
        Answer::Reported { node_id, .. } => Some(node_id.clone()),
        _ => None,
    };
    BrokerStatus {
        ordinal: broker.ordinal,
        name: names::pod(cluster, broker.ordinal),
        node_id,
        version: broker.version().map(str::to_owned),
        revision: broker
            .pod
            .as_ref()
            .map(|pod| pod.revision.clone())
            .filter(|revision| !revision.is_empty()),
        ready: health == Health::Available,
        leader: broker.leads_controller(),
        restarts: broker.pod.as_ref().map_or(0, |pod| pod.restarts),
        reason,
        message,
        blocked_by: BlockedBy::list(blocked_by),
        external: broker
            .external
            .as_ref()
            .map_or_else(Vec::new, |external| external.addresses.clone()),
        volume: broker.claim.as_ref().map(|claim| VolumeStatus {
            claim: claim.name.clone(),
            bound: claim.bound,
            capacity: claim.capacity.map(quantity),
            used: claim
                .usage
                .known()
                .map(|figures| format!("{}%", figures.percent)),
        }),
    }
}

/// Also lists a restore about which there is nothing to warn, because no record expires until it is confirmed.
fn confirmations(
    object: &RivvenCluster,
    observed: &cluster::Observation,
    decided: &Status,
) -> Vec<Confirmation> {
    let mut all = Confirmation::list(decided);
    if let Some(restore) = observed.meta.confirmation(Record::Restored)
        && let Some(source) = object.annotations().load(annotations::RESTORED)
        && all.iter().all(|it| it.id != restore.id)
    {
        all.push(Confirmation {
            reason: Reason::RestoredRecordsKept.as_str().to_owned(),
            // Users can write the annotation.
            message: format!(
                "no record expires, because the cluster was restored from {source:.256}"
            ),
            annotation: restore.annotation.to_owned(),
            id: restore.id,
        });
    }
    all
}
