//! Decides the next steps for a cluster, and the status to record.
//!
//! Five layers decide, and each outranks the next: [`Input::decision`], `OPERATIONS` in `operations.rs`,
//! `spec::intent`, [`PARTS`] and [`PHASES`]. The crate's README says what each decides. [`forecast`] predicts the
//! remaining steps. The other files return findings, and `authorities` and `findings` also steps that stop no broker.

mod authorities;
mod availability;
mod compaction;
mod conditions;
mod copies;
mod findings;
pub mod forecast;
mod foreign_scaling;
mod fullness;
mod limits;
mod losses;
mod namespaces;
mod operations;
mod outages;
mod parts;
mod phases;
mod refusals;
mod room;
mod serving;
mod sidecars;
mod spec;

use chrono::{DateTime, Utc};

use self::foreign_scaling::ForeignScaling;
use super::facts::Operations;
use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::{Admission, Object, Observation};
use crate::cluster::permissions::Permissions;
use crate::cluster::plan::rollout::{io_error, silent};
use crate::cluster::plan::{Facts, Faults, canary, deletion, restore, storage};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::cluster::successor;
use crate::input::Subject;
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Intent};
use crate::status::{Finding, Reason};

pub use crate::cluster::facts::findings::{
    AbortedRanges, Findings, Namespaces, OpenFiles, ProxyReport,
};
pub use parts::{PARTS, Part, PartRule, Plans};
pub use phases::{PHASES, PhaseRule, Reasons};

/// Everything that the decision for a cluster depends on.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    pub observed: &'a Observation,
    pub operations: &'a Operations,
    /// The canary topic's state. `None`: no expansion times out, and outages and sidecars are not reported.
    pub canary: Option<&'a Canary>,
    /// Whether to compute `Status::plan`, which is the slowest part of a decision.
    pub forecast: bool,
    pub now: DateTime<Utc>,
    findings: Option<(&'a Subject<'a>, &'a Findings)>,
}

impl<'a> Input<'a> {
    pub const fn new(
        observed: &'a Observation,
        operations: &'a Operations,
        canary: Option<&'a Canary>,
        now: DateTime<Utc>,
    ) -> Self {
        Self {
            observed,
            operations,
            canary,
            forecast: true,
            now,
            findings: None,
        }
    }

    #[must_use]
    pub const fn with_findings(mut self, subject: &'a Subject<'a>, findings: &'a Findings) -> Self {
        self.findings = Some((subject, findings));
        self
    }

