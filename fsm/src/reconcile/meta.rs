//! What the observations of all kinds begin with.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use rivven_contract::keys;

use super::steps::ReconcileStep;
use crate::phase::{Kind, Phase};
use crate::status::{ConditionType, Confirmation, Finding, Ignored, Reason, Record};

/// How long a first certificate or a first backup may take without a Warning.
const OVERDUE_AFTER: TimeDelta = TimeDelta::minutes(10);

/// The object that a decision is about, and the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub now: DateTime<Utc>,
    /// `status.phase`, from which the next transition starts.
    pub last_phase: Option<Phase>,
    /// The object is being deleted with `--cascade=orphan`, so nothing is stopped, deleted or awaited.
    pub is_orphaning: bool,
    /// If the object's cluster does not exist: a message that names it.
    pub missing_cluster: Option<String>,
    /// The settings that the object itself shows to have no effect.
    pub ignored: Vec<Ignored>,
    /// The [ids](ReconcileStep::id) of the background steps that Kubernetes has refused, each with the error.
    pub refused_steps: Vec<(String, String)>,
    /// The types of the conditions that the stored status has as False, and since when.
    pub false_since: Vec<(String, DateTime<Utc>)>,
    /// The id of each record that the object has.
    pub record_ids: BTreeMap<Record, String>,
    /// The ids that a person has confirmed.
    pub confirmed_losses: Vec<String>,
}

impl Meta {
    /// The namespace and the name, for the commands in messages.
    pub(crate) fn key(&self) -> (&str, &str) {
        (&self.namespace, &self.name)
    }

    /// The arguments that select the object in a command.
    pub(crate) fn arguments(&self) -> String {
        format!("{} -n {}", self.name, self.namespace)
    }

    /// Returns the confirmation that erases a record. `None`: the object does not have that record yet.
    pub fn confirmation(&self, record: Record) -> Option<Confirmation> {
        let id = self.record_ids.get(&record)?;
        Some(Confirmation::set(keys::CONFIRM_LOSS, id))
    }

    pub(crate) fn is_confirmed(&self, loss_id: &str) -> bool {
        self.confirmed_losses.iter().any(|it| it == loss_id)
    }

    /// Lets a person confirm the `finding`, which reports this record of an object of this kind.
    pub(crate) fn offer(&self, kind: Kind, record: Record, finding: Finding) -> Finding {
        match self.confirmation(record) {
            Some(confirmation) => finding
                .ending_with_command(confirmation.command(kind, self.key()))
                .confirmed_by(confirmation),
            None => finding,
        }
    }

    /// Reports the first of these `steps` that Kubernetes has refused.
    pub(crate) fn refusal_of(&self, steps: &[impl ReconcileStep]) -> Option<Finding> {
        let mut refusals = self.refused_steps.iter();
        let (step, error) = refusals
            .find_map(|(id, error)| Some((steps.iter().find(|it| it.id() == *id)?, error)))?;
        let seen = format!("{} is refused: {error}", step.name());
        Some(Finding::note(Reason::StepFailed, seen))
    }

    /// Marks a finding that has been awaited for too long.
    pub(super) fn with_deadline(&self, mut finding: Finding) -> Finding {
        let kind = finding.awaited_in().map(ConditionType::as_str);
        let mut conditions = self.false_since.iter();
        if conditions.any(|(it, since)| Some(&**it) == kind && self.now - *since > OVERDUE_AFTER) {
            finding.make_overdue(OVERDUE_AFTER.num_minutes());
        }
        finding
    }
}
