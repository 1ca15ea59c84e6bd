//! Restore points that `rivven-backup` protects, because the broker has lost their records.

use super::observation::Observation;
use super::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};

/// Reports the `protected` restore points of the backup `namespace/name`. A backup that fails
/// keeps its own reason.
pub fn report_losses(
    decision: Decision<Step>,
    observed: &Observation,
    (namespace, name): (&str, &str),
    protected: &[String],
) -> Decision<Step> {
    if protected.is_empty() || !matches!(decision.reason, Reason::AsWanted | Reason::RecordsMissing)
    {
        return decision;
    }
    let (reason, points) = (Reason::RecordsGone, protected.join(","));
    let message = format!(
        "the broker has lost records of restore point {points}, which is kept until you confirm the loss; restore what you need, then run: kubectl annotate rivvenbackup {name} -n {namespace} --overwrite rivven.io/confirm-loss={points}"
    );
    degrade(decision, observed, Cause { reason, message })
}

/// Changes the phase, and keeps the steps.
pub(super) fn degrade(
    decision: Decision<Step>,
    observed: &Observation,
    Cause { reason, message }: Cause,
) -> Decision<Step> {
    let mut degraded = Decision::toward(
        Kind::Backup,
        observed.recorded,
        Phase::Degraded,
        reason,
        &message,
    );
    degraded.requeue = degraded.requeue.or(decision.requeue);
    degraded.conditions = decision.conditions;
    degraded
        .with_steps(decision.steps)
        .with_condition(ConditionType::Ready, false, reason, &message)
        .with_condition(ConditionType::Degraded, true, reason, message)
}
