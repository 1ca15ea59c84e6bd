//! Predicts all steps of a change, for `kubectl rivven plan` and `status.plan`. Assumes that every step
//! succeeds, and that Kubernetes and the brokers react at once.

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::cluster::effects::{self, edit_partitions, new_claim, set_presence};
use crate::cluster::facts::{
    Answer, Broker, Container, Membership, Object, Observation, Operations, Partitions, Pod,
    PodResize, Presence, Restore, Restored,
};
use crate::cluster::plan::{Facts, Faults, storage};
use crate::cluster::step::Step;
use crate::phase::{Kind, Phase};
use crate::reconcile::Decision;
use crate::status::{ConditionType, Finding, Planned, Reason};

const MAX_DECISIONS: usize = 5_000;
/// The forecast ends after this many consecutive decisions without a step.
const MAX_WAITS: usize = 4;
/// Shorter waits are not reported.
const LONG_WAIT: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Step(Step),
    /// A step that applies an object which does not exist yet.
    Create(Object),
    /// The operator waits until this time, for this reason.
    Wait(DateTime<Utc>, String),
}

pub struct Forecast {
    pub events: Vec<Event>,
    /// The reasons why records are unavailable during the change.
    pub downtime: Vec<String>,
    /// The last decision: the change is complete, or something blocks it.
    pub end: Decision<Step>,
}

/// Simulates reconciles until no more steps follow.
pub fn simulate(seen: &Observation, operations: &Operations, now: DateTime<Utc>) -> Forecast {
    let mut assumed = Facts::of(seen);
    (assumed.operations, assumed.now) = (operations, now);
    assumed.expansion = storage::choose_policy(&assumed).without_faults();
    simulate_from(&assumed)
}

/// The steps change the observation and the operations. All other facts stay as `assumed`.
fn simulate_from(assumed: &Facts<'_>) -> Forecast {
    let (mut seen, mut operations) = (assumed.observed.clone(), assumed.operations.clone());
    seen.seen_at = assumed.now;
    seen.objects
        .retain(|(_, presence)| *presence != Presence::Stale);
    let revision = desired_revision(&seen, &operations);
    let mut events = Vec::new();
    let mut downtime = Vec::new();
    let mut waits = 0;
    let mut end = decide(&seen, &operations, assumed);
    for _ in 0..MAX_DECISIONS {
        let status = end.status();
        seen.recorded = Some(status.phase());
        if let Some(expected) = status.condition(ConditionType::DowntimeExpected)
            && !downtime.contains(&expected.message)
        {
            downtime.push(expected.message.clone());
        }
        for step in end.own_steps() {
            events.push(match step {
                Step::Apply(object) if seen.objects.contains(&(*object, Presence::Missing)) => {
                    Event::Create(*object)
                }
                step => Event::Step(step.clone()),
            });
            effects::apply(&mut seen, &mut operations, step);
            waits = 0;
        }
        if end.steps().is_empty() {
            waits += 1;
            if status.phase() == Phase::Ready
                || status.reason() == Reason::Stopped
                || waits > MAX_WAITS
            {
                break;
            }
            let wait = end
                .requeue()
                .unwrap_or_default()
                .max(Duration::from_secs(1));
            seen.seen_at += wait;
            if wait >= LONG_WAIT {
                let obstacle = status.blocked_by().first();
                let why = obstacle.map_or_else(|| status.message().to_owned(), Finding::text);
                events.push(Event::Wait(seen.seen_at, why));
            }
        }
        settle(&mut seen, &mut operations, &revision);
        end = decide(&seen, &operations, assumed);
    }
    Forecast {
        events,
        downtime,
        end,
    }
}

fn decide(observed: &Observation, operations: &Operations, assumed: &Facts<'_>) -> Decision<Step> {
    let facts = Facts {
        now: observed.seen_at,
        operations,
        ..assumed.with(observed)
    };
    let intent = super::operations::intent(&facts);
    Decision::new(Kind::Cluster, observed.recorded, intent)
}

/// Returns the restarts and volume expansions that will run once they are unblocked.
pub(super) fn plan(facts: &Facts<'_>) -> Vec<Planned> {
    let observed = facts.observed;
    if observed.deletion.is_some() || observed.stateful_set.is_none() {
        return Vec::new();
    }
    let mut unblocked = observed.clone();
    (unblocked.paused, unblocked.min_ready) = (false, Duration::ZERO);
    unblocked.windows.clear();
    for claim in unblocked
        .brokers
        .iter_mut()
        .filter_map(|broker| broker.claim.as_mut())
    {
        (claim.deleting, claim.refused) = (false, None);
    }
    // The plan omits replica moves, and simulating thousands of partitions would slow each reconcile.
    if unblocked.partitions != Partitions::Unreplicated {
        unblocked.partitions = Partitions::Known([].into());
    }
    let planned = |event| {
        let Event::Step(step) = event else {
            return None;
        };
        let on = match &step {
            Step::RestartPod { ordinal, .. } | Step::ResizePod { ordinal, .. } => {
                ordinal.to_string()
            }
            Step::ExpandVolume { claim, .. } => claim.clone(),
            Step::OrphanStatefulSet { .. } => "StatefulSet".to_owned(),
            _ => return None,
        };
        Some(Planned {
            step: step.name(),
            on,
        })
    };
    let assumed = Facts {
        expansion: facts.expansion.without_faults(),
        // The replacement is a step of the plan. All other faults count as ended.
        faults: Faults {
            pod_to_replace: facts.faults.pod_to_replace.clone(),
            ..Faults::default()
        },
        is_unblocked: true,
        ..facts.with(&unblocked)
    };
    let events = simulate_from(&assumed).events;
    events.into_iter().filter_map(planned).collect()
}

