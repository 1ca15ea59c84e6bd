//! Decides the next steps and the status of a RivvenConnect.

use std::time::Duration;

use super::observation::Observation;
use super::plan::SOON;
use super::reconnect::{are_reconnecting, awaits_first_report};
use super::step::Step;
use super::{deletion, edit, rollout};
use crate::access::LOGIN_POLL;
use crate::facts::Cluster;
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
