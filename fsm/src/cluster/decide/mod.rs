//! Decides the next steps for a cluster, and the status to record.
//!
//! `spec` reconciles the cluster with its spec: [`PARTS`] orders the changes to the brokers, and
//! [`PHASES`] orders the phases. `operations` adds stopping, resizing and rebuilding. `outages` reports
//! the canary's results, `sidecars` reports on the write-ahead log and the certificate, and [`forecast`]
//! predicts the remaining steps.

mod availability;
mod conditions;
mod findings;
pub mod forecast;
mod fullness;
mod limits;
mod operations;
mod outages;
mod parts;
mod phases;
mod sidecars;
mod spec;

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::facts::Operations;
use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::{Admission, Observation};
use crate::cluster::plan::{canary, storage};
use crate::cluster::step::Step;
use crate::decision::Decision;
use crate::input::Subject;
use crate::phase::{Kind, Phase};
use crate::reason::Reason;
pub use findings::Findings;
pub use limits::{AbortedRanges, OpenFiles, ProxyReport};
pub use parts::{PARTS, Part, PartRule, Plans};
pub use phases::{PHASES, PhaseRule, Reasons};

#[doc(hidden)]
pub use crate::compat::cluster_decide::*;

/// Everything that the decision for a cluster depends on.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Input<'a> {
    pub observed: &'a Observation,
    pub operations: &'a Operations,
    /// The canary topic's state. `None`: no expansion times out, and outages and sidecars are not reported.
    pub canary: Option<&'a Canary>,
    /// Whether to compute `Decision::plan`, which is the slowest part of a decision.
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

    /// Decides what to record and what to do next. The same input always gives the same decision.
    pub fn decide(&self) -> Decision<Step> {
        let decision = self.phase_and_steps();
        match self.findings {
            Some((it, found)) => found.report(decision, it.key, self.observed, self.operations),
            None => decision,
        }
    }

    fn phase_and_steps(&self) -> Decision<Step> {
        let (observed, operations, now) = (self.observed, self.operations, self.now);
        let next = |seen: &Observation| {
            let decision = operations::decide(seen, operations, now);
            if self.forecast {
                forecast::with_plan(decision, seen, operations, now)
            } else {
                decision
            }
        };
        let Some(canary) = self.canary else {
            return next(observed);
        };
        let storage::Situation { seen, deadline } =
            storage::Situation::of(observed, operations, canary, now);
        let decision = next(&seen);
        if observed.deletion.is_some()
            || matches!(observed.admission, Admission::Refused(_))
            || decision.reason == Reason::Stopped
        {
            return decision;
        }
        let decision = deadline.into_iter().fold(decision, Decision::look_again_in);
        let decision = outages::report(decision, observed, operations, canary);
        let decision = outages::report_node(decision, observed, &operations.rebuild);
        let decision = outages::report_restore_pod(
            decision,
            observed,
            operations.missing_restore_pod.as_ref(),
        );
        let mut decision = sidecars::report(decision, observed, operations, now);
        decision.steps = [
            canary::steps(observed, operations, canary, &decision.steps),
            decision.steps,
        ]
        .concat();
        decision
    }
}

/// [`Input::decide`] without operations and without a canary.
pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    Input::new(observed, &Operations::default(), None, now).decide()
}

/// [`Input::decide`] without a canary and without a forecast.
pub fn decide_next(
    observed: &Observation,
    operations: &Operations,
    now: DateTime<Utc>,
) -> Decision<Step> {
    let mut input = Input::new(observed, operations, None, now);
    input.forecast = false;
    input.decide()
}

/// [`Input::decide`] without operations.
pub fn decide_with_canary(
    observed: &Observation,
    canary: &Canary,
    now: DateTime<Utc>,
) -> Decision<Step> {
    Input::new(observed, &Operations::default(), Some(canary), now).decide()
}

/// The same as [`Input::decide`].
pub fn decide_with_operations(
    observed: &Observation,
    operations: &Operations,
    canary: &Canary,
    now: DateTime<Utc>,
) -> Decision<Step> {
    Input::new(observed, operations, Some(canary), now).decide()
}

/// The decision after a step failed: what to record until the next attempt.
pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
    let phase = if decided.phase.has_served() {
        Phase::Degraded
    } else {
        decided.phase
    };
    decided.failed(
        Kind::Cluster,
        phase,
        Reason::StepFailed,
        format!("{} failed: {error}", step.name()),
    )
}

/// When to reconcile again while a failed step backs off for `wait`. A failed external access step does
/// not delay the operator's other polls, because watches may not cover them.
pub fn retry_after(decided: &Decision<Step>, failed: &Step, wait: Duration) -> Duration {
    let other = decided
        .requeue
        .filter(|again| failed.is_external_access() && !again.is_zero());
    other.map_or(wait, |again| again.min(wait))
}
