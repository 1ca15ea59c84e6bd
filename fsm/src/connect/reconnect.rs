//! Gives the workers time after a restart, their own or the broker's, before they count as failing.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};

use super::connector::Connector;
use super::observation::Observation;
use super::state::{ConnectorState, State, states};
use crate::facts::Pod;
use crate::facts::restart::Failure;
use crate::phase::Phase;

/// The released worker counts as failing for 150 s after its last error, which is noticed within a minute.
const GRACE: TimeDelta = TimeDelta::minutes(4);

/// A worker reports on its connectors a few seconds after its pod is ready.
const FIRST_REPORT: TimeDelta = TimeDelta::seconds(30);

/// What is known about the last error of a connector, besides its text.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastError {
    /// When the operator noticed it.
    pub at: Option<DateTime<Utc>>,
    /// The connector has stopped for a cause that is not the broker, such as missing changes.
    pub has_other_cause: bool,
}

/// Whether a recent restart of the `broker` explains every failing connector.
pub(super) fn are_reconnecting(
    observed: &Observation,
    errors: &BTreeMap<Connector, LastError>,
    broker: Option<&Pod>,
    now: DateTime<Utc>,
) -> bool {
    let failure = |connector: &ConnectorState| {
        let error = errors.get(&connector.id).copied().unwrap_or_default();
        Some(Failure {
            started_at: observed.worker(connector.worker?)?.current()?.pod.created,
            failed_at: error.at,
            has_other_cause: error.has_other_cause,
        })
    };
    // The recorded phase does not count: an outage of the cluster, such as a rebuild, makes every connect Degraded.
    let is_explained = |it: Failure| it.is_explained_by_restart(&observed.cluster, broker, None);
    let connectors = states(observed);
    let mut failing = connectors
        .iter()
        .filter(|it| matches!(it.state, State::Failing(_)));
    broker.is_some_and(|it| became_ready_within(it, GRACE, now))
        && failing.all(|it| failure(it).is_some_and(is_explained))
}

/// Returns the phase of the change that goes on until a new worker has reported on its connectors.
pub(super) fn awaits_first_report(observed: &Observation, now: DateTime<Utc>) -> Option<Phase> {
    let mut pods = observed.workers.iter().flat_map(|it| &it.pods);
    let has_new_worker = pods.any(|it| became_ready_within(&it.pod, FIRST_REPORT, now));
    let change = observed
        .recorded
        .filter(|it| matches!(it, Phase::Scaling | Phase::Upgrading));
    change.filter(|_| has_new_worker)
}

fn became_ready_within(pod: &Pod, limit: TimeDelta, now: DateTime<Utc>) -> bool {
    pod.ready_changed.is_some_and(|it| now - it < limit)
}
