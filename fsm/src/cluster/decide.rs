//! Decides the next steps for a cluster, and the status to record.
//!
//! Five layers decide, and each outranks the next: [`decide`], and the four in `intent`. The crate's README says
//! what each decides.

use crate::cluster::intent::foreign_scaling::ForeignScaling;
use crate::cluster::intent::operations;
use crate::cluster::observation::rebuild::Stage;
use crate::cluster::observation::{Object, Observation};
use crate::cluster::permissions::Permissions;
use crate::cluster::plan::{PlanContext, background, canary, deletion, restore, storage};
use crate::cluster::report::{authorities, copies, losses, outages, serving, sidecars, warnings};
use crate::cluster::step::Step;
use crate::cluster::{forecast, retry, successor};
use crate::facts::{Admission, Presence};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Intent};
use crate::status::{Finding, Planned, Reason};

/// Decides what to report and what to do next. The same observation always gives the same decision.
pub fn decide(observed: &Observation) -> Decision<Step> {
    decision(observed, forecast::plan)
}

/// Leaves out `status.plan`, the slowest part of a decision, for tests that visit millions of states.
pub fn decide_without_plan(observed: &Observation) -> Decision<Step> {
    decision(observed, |_| Vec::new())
}

type Forecaster = fn(&PlanContext<'_>) -> Vec<Planned>;

fn decision(observed: &Observation, forecast: Forecaster) -> Decision<Step> {
    let (meta, context) = (&observed.meta, &PlanContext::new(observed));
    let intent = match observed.deletion {
        Some(deletion) if meta.is_orphaning => deletion::orphaning(observed, deletion),
        _ => with_losses_and_faults(context, intent(context, forecast)),
    };
    let intent = intent.with_findings(serving::findings(context));
    let conditions: Vec<_> = intent
        .findings
        .iter()
        .filter_map(Finding::condition)
        .collect();
    let permissions = Permissions::from_conditions(|kind| {
        Some(conditions.iter().find(|it| it.kind == kind)?.status)
    });
    let is_ready = intent.phase == Phase::Ready;
    let held = successor::held_stop(observed, &intent.steps);
    let cause = warnings::explain(held.unwrap_or(intent.cause), observed);
    let mut steps = background::of_authorities(observed);
    // No watch reports the Secrets that these steps write.
    let after_secrets = steps.first().map(|_| retry::CERTIFICATE_ISSUED);
    steps.extend(background::steps(observed));
    let refusal = meta
        .refusal_of(&steps)
        .or_else(|| meta.refusal_of(&intent.background));
    let intent = Intent { cause, ..intent }
        .with_findings(warnings::warnings(observed))
        .with_findings(authorities::warnings(observed))
        .with_findings(warnings::waiting_retention(
            observed,
            permissions.unwrap_or_default(),
        ))
        .with_findings(warnings::unused_claims(observed).filter(|_| is_ready))
        .with_findings(refusal)
        .with_ignored(&observed.admission.ignored)
        .about(meta)
        .with_background(steps)
        .requeue_after(after_secrets)
        .requeue_after(warnings::requeue_after(observed));
    Decision::new(Kind::Cluster, meta.last_phase, intent)
        .with_harmless(|step| is_harmless(observed, step))
        .without_events(|step| is_routine(observed, step))
}

/// Whether the objects of a new cluster are being created.
fn is_creating(observed: &Observation) -> bool {
    observed.objects.stateful_set.is_none() && !observed.has_served()
}

/// Whether a step that needs a live read in general can do without one now.
fn is_harmless(observed: &Observation, step: &Step) -> bool {
    let rebuild = &observed.recovery.rebuild;
    match step {
        // The write fails if the StatefulSet was stale, and restarts no broker unless it changes the pods.
        Step::Apply(Object::StatefulSet) => is_creating(observed) || observed.rollout.same_template,
        // No broker has the certificate yet, and a live read would not read the Secrets again.
        Step::CreateCa | Step::IssueCertificate { .. } => is_creating(observed),
        // The write of the next phase precedes the step, and fails if the cluster was stale.
        Step::CreateVolume => {
            rebuild.stage == Stage::Off && observed.meta.last_phase == Some(Phase::Pending)
        }
        // The write fails if the cluster was stale, and ends neither a loss nor a request for a rebuild.
        Step::RecordRebuild(Stage::Protected) => {
            !rebuild.stage.lacks_volume() && !rebuild.requested
        }
        _ => false,
    }
}

/// The Event of the phase reports a creation. A stale object follows the operator's records, and not an edit.
fn is_routine(observed: &Observation, step: &Step) -> bool {
    match step {
        Step::Apply(object) if observed.objects.presence(*object) == Some(&Presence::Stale) => true,
        Step::Apply(_) | Step::CreateVolume | Step::CreateCa | Step::IssueCertificate { .. } => {
            is_creating(observed)
        }
        _ => false,
    }
}

/// Asks the planners.
fn intent(context: &PlanContext<'_>, forecast: Forecaster) -> Intent<Step> {
    if let Some(scaling) = ForeignScaling::of(context.observed) {
        return scaling.undo(intent(&PlanContext::new(&scaling.undone()), forecast));
    }
    let intent = operations::intent(context);
    if intent.reason() == Reason::AsWanted
        && intent.steps.is_empty()
        && !context.observed.spec.paused
    {
        return intent;
    }
    let plan = forecast(context);
    Intent { plan, ..intent }
}

/// Adds the losses and faults that are reported whatever the intent is, and the steps that look for them.
fn with_losses_and_faults(context: &PlanContext<'_>, intent: Intent<Step>) -> Intent<Step> {
    let observed = context.observed;
    if observed.deletion.is_some() || matches!(observed.admission.outcome, Admission::Refused(_)) {
        return intent;
    }
    let reason = intent.reason();
    let mut findings = Vec::from_iter(losses::records_gone(observed, reason));
    if reason == Reason::Stopped {
        let saves_end = canary::while_down(observed);
        return intent.with_findings(findings).with_steps(saves_end);
    }
    findings.extend(copies::started_empty(observed));
    findings.extend(copies::archive_taken(observed));
    findings.extend(copies::unfinished_recovery(observed, reason));
    findings.extend(losses::volume_lost(observed, &intent.cause));
    findings.extend(losses::lost_membership(observed));
    findings.extend(outages::findings(context, intent.phase, &intent.cause));
    findings.extend(sidecars::findings(observed, intent.phase, reason));
    findings.extend(restore::unconfirmed_damage(observed));
    let of_canary = canary::step(observed, &intent.steps).into_iter();
    let (creation, record): (Vec<_>, Vec<_>) = of_canary.partition(Step::is_background);
    let cause = match outages::action(context, reason) {
        Some(action) => intent.cause.with_action(action),
        None => intent.cause,
    };
    Intent { cause, ..intent }
        .with_findings(findings)
        .with_steps(record)
        .with_background(creation)
        .with_background(storage::refresh_pods(observed))
        .requeue_after(context.expansion.changes_in)
        .requeue_after(outages::requeue_after(observed))
        .requeue_after(sidecars::requeue_after(observed))
}
