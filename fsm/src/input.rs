//! The input of a decision about a topic, connect, backup, restore or user.

use chrono::{DateTime, TimeDelta, Utc};

use crate::facts::Cluster;
use crate::reason::{Cause, Reason};
use crate::reconcile::{CommonStep, Intent};
use crate::status::{ConditionType, Finding, Ignored};

/// How long a first certificate or a first backup may take without a Warning.
const PATIENCE: TimeDelta = TimeDelta::minutes(10);

/// Everything that a decision depends on. Each kind has an alias of this type, with a method `decision`.
#[derive(Debug)]
pub struct Input<'a, Observation, Findings> {
    pub(crate) subject: &'a Subject<'a>,
    pub(crate) observed: &'a Observation,
    pub(crate) findings: &'a Findings,
}

impl<'a, O, F> Input<'a, O, F> {
    pub const fn new(subject: &'a Subject<'a>, observed: &'a O, findings: &'a F) -> Self {
        Self {
            subject,
            observed,
            findings,
        }
    }
}

/// The object that a decision is about, and the time.
#[derive(Clone, Debug, Default)]
pub struct Subject<'a> {
    /// The namespace and the name, for the commands in messages.
    pub key: (&'a str, &'a str),
    /// If the object's cluster does not exist: a message that names it.
    pub missing_cluster: Option<String>,
    pub now: DateTime<Utc>,
    /// The steps that block nothing and that Kubernetes has refused, each with the error.
    pub refused_steps: Vec<(CommonStep, String)>,
    /// The object is being deleted with `--cascade=orphan`, so nothing is stopped, deleted or awaited.
    pub is_orphaning: bool,
    /// The settings that the object itself shows to have no effect.
    pub ignored: Vec<Ignored>,
    /// The types of the conditions that the stored status has as False, and since when.
    pub false_since: Vec<(&'a str, DateTime<Utc>)>,
}

impl Subject<'_> {
    /// Describes the state of the `cluster` that these `objects` wait for.
    pub(crate) fn cluster_state(&self, cluster: &Cluster, objects: &str) -> Cause {
        match (cluster, &self.missing_cluster) {
            (Cluster::Missing, Some(named)) => Cause::new(Reason::ClusterNotFound, named),
            _ => cluster.standing(objects),
        }
    }

    /// Reports the first of these `steps` that Kubernetes has refused.
    pub(crate) fn refusal_of(&self, steps: &[CommonStep]) -> Option<Finding> {
        let mut refusals = self.refused_steps.iter();
        let (step, error) = refusals.find(|(step, _)| steps.contains(step))?;
        let seen = format!("{} is refused: {error}", step.name());
        Some(Finding::note(Reason::StepFailed, seen))
    }
}

impl<S> Intent<S> {
    /// Adds the name of the object and its ignored settings, and marks what it has awaited for too long.
    pub fn about(mut self, subject: &Subject<'_>) -> Self {
        for finding in &mut self.findings {
            let kind = finding.awaited_in().map(ConditionType::as_str);
            let mut conditions = subject.false_since.iter();
            if conditions.any(|(it, since)| Some(*it) == kind && subject.now - *since > PATIENCE) {
                finding.make_overdue(PATIENCE.num_minutes());
            }
        }
        let (_, name) = subject.key;
        self.name = (!name.is_empty()).then(|| name.to_owned());
        self.with_ignored(&subject.ignored)
    }
}
