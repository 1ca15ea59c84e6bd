//! Decides the next steps and the status of a RivvenConnect.

use std::time::Duration;

use super::observation::{Object, Observation, Worker};
use super::placement::is_job;
use super::plan::SOON;
use super::reconnect::{are_reconnecting, awaits_first_report};
use super::step::Step;
use super::{deletion, edit, rollout};
use crate::access::LOGIN_POLL;
use crate::facts::{Cluster, Presence};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Intent};
use crate::status::{Finding, Reason};

/// How long a new connect leaves its topics to the `RivvenTopic` objects of the same `kubectl apply`. A later
/// one adopts its topic, but cannot take partitions away.
const TOPIC_GRACE: Duration = Duration::from_secs(3);

/// Decides what to report and what to do next.
pub fn decide(observed: &Observation) -> Decision<Step> {
    let meta = &observed.meta;
    if meta.is_orphaning {
        return Decision::new(
            Kind::Connect,
            meta.last_phase,
            deletion::orphaning(observed),
        );
    }
    // Workers that have to stop need no login.
    let needs_login = observed.deletion.is_none() && observed.spec.cluster != Cluster::NotAllowed;
    let missing_login = observed.login.missing_login().filter(|_| needs_login);

    let intent = after_restart(rollout::intent(observed), observed);
    let intent = after_topic_grace(intent, observed).unless(missing_login, LOGIN_POLL);
    let intent = edit::with_failed_read(intent, observed);
    let intent = edit::with_hold(intent, observed);
    let intent = edit::with_stops(intent, observed);

    let warnings = observed.warnings.findings(meta, intent.phase);
    let background = background_steps(observed);
    let intent = intent
        .with_findings(warnings)
        .with_findings(meta.refusal_of(&background))
        .about(meta)
        .with_background(background);
    Decision::new(Kind::Connect, meta.last_phase, intent)
        .with_harmless(|step| is_harmless(observed, step))
        .without_events(|step| is_creation(observed, step) || is_record(observed, step))
}

/// A new connect's steps only create, and its first record carries the version of the ConfigMap. But only a live read
/// shows that another connect has taken a slot, or that a finite source has completed.
fn is_harmless(observed: &Observation, step: &Step) -> bool {
    let starts_job = matches!(step, Step::Apply(Object::Worker(index)) if is_job(*index));
    let is_first_record = is_new(observed) && is_record(observed, step);
    (is_creation(observed, step) || is_first_record) && !observed.may_read_slot && !starts_job
}

fn is_new(observed: &Observation) -> bool {
    !observed.meta.last_phase.is_some_and(Phase::has_served)
}

/// Whether the step belongs to the creation of a connect, which the Event of the phase reports.
fn is_creation(observed: &Observation, step: &Step) -> bool {
    let creates = match step {
        Step::Apply(object) => observed.spec.presence(*object) == Some(&Presence::Missing),
        step => matches!(step, Step::CommitStartOffsets { .. }),
    };
    creates && is_new(observed) && !observed.spec.workers.iter().any(Worker::exists)
}

/// Whether the step only updates what the ConfigMap records about the workers.
fn is_record(observed: &Observation, step: &Step) -> bool {
    *step == Step::Apply(Object::ConfigMap)
        && observed.spec.presence(Object::ConfigMap) == Some(&Presence::Stale)
}

fn background_steps(observed: &Observation) -> Vec<Step> {
    let mut steps = Vec::new();
    if !observed.paused {
        // The write that suspends a source's Job also stores its result.
        steps.extend(observed.jobs.steps(true).map(Step::Job));
        steps.extend(observed.edit.job_step());
    }
    steps.extend(observed.has_unrecorded_packs.then_some(Step::RecordPacks));
    steps
}

fn after_topic_grace(intent: Intent<Step>, observed: &Observation) -> Intent<Step> {
    let age = observed
        .created
        .and_then(|it| (observed.meta.now - it).to_std().ok());
    let creates_topic = intent
        .steps
        .iter()
        .any(|it| matches!(it, Step::CreateTopic { .. }));
    match age {
        Some(age) if creates_topic && age < TOPIC_GRACE => intent
            .postponed()
            .requeue_after(TOPIC_GRACE.saturating_sub(age)),
        _ => intent,
    }
}

/// What looks like a fault just after a planned restart is still a part of that change.
fn after_restart(intent: Intent<Step>, observed: &Observation) -> Intent<Step> {
    if intent.reason() == Reason::ConnectorFailing && are_reconnecting(observed) {
        let errors = intent.cause.text();
        let seen = format!("the workers reconnect after a restart of the broker: {errors}");
        // An outage lasts until the workers are back.
        let phase = match observed.meta.last_phase {
            Some(Phase::Degraded) => Phase::Degraded,
            last_phase => Phase::Upgrading.if_served(last_phase),
        };
        return Intent {
            phase,
            cause: Finding::new(Reason::WorkersStarting, seen),
            ..intent
        }
        .requeue_after(SOON);
    }
    match awaits_first_report(observed) {
        Some(phase) if intent.reason() == Reason::ConnectorsUnknown => Intent {
            phase,
            cause: Finding::new(Reason::WorkersStarting, intent.cause.text()),
            ..intent
        },
        _ => intent,
    }
}
