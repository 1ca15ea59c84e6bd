//! Gives the workers time after a restart, their own or the broker's, before they count as failing.

use chrono::{DateTime, TimeDelta, Utc};

use super::observation::Observation;
use super::state::{ConnectorState, State, states};
use crate::facts::Pod;
use crate::facts::restart::Failure;
use crate::phase::Phase;

/// The released worker counts as failing for 150 s after its last error, which is noticed within a minute.
const GRACE: TimeDelta = TimeDelta::minutes(4);

/// A worker reports on its connectors a few seconds after its pod is ready.
const FIRST_REPORT: TimeDelta = TimeDelta::seconds(30);

/// Whether a recent restart of the broker explains every failing connector.
pub(super) fn are_reconnecting(observed: &Observation) -> bool {
    let (broker, now) = (observed.newest_broker.as_ref(), observed.meta.now);
    let failure = |connector: &ConnectorState| {
        let error = observed.last_errors.get(&connector.id);
        let error = error.copied().unwrap_or_default();
        let worker = observed.spec.worker(connector.worker?)?;
        Some(Failure {
            started_at: worker.current()?.pod.created,
            failed_at: error.at,
            has_other_cause: error.has_other_cause,
        })
    };
    // The recorded phase does not count: an outage of the cluster, such as a rebuild, makes every connect Degraded.
    let is_explained =
        |it: Failure| it.is_explained_by_restart(&observed.spec.cluster, broker, None);
    let connectors = states(observed);
    let mut failing = connectors
        .iter()
        .filter(|it| matches!(it.state, State::Failing(_)));
    broker.is_some_and(|it| became_ready_within(it, GRACE, now))
        && failing.all(|it| failure(it).is_some_and(is_explained))
}

/// Returns the phase of the change that goes on until a new worker has reported on its connectors.
pub(super) fn awaits_first_report(observed: &Observation) -> Option<Phase> {
    let mut pods = observed.spec.workers.iter().flat_map(|it| &it.pods);
    let has_new_worker =
        pods.any(|it| became_ready_within(&it.pod, FIRST_REPORT, observed.meta.now));
    let is_change = |it: &Phase| matches!(it, Phase::Scaling | Phase::Upgrading);
    let change = observed.meta.last_phase.filter(is_change);
    change.filter(|_| has_new_worker)
}

fn became_ready_within(pod: &Pod, limit: TimeDelta, now: DateTime<Utc>) -> bool {
    pod.ready_changed.is_some_and(|it| now - it < limit)
}
