//! Predicts all steps of a change, for `kubectl rivven plan` and `status.plan`. Assumes that every step
//! succeeds, and that Kubernetes and the brokers react at once.

pub mod effects;

use std::time::Duration;

use chrono::{DateTime, Utc};

use self::effects::{edit_partitions, new_claim, set_presence};
use crate::cluster::intent::operations;
use crate::cluster::observation::{Object, Observation, Partitions, PodResize, Restore, Restored};
use crate::cluster::plan::{Faults, PlanContext};
use crate::cluster::step::Step;
use crate::facts::{Answer, Broker, Container, Membership, Pod, Presence};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, ReconcileStep};
use crate::status::{ConditionType, Finding, Planned, Reason};

const MAX_DECISIONS: usize = 5_000;
/// The forecast ends after this many consecutive decisions without a step.
const MAX_WAITS: usize = 4;
/// Shorter waits are not reported.
const LONG_WAIT: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most events are steps")]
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
pub fn simulate(observed: &Observation) -> Forecast {
    simulate_from(&without_faults(&PlanContext::new(observed), None))
}

/// Counts all faults as ended. Only the replacement of a pod stays, because that is a step of the forecast.
fn without_faults<'a>(
    context: &PlanContext<'a>,
    pod_to_replace: Option<String>,
) -> PlanContext<'a> {
    PlanContext {
        expansion: context.expansion.without_faults(),
        faults: Faults {
            pod_to_replace,
            ..Faults::default()
        },
        ..*context
    }
}

/// The steps change the observation. The policy and the faults stay as `assumed`.
fn simulate_from(assumed: &PlanContext<'_>) -> Forecast {
    let mut observed = assumed.observed.clone();
    observed
        .objects
        .compared
        .retain(|(_, presence)| *presence != Presence::Stale);
    let revision = desired_revision(&observed);
    let mut events = Vec::new();
    let mut downtime = Vec::new();
    let mut waits = 0;
    let mut end = decide(&observed, assumed);
    for _ in 0..MAX_DECISIONS {
        let status = end.status();
        observed.meta.last_phase = Some(status.phase());
        if let Some(expected) = status.condition(ConditionType::DowntimeExpected)
            && !downtime.contains(&expected.message)
        {
            downtime.push(expected.message.clone());
        }
        for step in end.steps() {
            events.push(match step {
                Step::Apply(object)
                    if observed.objects.presence(*object) == Some(&Presence::Missing) =>
                {
                    Event::Create(*object)
                }
                step => Event::Step(step.clone()),
            });
            effects::apply(&mut observed, step);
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
            observed.meta.now += wait;
            if wait >= LONG_WAIT {
                let obstacle = status.blocked_by().first();
                let why = obstacle.map_or_else(|| status.message().to_owned(), Finding::text);
                events.push(Event::Wait(observed.meta.now, why));
            }
        }
        settle(&mut observed, &revision);
        end = decide(&observed, assumed);
    }
    Forecast {
        events,
        downtime,
        end,
    }
}

fn decide(observed: &Observation, assumed: &PlanContext<'_>) -> Decision<Step> {
    let intent = operations::intent(&assumed.with(observed));
    Decision::new(Kind::Cluster, observed.meta.last_phase, intent)
}

/// Returns the restarts and volume expansions that will run once they are unblocked.
pub(super) fn plan(context: &PlanContext<'_>) -> Vec<Planned> {
    let observed = context.observed;
    if observed.deletion.is_some() || observed.objects.stateful_set.is_none() {
        return Vec::new();
    }
    let mut unblocked = observed.clone();
    (unblocked.spec.paused, unblocked.spec.min_ready) = (false, Duration::ZERO);
    unblocked.spec.windows.clear();
    for claim in unblocked
        .brokers
        .iter_mut()
        .filter_map(|broker| broker.claim.as_mut())
    {
        (claim.deleting, claim.refused) = (false, None);
    }
    // The plan omits replica moves, and simulating thousands of partitions would slow each reconcile.
    if unblocked.membership.partitions != Partitions::Unreplicated {
        unblocked.membership.partitions = Partitions::Known([].into());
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
    let replaced = context.faults.pod_to_replace.clone();
    let assumed = PlanContext {
        is_unblocked: true,
        ..without_faults(&context.with(&unblocked), replaced)
    };
    let events = simulate_from(&assumed).events;
    events.into_iter().filter_map(planned).collect()
}

fn desired_revision(observed: &Observation) -> String {
    let is_drifted = observed.objects.presence(Object::StatefulSet) == Some(&Presence::Drifted);
    let stays =
        !is_drifted || observed.rollout.same_template || !observed.rollout.resizes.is_empty();
    let live = match &observed.objects.stateful_set {
        Some(set) if observed.rollout.resizes.is_empty() => set.update_revision.as_ref(),
        _ => observed
            .brokers
            .iter()
            .find_map(|broker| Some(&broker.pod.as_ref()?.revision)),
    };
    live.filter(|_| stays)
        .map_or("next", String::as_str)
        .to_owned()
}

/// Simulates how Kubernetes and the brokers react to the steps so far.
fn settle(observed: &mut Observation, revision: &str) {
    // Assume that the certificate is issued. Polling for its renewal would cut every wait short.
    observed.security.certificate = None;
    observed
        .rollout
        .resizes
        .retain(|_, resize| *resize == PodResize::Needed);
    if let Some(Restore::Writing { done, .. }) = &mut observed.recovery.restore {
        *done = Some(Restored {
            point: String::new(),
            records: 0,
        });
    }
    let mut revision = revision.to_owned();
    let set = observed.objects.stateful_set.as_mut().map(|set| {
        // A new pod of any other revision would be restarted again and again.
        let known = set.update_revision.get_or_insert(revision.clone());
        revision.clone_from(known);
        (if set.deleting { 0 } else { set.replicas }, set.claim_bytes)
    });
    if observed
        .objects
        .stateful_set
        .take_if(|set| set.deleting)
        .is_some()
    {
        set_presence(observed, Object::StatefulSet, Presence::Missing);
    }
    let next = observed
        .brokers
        .last()
        .map_or(0, |broker| broker.ordinal + 1);
    observed
        .brokers
        .extend((next..set.unwrap_or_default().0).map(Broker::unseen));
    for broker in &mut observed.brokers {
        settle_broker(broker, set, &revision, observed.meta.now);
    }
    answer(observed);
    observed.brokers.retain(|broker| {
        broker.ordinal < observed.spec.replicas || broker.pod.is_some() || broker.claim.is_some()
    });
    edit_partitions(observed, |partition| {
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
fn answer(observed: &mut Observation) {
    let (clustering, (mut voters, learners)) = (
        observed.spec.capabilities.clustering,
        effects::members(observed),
    );
    if voters.is_empty() && observed.membership.formed {
        voters = (0..observed.spec.replicas).collect();
    }
    let candidates = observed
        .brokers
        .iter()
        .filter(|broker| broker.pod.is_some() && voters.contains(&broker.ordinal));
    let leader = candidates
        .min_by_key(|broker| !broker.leads_controller())
        .map(|broker| broker.ordinal);
    if leader.is_some() && matches!(observed.membership.partitions, Partitions::Unknown { .. }) {
        observed.membership.partitions = Partitions::Known([].into());
    }
    for broker in &mut observed.brokers {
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
