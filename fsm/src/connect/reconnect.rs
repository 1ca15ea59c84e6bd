//! Gives the workers time after a planned restart, their own or the broker's, before they count as failing.

use chrono::{DateTime, TimeDelta, Utc};

use super::observation::Observation;
use super::step::Step;
use crate::decision::Decision;
use crate::facts::Pod;
use crate::phase::Phase;
use crate::reason::Reason;

/// The released worker counts as failing for 150 s after its last error, which is noticed within a minute.
const GRACE: TimeDelta = TimeDelta::minutes(4);

/// A worker reports on its connectors a few seconds after its pod is ready.
const FIRST_REPORT: TimeDelta = TimeDelta::seconds(30);

/// An unplanned outage has already made the connect Degraded, and so gets no grace period.
pub(super) fn apply_grace_period(
    mut decision: Decision<Step>,
    observed: &Observation,
    broker: Option<&Pod>,
    now: DateTime<Utc>,
) -> Decision<Step> {
    let is_recent = |pod: &Pod, limit| pod.ready_changed.is_some_and(|it| now - it < limit);
    let workers = || {
        observed
            .workers
            .iter()
            .flat_map(|it| &it.pods)
            .map(|it| &it.pod)
    };
    let has_restarted =
        |broker: &Pod| is_recent(broker, GRACE) && workers().any(|it| it.created < broker.created);
    let (phase, message) = match (decision.reason, observed.recorded) {
        (Reason::ConnectorFailing, Some(Phase::Provisioning | Phase::Ready | Phase::Upgrading))
            if broker.is_some_and(has_restarted) =>
        {
            (
                Phase::Upgrading.if_served(observed.recorded),
                format!(
                    "the workers reconnect after a restart of the broker: {}",
                    decision.message
                ),
            )
        }
        (Reason::ConnectorsUnknown, Some(phase @ (Phase::Scaling | Phase::Upgrading)))
            if workers().any(|it| is_recent(it, FIRST_REPORT)) =>
        {
            (phase, decision.message.clone())
        }
        _ => return decision,
    };
    decision.phase = phase;
    decision.in_progress(Reason::WorkersStarting, &message)
}
