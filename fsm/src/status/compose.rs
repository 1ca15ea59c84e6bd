//! Composes phase, reason, conditions and message. The fields of [`Status`] are private to this file.

use super::conditions::{ConditionStatus, ConditionType};
use super::finding::{Condition, Effect, Finding};
use super::ignored::{self, Ignored};
use super::message::message;
use super::reasons::{Rank, Reason};
use super::row;
use crate::phase::{IllegalTransition, Kind, Phase};

/// A step that will follow if nothing else changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// The name of the step.
    pub step: &'static str,
    /// The broker, claim or object concerned.
    pub on: String,
}

/// Everything that a status is composed from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assessment {
    pub kind: Kind,
    /// The name of the object. `None`: remedies keep their placeholder.
    pub name: Option<String>,
    pub last_phase: Option<Phase>,
    /// The phase that the planners ask for, and why.
    pub phase: Phase,
    pub cause: Finding,
    /// The status of the condition `Progressing`. `None`: the object has no such condition.
    pub is_progressing: Option<bool>,
    pub has_steps: bool,
    /// In any order.
    pub findings: Vec<Finding>,
    pub ignored: Vec<Ignored>,
    pub blocked_by: Vec<Finding>,
    pub plan: Vec<Planned>,
}

/// What the operator reports about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    phase: Phase,
    /// The phase that the object is on its way to.
    target: Phase,
    illegal_transition: Option<IllegalTransition>,
    cause: Reason,
    reason: Reason,
    message: String,
    conditions: Vec<Condition>,
    blocked_by: Vec<Finding>,
    unconfirmed: Vec<Finding>,
    announced: Vec<Finding>,
    /// The conditions whose problem correct use has too, for a while.
    awaited: Vec<ConditionType>,
    plan: Vec<Planned>,
}

impl Status {
    /// `failure` is that of a step, which ran when the object had the `last_phase` phase.
    pub(crate) fn compose(of: &Assessment, failure: Option<&Finding>) -> Self {
        let ignored = ignored::findings(&of.ignored, |guard| {
            let mut found = of.findings.iter().chain(&of.blocked_by).chain([&of.cause]);
            found.any(|it| it.reason == *guard)
        });
        let mut findings: Vec<&Finding> = of.findings.iter().chain(&ignored).collect();
        findings.sort_by(|one, other| one.by_urgency(other));
        findings.dedup();

        let can_degrade = of.phase != Phase::Terminating;
        let fault = findings
            .iter()
            .copied()
            .find(|it| it.is_fault() && can_degrade);
        let headline = failure.or(fault).unwrap_or(&of.cause);
        let current = of.last_phase.unwrap_or(Phase::Pending);
        let target = match (failure, fault) {
            (Some(_), _) => phase_after_failure(of.kind, current),
            (None, Some(_)) => Phase::Degraded,
            (None, None) => of.phase,
        };
        let transition = of.kind.table().next_hop(of.last_phase, target);
        let phase = transition.unwrap_or(current);

        let shown = row::shown(headline, &findings, target);

        let mut conditions = conditions_of(&findings);
        let is_degraded = target == Phase::Degraded || failure.is_some();
        conditions.push(condition(
            ConditionType::Ready,
            target == Phase::Ready,
            headline,
        ));
        conditions.push(degraded(of, is_degraded, headline));
        conditions.extend(progressing(of, fault));
        // The sort is stable, so a finding's own `Progressing` stays.
        conditions.sort_by_key(|it| it.kind);
        conditions.dedup_by_key(|it| it.kind);
        conditions.extend(unfinished(of, phase, headline, &findings));

        let outages = findings
            .iter()
            .copied()
            .filter(|it| it.effect == Effect::Outage);
        let unconfirmed = findings
            .iter()
            .copied()
            .filter(|it| it.confirmation.is_some());
        Self {
            phase,
            target,
            illegal_transition: transition.err(),
            cause: headline.reason,
            reason: shown.reason,
            message: message(headline, shown, &findings, target == Phase::Ready),
            conditions,
            blocked_by: outages.chain(&of.blocked_by).cloned().collect(),
            unconfirmed: unconfirmed.cloned().collect(),
            announced: announced(&findings),
            awaited: findings.iter().filter_map(|it| it.awaited_in()).collect(),
            plan: of.plan.clone(),
        }
    }

    /// The recorded phase, or one transition further.
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Set if the transition table does not allow the phase that was asked for.
    pub const fn illegal_transition(&self) -> Option<IllegalTransition> {
        self.illegal_transition
    }

    /// Why the object has its phase. It is the reason of the condition `Ready`.
    pub const fn cause(&self) -> Reason {
        self.cause
    }

