//! Decides the next steps and the status of a RivvenTopic.

use std::collections::BTreeMap;
use std::time::Duration;

use super::adoption::Adoption;
use super::deletion::{self, BROKER_RETRY};
use super::guards::{GUARD_TABLE, REFUSED_CHANGES};
use super::observation::{Acls, Observation, Reported};
use super::step::Step;
use crate::access::TopicRules;
use crate::facts::{Cluster, placement};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Group, Intent, refusals};
use crate::retention::{Kept, hold_finding};
use crate::status::{Cause, ConditionStatus, ConditionType, Finding, Ignored, Reason};
use crate::text::count;

const UNWATCHED_RETRY: Duration = Duration::from_secs(10);
/// The settings with which a broker deletes no record.
const KEEP_ALL: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// Decides what to report and what to do next.
pub fn decide(observed: &Observation) -> Decision<Step> {
    let hold = observed.retention.hold.as_ref().map(hold_finding);
    let intent = intent(observed)
        .with_findings(hold)
        .with_ignored(&ignored(observed))
        .about(&observed.meta);
    Decision::new(Kind::Topic, observed.meta.last_phase, intent)
        .with_harmless(|step| configures_no_deletion(observed, step))
}

/// Thousands of topics are configured when they are new, and after each start of a standalone broker. Such a
/// broker deletes records only by compaction.
fn configures_no_deletion(observed: &Observation, step: &Step) -> bool {
    let Step::Configure { entries } = step else {
        return false;
    };
    let is_new = !observed.adopt && !observed.has_served();
    let compacts = entries
        .get("cleanup.policy")
        .is_some_and(|it| it.contains("compact"));
    is_new || (observed.cluster.is_standalone() && !compacts)
}

fn intent(observed: &Observation) -> Intent<Step> {
    if let Some(deletion) = observed.deletion {
        return deletion::intent(observed, deletion);
    }
    let refusals = refusals(Group::Spec, GUARD_TABLE, observed);
    let refusal = Cause::joined(&refusals);
    let intent = match refusal.clone() {
        None => by_cluster(observed),
        Some(_) if goes_on(observed, &refusals) => by_cluster(&without_growth(observed)),
        Some(refusal) => Intent::waiting(Phase::waiting(observed.meta.last_phase), refusal),
    };
    // No watch reports that a namespace has become readable.
    let is_unreadable = refusals.iter().any(|it| it.reason == Reason::Unreadable);
    // Nor does one report that the connect has recorded its topic, which allows the adoption.
    let is_new = observed
        .created_at
        .is_some_and(|at| observed.meta.now - at < Adoption::WINDOW);
    let may_adopt_soon = is_new && observed.exists() && !observed.is_marked();
    intent
        .with_steps(
            observed
                .retention
                .has_limits_to_keep
                .then_some(Step::KeepLimits),
        )
        .requeue_after((is_unreadable || may_adopt_soon).then_some(UNWATCHED_RETRY))
        .with_findings([Finding::of_spec(refusal.map(Finding::from))])
        .with_findings(access_rules(observed))
        .with_findings(contest(observed))
}

/// Tells the object that manages the topic of a competing owner. A guard tells that owner.
fn contest(observed: &Observation) -> Option<Finding> {
    let owners = &observed.owners;
    let competing_owner = owners
        .competing_owner
        .as_ref()
        .filter(|_| owners.other_owner.is_none())?;
    let topic = &observed.requested.topic;
    let seen =
        format!("RivvenTopic {competing_owner} owns topic {topic} too, so no record is deleted");
    let action =
        "delete the object whose settings should not apply, which leaves the topic as it is";
    let finding = Finding::new(Reason::TopicConflict, seen).with_action(action);
    Some(
        finding
            .in_condition(ConditionType::RetentionEnforced)
            .risk(),
    )
}

fn by_cluster(observed: &Observation) -> Intent<Step> {
    let phase = observed.cluster.waiting_phase(observed.meta.last_phase);
    match (&observed.cluster, &observed.withheld) {
        (Cluster::Ready { uid, .. }, _) if observed.owners.competing_owner.is_some() => {
            on_cluster(&without_deletion(observed), uid, false)
        }
        (Cluster::Ready { uid, .. }, _) => with_retention(
            observed,
            on_cluster(observed, uid, ignored(observed).is_empty()),
        ),
        // A name that the namespace may not use is observed like a namespace that is not allowed.
        (Cluster::NotAllowed, Some(withheld)) => Intent::waiting(phase, withheld.clone())
            .with_findings([Finding::of_spec(Some(withheld.clone().into()))]),
        (cluster, _) => Intent::waiting(phase, cluster.describe(&observed.meta, "topics")),
    }
}

/// Tells the owner of a Ready topic when its records expire.
fn with_retention(observed: &Observation, mut intent: Intent<Step>) -> Intent<Step> {
    if intent.phase != Phase::Ready {
        return intent;
    }
    let requested = &observed.requested;
    if observed.retention.operator_deletes_records {
        let kept = Kept::of_managed(&requested.topic, &requested.config);
        let message = format!("{}; its records {}", intent.cause.text(), kept.describe());
        intent.cause = Finding::new(intent.reason(), message);
    }
    let adopted =
        "an adopted topic does not inherit the retention of its cluster: set config.retentionMs";
    intent.with_findings(
        observed
            .retention
            .is_not_inherited
            .then(|| Finding::note(Reason::NothingExpires, adopted)),
    )
}

/// They are reported even for a refused spec, because they may have been written earlier.
fn access_rules(observed: &Observation) -> Option<Finding> {
    let in_proxy = observed.rules.as_ref().map(TopicRules::finding);
    in_proxy.or_else(|| rules_in_brokers(observed))
}

