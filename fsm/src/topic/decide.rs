//! Decides the next steps and the status of a RivvenTopic.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};

use super::deletion::{self, BROKER_RETRY};
use super::guards::OF_A_CHANGE;
use super::observation::{Acls, Cluster, Observation, Reported};
use crate::decision::{ConditionStatus, ConditionType, Decision};
use crate::facts::placement;
use crate::guard::{Guard, count, joined, refusals};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};

/// The end of the message of a Ready topic.
pub(super) const MATCHES: &str = "and its configuration matches the spec";

#[doc(hidden)]
pub use super::guards::GUARDS;
#[doc(hidden)]
pub use super::step::Step;
#[doc(hidden)]
pub use crate::compat::topic_decide::*;

/// Decides from the observation alone. The operator calls `Input::decide`.
pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    decide_with(GUARDS, observed, now)
}

/// Like [`decide()`], with the given guards. A test removes each guard and expects another result.
pub fn decide_with(
    guards: &[Guard<Observation>],
    observed: &Observation,
    now: DateTime<Utc>,
) -> Decision<Step> {
    match observed.deletion {
        Some(deletion) => deletion::decide(observed, deletion, now),
        None => acls_applied(by_spec(guards, observed), observed),
    }
}

fn by_spec(guards: &[Guard<Observation>], observed: &Observation) -> Decision<Step> {
    let refusals = refusals(guards, observed);
    let Some(Cause { reason, message }) = joined(&refusals) else {
        let decision = by_cluster(observed);
        return decision.with_condition(
            ConditionType::SpecAccepted,
            true,
            Reason::Accepted,
            "the spec is in force",
        );
    };
    let mut decision = if goes_on(observed, &refusals) {
        by_cluster(&without_growth(observed))
    } else {
        waiting(
            observed,
            Phase::waiting(observed.recorded),
            reason,
            message.clone(),
        )
    };
    // A topic that is otherwise Ready gets the refusal as its reason, so that `kubectl get` shows it.
    if decision.phase == Phase::Ready {
        decision.reason = reason;
        decision.message = format!("{message}; the rest is in force: {}", decision.message);
    }
    decision.with_condition(ConditionType::SpecAccepted, false, reason, message)
}

/// Whether the topic stays in use, because only changes to it are refused.
fn goes_on(observed: &Observation, refusals: &[Cause]) -> bool {
    let only_changes = refusals
        .iter()
        .all(|refusal| OF_A_CHANGE.contains(&refusal.reason));
    observed.is_marked() && observed.reported != Reported::Absent && only_changes
}

/// If one field is refused, the number of partitions may be wrong too, and added partitions cannot be
/// removed.
fn without_growth(observed: &Observation) -> Observation {
    let mut kept = observed.clone();
    if let Reported::Present { partitions, .. } = observed.reported {
        kept.requested.partitions = partitions;
    }
    kept
}

fn by_cluster(observed: &Observation) -> Decision<Step> {
    if let Cluster::Ready { uid, .. } = &observed.cluster {
        return on_cluster(observed, uid);
    }
    let Cause { reason, message } = observed.cluster.standing("topics");
    waiting(
        observed,
        observed.cluster.waiting_phase(observed.recorded),
        reason,
        message,
    )
}

fn on_cluster(observed: &Observation, uid: &str) -> Decision<Step> {
    let topic = &observed.requested.topic;
    let claim = || Step::Claim {
        cluster_uid: uid.to_owned(),
    };
    let is_claimed = observed.is_marked() && observed.finalizer;
    match &observed.reported {
        Reported::NotAsked => unreachable_broker(observed, "the broker has not been checked yet"),
        Reported::Unknown { why } => {
            unreachable_broker(observed, &format!("the broker did not answer: {why}"))
        }
        Reported::Absent => {
            let steps = (!is_claimed)
                .then(claim)
                .into_iter()
                .chain(creation(observed));
            let message = format!("topic {topic} is being created");
            act(
                observed,
                Phase::Provisioning,
                Reason::TopicCreating,
                message,
                steps,
            )
        }
        // A topic without the ownership mark gets here only if the object has the adoption annotation.
        // Otherwise a guard refuses it.
        Reported::Present { .. } | Reported::LeftOver { .. } if !is_claimed => {
            let phase = if observed.is_marked() {
                Phase::Upgrading.if_served(observed.recorded)
            } else {
                Phase::Provisioning
            };
            let message = format!("topic {topic} is being marked as owned by this object");
            act(observed, phase, Reason::TopicCreating, message, [claim()])
        }
        Reported::Present {
            partitions, config, ..
        } => on_topic(observed, *partitions, config),
        Reported::LeftOver { offsets } => {
            let message = format!(
                "deleting the records that a deleted topic with the same name left in topic {topic}"
            );
            let steps = [Step::Empty {
                offsets: offsets.clone(),
            }];
            act(
                observed,
                Phase::Upgrading.if_served(observed.recorded),
                Reason::OldRecords,
                message,
                steps,
            )
        }
    }
}

fn unreachable_broker(observed: &Observation, message: &str) -> Decision<Step> {
    let phase = Phase::Degraded.if_served(observed.recorded);
    waiting(observed, phase, Reason::BrokerUnreachable, message).look_again_in(BROKER_RETRY)
}