    /// What a person must act on first, or else the [cause](Self::cause).
    pub const fn reason(&self) -> Reason {
        self.reason
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    pub fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    pub fn condition(&self, kind: impl Into<ConditionType>) -> Option<&Condition> {
        let kind: ConditionType = kind.into();
        self.conditions.iter().find(|it| it.kind == kind)
    }

    /// What the operator waits for, the most relevant first.
    pub fn blocked_by(&self) -> &[Finding] {
        &self.blocked_by
    }

    /// The findings that are reported until a person confirms them.
    pub fn unconfirmed(&self) -> &[Finding] {
        &self.unconfirmed
    }

    /// The conditions that get a Warning Event for each new message.
    pub fn conditions_with_event(&self) -> impl Iterator<Item = &Condition> {
        let conditions = self.conditions.iter();
        conditions.filter(|it| it.kind.has_event() && !self.awaited.contains(&it.kind))
    }

    /// The findings that get a Warning Event when they appear: refusals, coming outages and some notes.
    pub fn announced(&self) -> &[Finding] {
        &self.announced
    }

    /// The steps that will follow, in order.
    pub fn plan(&self) -> &[Planned] {
        &self.plan
    }

    /// Whether the object matches its spec, so that deployment tools stop waiting.
    pub fn is_finished(&self) -> bool {
        self.condition(ConditionType::Reconciling).is_none()
            && self.condition(ConditionType::Stalled).is_none()
    }

    /// Whether the table leads to the target only through this phase.
    pub(crate) fn is_intermediate(&self) -> bool {
        self.phase != self.target && self.illegal_transition.is_none()
    }
}

/// A failed step makes an object Degraded, unless it has not begun or is ending. A cluster counts as begun
/// only once it has served.
pub(crate) const fn phase_after_failure(kind: Kind, phase: Phase) -> Phase {
    match (kind, phase) {
        (_, Phase::Pending | Phase::Terminating) | (Kind::Cluster, Phase::Provisioning) => phase,
        _ => Phase::Degraded,
    }
}

/// A deleted Secret is both a refusal and a coming outage, and gets only the Warning of the refusal.
fn announced(findings: &[&Finding]) -> Vec<Finding> {
    let is_refused = |reason| {
        findings
            .iter()
            .any(|it| it.is_refusal() && it.reason == reason)
    };
    let announced = findings.iter().copied().filter(|it| it.is_announced());
    announced
        .filter(|it| !(it.ends_in_outage() && is_refused(it.reason)))
        .cloned()
        .collect()
}

/// Returns one condition of each type. The most urgent problem gives its status and its reason, and the
/// other problems of that type follow in its message.
fn conditions_of(findings: &[&Finding]) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = Vec::new();
    for condition in findings.iter().filter_map(|it| it.condition()) {
        match conditions.iter_mut().find(|it| it.kind == condition.kind) {
            None => conditions.push(condition),
            Some(first) if condition.needs_attention() && !first.needs_attention() => {
                *first = condition;
            }
            Some(first)
                if condition.needs_attention() && !first.message.contains(&condition.message) =>
            {
                first.message = format!("{} (Also: {})", first.message, condition.message);
            }
            Some(_) => {}
        }
    }
    conditions
}

fn condition(kind: ConditionType, holds: bool, because: &Finding) -> Condition {
    Condition {
        kind,
        status: holds.into(),
        reason: because.reason,
        message: because.text(),
    }
}

fn condition_with_remedy(of: &Assessment, kind: ConditionType, because: &Finding) -> Condition {
    let text = because.text();
    let remedy = match &of.name {
        Some(name) => because.reason.remedy_for(name),
        None => because.reason.remedy().to_owned(),
    };
    Condition {
        kind,
        status: ConditionStatus::True,
        reason: because.reason,
        message: format!("{}. {remedy}", text.trim_end_matches('.')),
    }
}

fn degraded(of: &Assessment, is_degraded: bool, headline: &Finding) -> Condition {
    // After an alert about a cluster, users read this condition first.
    if is_degraded && of.kind == Kind::Cluster {
        condition_with_remedy(of, ConditionType::Degraded, headline)
    } else {
        condition(ConditionType::Degraded, is_degraded, headline)
    }
}

/// During a fault, only steps count as progress.
fn progressing(of: &Assessment, fault: Option<&Finding>) -> Option<Condition> {
    let holds = of.is_progressing? && (fault.is_none() || of.has_steps);
    Some(condition(
        ConditionType::Progressing,
        holds,
        fault.unwrap_or(&of.cause),
    ))
}

/// The condition `Stalled` or `Reconciling`, which tools such as Flux, Argo CD and Helm read.
fn unfinished(
    of: &Assessment,
    phase: Phase,
    headline: &Finding,
    findings: &[&Finding],
) -> Option<Condition> {
    let refusal = findings
        .iter()
        .find(|it| matches!(it.rank, Rank::Refusal | Rank::Check));
    let unmet = findings.iter().find(|it| it.is_unmet);
    let is_ready = phase == Phase::Ready;
    match refusal {
        // The text of a refusal already has its remedy.
        Some(refusal) if refusal.needs_user_action => {
            Some(condition(ConditionType::Stalled, true, refusal))
        }
        _ if !is_ready && headline.needs_user_action => {
            Some(condition_with_remedy(of, ConditionType::Stalled, headline))
        }
        _ if let Some(unmet) = unmet.filter(|it| it.needs_user_action) => {
            Some(condition_with_remedy(of, ConditionType::Stalled, unmet))
        }
        // The spec asks for the stop, so nothing is left to reconcile.
        None if matches!(headline.reason, Reason::Stopped | Reason::ClusterStopped) => None,
        _ if !is_ready || headline.reason == Reason::Applying => {
            Some(condition(ConditionType::Reconciling, true, headline))
        }
        Some(refusal) => Some(condition(ConditionType::Reconciling, true, refusal)),
        None => unmet.map(|it| condition(ConditionType::Reconciling, true, it)),
    }
}