fn ignored(observed: &Observation) -> Vec<Ignored> {
    let ignores_rules = matches!(
        access_rules(observed).map(|it| it.reason()),
        Some(Reason::AuthenticationOff | Reason::RulesOff | Reason::NotSupportedByBroker)
    );
    let mut all = observed.ignored.clone();
    all.extend(Ignored::advice(
        ignores_rules.then_some("acls"),
        "a cluster that enforces access rules",
    ));
    all
}

/// Whether the topic stays in use, because only changes to it are refused.
fn goes_on(observed: &Observation, refusals: &[Cause]) -> bool {
    let only_changes = refusals
        .iter()
        .all(|refusal| REFUSED_CHANGES.contains(&refusal.reason));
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

/// Leaving these settings out would not do, because the broker would go on with those that it has.
fn without_deletion(observed: &Observation) -> Observation {
    let mut kept = observed.clone();
    let settings = KEEP_ALL.map(|(key, value)| (key.to_owned(), value.to_owned()));
    kept.requested.config.extend(settings);
    kept
}

fn on_cluster(observed: &Observation, uid: &str, applies_all: bool) -> Intent<Step> {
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
                Phase::Upgrading.if_served(observed.meta.last_phase)
            } else {
                Phase::Provisioning
            };
            let message = format!("topic {topic} is being marked as owned by this object");
            act(observed, phase, Reason::TopicCreating, message, [claim()])
        }
        Reported::Present {
            partitions, config, ..
        } => on_topic(observed, *partitions, config, applies_all),
        Reported::LeftOver {
            may_be_deleted: false,
            ..
        } => act(
            observed,
            Phase::Upgrading.if_served(observed.meta.last_phase),
            Reason::OldRecords,
            format!(
                "topic {topic} has older records that nobody has deleted, and is being adopted"
            ),
            [Step::AdoptRecords],
        ),
        Reported::LeftOver { offsets, .. } => {
            let message = format!(
                "deleting the records that a deleted topic with the same name left in topic {topic}"
            );
            let steps = [Step::Empty {
                offsets: offsets.clone(),
            }];
            act(
                observed,
                Phase::Upgrading.if_served(observed.meta.last_phase),
                Reason::OldRecords,
                message,
                steps,
            )
        }
    }
}

fn unreachable_broker(observed: &Observation, message: &str) -> Intent<Step> {
    let phase = Phase::Degraded.if_served(observed.meta.last_phase);
    Intent::waiting(phase, Finding::new(Reason::BrokerUnreachable, message))
        .requeue_after(BROKER_RETRY)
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
        is_first_creation: !observed.is_marked(),
    };
    let configure = configures.then(|| Step::Configure {
        entries: observed.requested.config.clone(),
    });
    [create].into_iter().chain(configure)
}

fn assignments(observed: &Observation) -> Vec<Vec<u32>> {
    let Some(brokers) = observed.cluster.replicating_brokers() else {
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
    applies_all: bool,
) -> Intent<Step> {
    let desired = observed.requested.partitions;
    if partitions < desired {
        let message = format!("partitions grow from {partitions} to {desired}");
        let steps = [Step::Grow {
            partitions: desired,
        }];
        return act(
            observed,
            Phase::Scaling.if_served(observed.meta.last_phase),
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
    // A released broker ignores this key and resets it at each start, which would otherwise change every topic.
    let has_effect = |key: &String| key != "compression.type" || !observed.cluster.is_standalone();
    if entries.keys().any(has_effect) {
        let keys: Vec<&str> = entries.keys().map(String::as_str).collect();
        let message = format!(
            "applying the settings that the broker lacks: {}",
            keys.join(", ")
        );
        let steps = [Step::Configure { entries }];
        return act(
            observed,
            Phase::Upgrading.if_served(observed.meta.last_phase),
            Reason::ConfigAltering,
            message,
            steps,
        );
    }
    let topic = &observed.requested.topic;
    let state = format!("topic {topic} has {}", count(partitions, "partition"));
    let message = if applies_all {
        format!("{state}, and its configuration matches the spec")
    } else {
        state
    };
    Intent::new(Phase::Ready, Reason::AsWanted, message)
}

/// Reconciles again at once, because no watch reports what the broker has done.
fn act(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: String,
    steps: impl IntoIterator<Item = Step>,
) -> Intent<Step> {
    // The transition table lets a topic that was in use return to Provisioning only through Degraded.
    let phase = match (observed.meta.last_phase, phase) {
        (Some(Phase::Ready | Phase::Scaling | Phase::Upgrading), Phase::Provisioning) => {
            Phase::Degraded
        }
        _ => phase,
    };
    Intent::new(phase, reason, message).acting(steps)
}

fn rules_in_brokers(observed: &Observation) -> Option<Finding> {
    let (status, reason, message) = match observed.acls {
        Acls::None => return None,
        Acls::NotSupported => (
            ConditionStatus::False,
            Reason::NotSupportedByBroker,
            "this broker version does not support access rules",
        ),
        Acls::Anybody => (
            ConditionStatus::False,
            Reason::AuthenticationOff,
            "the cluster does not check logins, so access rules have no effect: set auth.enabled, auth.rbac.enabled and auth.mode of the RivvenCluster; the mode Audit locks no client out",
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
    let finding = Finding::state(ConditionType::AclsApplied, status, reason, message);
    Some(match observed.acls {
        Acls::Missing => finding.unmet(),
        Acls::TooMany => finding.unmet().needing_user_action(),
        // Its owner may believe that the topic is protected.
        Acls::NotSupported | Acls::Anybody => finding.risk(),
        Acls::None | Acls::Written => finding,
    })
}