fn creation(observed: &Observation) -> impl Iterator<Item = Step> {
    let assignments = assignments(observed);
    // A creation that assigns replicas carries the configuration as well.
    let configures = assignments.is_empty() && !observed.requested.config.is_empty();
    let create = Step::Create {
        partitions: observed.requested.partitions,
        assignments,
        // The broker may have lost this object's topic. Any remaining records then belong to this
        // object.
        anew: !observed.is_marked(),
    };
    let configure = configures.then(|| Step::Configure {
        entries: observed.requested.config.clone(),
    });
    [create].into_iter().chain(configure)
}

fn assignments(observed: &Observation) -> Vec<Vec<u32>> {
    let Cluster::Ready {
        replicates: true,
        brokers,
        ..
    } = observed.cluster
    else {
        return Vec::new();
    };
    let requested = &observed.requested;
    placement::assign(
        requested.partitions,
        requested.replication,
        brokers,
        placement::first_broker(&requested.topic),
    )
}

/// Decides about a topic that exists and belongs to this object.
fn on_topic(
    observed: &Observation,
    partitions: u32,
    config: &BTreeMap<String, String>,
) -> Decision<Step> {
    let desired = observed.requested.partitions;
    if partitions < desired {
        let message = format!("partitions grow from {partitions} to {desired}");
        let steps = [Step::Grow {
            partitions: desired,
        }];
        return act(
            observed,
            Phase::Scaling.if_served(observed.recorded),
            Reason::PartitionsGrowing,
            message,
            steps,
        );
    }
    let differs = |(key, value): &(&String, &String)| config.get(*key) != Some(*value);
    let drifted = observed.requested.config.iter().filter(differs);
    let entries: BTreeMap<String, String> = drifted
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    if !entries.is_empty() {
        let keys: Vec<&str> = entries.keys().map(String::as_str).collect();
        let message = format!("configuration is being altered: {}", keys.join(", "));
        let steps = [Step::Configure { entries }];
        return act(
            observed,
            Phase::Upgrading.if_served(observed.recorded),
            Reason::ConfigAltering,
            message,
            steps,
        );
    }
    let topic = &observed.requested.topic;
    let message = format!(
        "topic {topic} has {}, {MATCHES}",
        count(partitions, "partition")
    );
    toward(observed, Phase::Ready, Reason::AsWanted, message)
}

/// Reconciles again at once, because no watch reports what the broker has done.
fn act(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: String,
    steps: impl IntoIterator<Item = Step>,
) -> Decision<Step> {
    toward(observed, phase, reason, message)
        .with_steps(steps)
        .look_again_in(Duration::ZERO)
}

fn waiting(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: impl Into<String>,
) -> Decision<Step> {
    let cause = Cause::new(reason, message);
    Decision::waiting(Kind::Topic, observed.recorded, phase, cause)
}

fn toward(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: impl Into<String>,
) -> Decision<Step> {
    // The transition table lets a topic that was in use return to Provisioning only through Degraded.
    let phase = match (observed.recorded, phase) {
        (Some(Phase::Ready | Phase::Scaling | Phase::Upgrading), Phase::Provisioning) => {
            Phase::Degraded
        }
        _ => phase,
    };
    Decision::standing(Kind::Topic, observed.recorded, phase, reason, message)
}

/// Reports the state of the access rules, even for a refused spec: they may have been written earlier.
fn acls_applied(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let (status, reason, message) = match observed.acls {
        Acls::None => return decision,
        Acls::NotSupported => (
            ConditionStatus::False,
            Reason::NotSupportedByBroker,
            "this broker version does not support access rules",
        ),
        Acls::Anybody => (
            ConditionStatus::False,
            Reason::AuthenticationOff,
            "the cluster does not check logins, so access rules have no effect: set auth.enabled and auth.rbac.enabled of the RivvenCluster",
        ),
        Acls::Missing => (
            ConditionStatus::False,
            Reason::AclsNotWritten,
            "the rules are not in the ConfigMap of the brokers",
        ),
        Acls::TooMany => (
            ConditionStatus::False,
            Reason::TooManyAcls,
            "the rules are not in the ConfigMap of the brokers: the rules of all topics exceed its limit of 1 MiB, and this topic's were left out",
        ),
        Acls::Written => (
            ConditionStatus::Unknown,
            Reason::EnforcementUnknown,
            "the rules are written in the ConfigMap of the brokers, as acls.yaml, but the brokers do not report whether they enforce them",
        ),
    };
    decision.with_condition(ConditionType::AclsApplied, status, reason, message)
}

/// Whether the phase ends as soon as the steps are done. Such a phase is written only if a step fails,
/// to save writes with thousands of topics.
///
/// The observation may be stale, so a write with the observed `resourceVersion` must precede any
/// request to a broker. If the first step is not such a write, the status has to be written.
pub fn is_passing(decision: &Decision<Step>) -> bool {
    match decision.steps.first() {
        None => decision.requeue == Some(Duration::ZERO),
        Some(first) => matches!(
            first,
            Step::Claim { .. } | Step::HandOver { .. } | Step::RemoveFinalizer { .. }
        ),
    }
}

/// The decision after a step failed: what to record until the next attempt.
pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
    let reason = if step.asks_broker() {
        Reason::BrokerRefused
    } else {
        Reason::StepFailed
    };
    decided.failed_at(Kind::Topic, reason, step.name(), error)
}