fn desired_revision(seen: &Observation, operations: &Operations) -> String {
    let is_drifted = seen
        .objects
        .contains(&(Object::StatefulSet, Presence::Drifted));
    let stays = !is_drifted || operations.same_template || !operations.resizes.is_empty();
    let live = match &seen.stateful_set {
        Some(set) if operations.resizes.is_empty() => set.update_revision.as_ref(),
        _ => seen
            .brokers
            .iter()
            .find_map(|broker| Some(&broker.pod.as_ref()?.revision)),
    };
    live.filter(|_| stays)
        .map_or("next", String::as_str)
        .to_owned()
}

/// Simulates how Kubernetes and the brokers react to the steps so far.
fn settle(seen: &mut Observation, operations: &mut Operations, revision: &str) {
    // Assume that the certificate is issued. Polling for its renewal would cut every wait short.
    seen.certificate = None;
    operations
        .resizes
        .retain(|_, resize| *resize == PodResize::Needed);
    if let Some(Restore::Writing { done, .. }) = &mut seen.restore {
        *done = Some(Restored {
            point: String::new(),
            records: 0,
        });
    }
    let set = seen.stateful_set.as_mut().map(|set| {
        set.update_revision
            .get_or_insert_with(|| revision.to_owned());
        (if set.deleting { 0 } else { set.replicas }, set.claim_bytes)
    });
    if seen.stateful_set.take_if(|set| set.deleting).is_some() {
        set_presence(seen, Object::StatefulSet, Presence::Missing);
    }
    let next = seen.brokers.last().map_or(0, |broker| broker.ordinal + 1);
    seen.brokers
        .extend((next..set.unwrap_or_default().0).map(Broker::unseen));
    for broker in &mut seen.brokers {
        settle_broker(broker, set, revision, seen.seen_at);
    }
    answer(seen);
    seen.brokers.retain(|broker| {
        broker.ordinal < seen.replicas || broker.pod.is_some() || broker.claim.is_some()
    });
    edit_partitions(seen, |partition| {
        partition.in_sync.clone_from(&partition.replicas);
    });
}

/// `set` has the replicas and the claim size of the StatefulSet.
fn settle_broker(broker: &mut Broker, set: Option<(u32, u64)>, revision: &str, now: DateTime<Utc>) {
    broker.pod.take_if(|pod| {
        pod.terminating || set.is_some_and(|(replicas, _)| broker.ordinal >= replicas)
    });
    broker
        .claim
        .take_if(|claim| claim.deleting && broker.pod.is_none());
    if let Some((_, bytes)) = set.filter(|(replicas, _)| broker.ordinal < *replicas) {
        broker.pod.get_or_insert_with(|| ready_pod(revision, now));
        broker
            .claim
            .get_or_insert_with(|| new_claim(broker.ordinal, bytes));
    }
    if let Some(pod) = &mut broker.pod {
        if !pod.is_up() {
            *pod = ready_pod(&pod.revision, now);
        }
        pod.orphan = set.is_none();
    }
    // A claim that no pod has used yet stays unbound, as it does while its StatefulSet is corrected.
    if let Some(claim) = broker
        .claim
        .as_mut()
        .filter(|it| it.bound || broker.pod.is_some())
    {
        (claim.bound, claim.capacity) = (true, claim.capacity.max(Some(claim.requested)));
    }
}

fn ready_pod(revision: &str, now: DateTime<Utc>) -> Pod {
    Pod {
        uid: "new".to_owned(),
        revision: revision.to_owned(),
        ready: true,
        ready_changed: Some(now),
        created: now,
        orphan: false,
        restart_asked: false,
        held: None,
        terminating: false,
        gone_by: None,
        unschedulable: None,
        failed: None,
        container: Container::Running,
        restarts: 0,
        last_exit: None,
    }
}

/// Simulates the brokers' responses: every running broker reports the same members and leader.
fn answer(seen: &mut Observation) {
    let (clustering, (mut voters, learners)) =
        (seen.capabilities.clustering, effects::members(seen));
    if voters.is_empty() && seen.formed {
        voters = (0..seen.replicas).collect();
    }
    let candidates = seen
        .brokers
        .iter()
        .filter(|broker| broker.pod.is_some() && voters.contains(&broker.ordinal));
    let leader = candidates
        .min_by_key(|broker| !broker.leads_controller())
        .map(|broker| broker.ordinal);
    if leader.is_some() && matches!(seen.partitions, Partitions::Unknown { .. }) {
        seen.partitions = Partitions::Known([].into());
    }
    for broker in &mut seen.brokers {
        let is_member = voters.contains(&broker.ordinal) || learners.contains(&broker.ordinal);
        let membership = match (clustering, is_member) {
            (false, _) => Membership::Alone,
            (true, false) => Membership::Unknown,
            (true, true) => Membership::Of {
                voters: voters.clone(),
                learners: learners.clone(),
                foreign: Vec::new(),
            },
        };
        broker.answer = match broker.pod {
            None => Answer::NotAsked,
            Some(_) => Answer::Reported {
                healthy: !clustering || is_member,
                down: false,
                version: String::new(),
                node_id: broker.ordinal.to_string(),
                leader: !clustering || leader == Some(broker.ordinal),
                membership,
            },
        };
    }
}