    /// Collects what the planners and the rollout's guards see.
    pub fn facts(&self) -> Facts<'a> {
        let mut facts = Facts::of(self.observed);
        (facts.operations, facts.now) = (self.operations, self.now);
        facts.findings = self.findings.map(|(_, findings)| findings);
        let Some(canary) = self.canary else {
            return facts;
        };
        facts.canary = canary;
        facts.recovery = canary.recovery.as_ref();
        facts.key = (&canary.namespace, &canary.name);
        facts.expansion = storage::choose_policy(&facts);
        facts.faults = Faults {
            has_failed_write: io_error::has_failed_write(&facts),
            pod_to_replace: io_error::pod_to_replace(&facts),
            is_silent: silent::is_silent(self.observed),
            held_mounts: storage::held_brokers(&facts),
        };
        facts
    }

    /// Decides what to report and what to do next. The same input always gives the same decision.
    pub fn decision(&self) -> Decision<Step> {
        let (observed, facts) = (self.observed, &self.facts());
        let is_orphaning = self
            .findings
            .is_some_and(|(subject, _)| subject.is_orphaning);
        let intent = match (observed.deletion, self.canary) {
            (Some(deletion), _) if is_orphaning => deletion::orphaning(observed, deletion),
            (_, Some(_)) => with_canary(facts, self.intent(facts)),
            (_, None) => self.intent(facts),
        };
        let intent = intent.with_findings(serving::findings(facts));
        let Some((subject, found)) = self.findings else {
            return self.decided(intent);
        };
        let conditions: Vec<_> = intent
            .findings
            .iter()
            .filter_map(Finding::condition)
            .collect();
        let permissions = Permissions::from_conditions(|kind| {
            Some(conditions.iter().find(|it| it.kind == kind)?.status)
        });
        let is_ready = intent.phase == Phase::Ready;
        let held = successor::held_stop(observed, self.operations, &intent.steps);
        let cause = found.explain(held.unwrap_or(intent.cause), observed);
        let mut common_steps = authorities::steps(observed, &self.operations.tls);
        // No watch reports the Secrets that these steps write.
        let after_secrets = common_steps.first().map(|_| retry::CERTIFICATE_ISSUED);
        common_steps.extend(found.common_steps(observed));
        let refusal = subject
            .refusal_of(&common_steps)
            .or_else(|| subject.refusal_of(&intent.common_steps));
        let intent = Intent { cause, ..intent }
            .with_findings(found.warnings(subject.key, observed, self.operations))
            .with_findings(authorities::warnings(observed, &self.operations.tls))
            .with_findings(found.waiting_retention(permissions.unwrap_or_default()))
            .with_findings(findings::unused_claims(subject.key, observed).filter(|_| is_ready))
            .with_findings(refusal)
            .with_ignored(&found.ignored)
            .about(subject)
            .with_common_steps(common_steps)
            .look_again_in(after_secrets)
            .look_again_in(found.look_again(self.operations));
        self.decided(intent)
    }

    /// A write of the StatefulSet fails if that was stale, and restarts no broker unless it changes the pods.
    fn decided(&self, intent: Intent<Step>) -> Decision<Step> {
        let observed = self.observed;
        let is_new = observed.stateful_set.is_none() && !observed.has_served();
        let keeps_pods = is_new || self.operations.same_template;
        Decision::new(Kind::Cluster, observed.recorded, intent)
            .with_harmless(|step| keeps_pods && *step == Step::Apply(Object::StatefulSet))
    }

    /// Asks the planners.
    fn intent(&self, facts: &Facts<'_>) -> Intent<Step> {
        if let Some(scaling) = ForeignScaling::of(facts) {
            let observed = &scaling.undone();
            return scaling.undo(self.intent(&Input { observed, ..*self }.facts()));
        }
        let intent = operations::intent(facts);
        let may_change = intent.reason() != Reason::AsWanted || facts.observed.paused;
        if !self.forecast || !may_change {
            return intent;
        }
        let plan = forecast::plan(facts);
        Intent { plan, ..intent }
    }
}

/// Adds what the canary and the sidecars show.
fn with_canary(facts: &Facts<'_>, intent: Intent<Step>) -> Intent<Step> {
    let observed = facts.observed;
    if observed.deletion.is_some() || matches!(observed.admission, Admission::Refused(_)) {
        return intent;
    }
    let reason = intent.reason();
    let mut findings = Vec::from_iter(losses::records_gone(facts, reason));
    if reason == Reason::Stopped {
        let saves_end = canary::while_down(facts);
        return intent.with_findings(findings).with_steps(saves_end);
    }
    findings.extend(copies::started_empty(facts));
    findings.extend(copies::archive_taken(facts));
    findings.extend(copies::unfinished_recovery(facts, reason));
    findings.extend(losses::volume_lost(facts, &intent.cause));
    findings.extend(losses::lost_membership(facts));
    findings.extend(outages::findings(facts, intent.phase, &intent.cause));
    findings.extend(sidecars::findings(facts, intent.phase, reason));
    findings.extend(restore::unconfirmed_damage(observed));
    let canary_steps = canary::steps(facts, &intent.steps);
    let cause = match outages::action(facts, reason) {
        Some(action) => intent.cause.with_action(action),
        None => intent.cause,
    };
    Intent { cause, ..intent }
        .with_findings(findings)
        .with_steps(canary_steps)
        .with_common_steps(storage::refresh_pods(facts))
        .look_again_in(facts.expansion.changes_in)
        .look_again_in(outages::look_again(facts))
        .look_again_in(sidecars::look_again(facts))
}
