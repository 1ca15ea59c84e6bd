//! Which failures of connectors and Jobs a restart of the broker explains. Those are not reported as faults.

use chrono::{DateTime, TimeDelta, Utc};

use super::cluster::Cluster;
use super::pod::Pod;
use crate::phase::Phase;

/// How long before its new pod is created a broker may have stopped serving.
const STOPS_WITHIN: TimeDelta = TimeDelta::minutes(2);
/// How long after the broker's return a client may still fail, and the operator may take to notice that.
const NOTICED_WITHIN: TimeDelta = TimeDelta::seconds(90);

/// The latest failure of a client of the broker, which tries again.
pub(crate) struct Failure {
    /// When the client's pod was created.
    pub started_at: DateTime<Utc>,
    /// `None`: the time is not known.
    pub failed_at: Option<DateTime<Utc>>,
    /// The client has reported a cause that is not the broker.
    pub has_other_cause: bool,
}

impl Failure {
    /// A restart explains the failure of a client that ran and failed while the `broker` was away. An object
    /// that is Degraded already has failed before the restart, or the restart was not planned.
    pub(crate) fn is_explained_by_restart(
        &self,
        cluster: &Cluster,
        broker: Option<&Pod>,
        last_phase: Option<Phase>,
    ) -> bool {
        if self.has_other_cause || last_phase == Some(Phase::Degraded) {
            return false;
        }
        let Some(broker) = broker.filter(|it| it.is_up()) else {
            return cluster.is_changing();
        };
        broker.ready_changed.is_some_and(|back_at| {
            let away = broker.created - STOPS_WITHIN..=back_at + NOTICED_WITHIN;
            self.started_at < back_at && self.failed_at.is_none_or(|at| away.contains(&at))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::Container;

    #[test]
    fn a_client_that_starts_as_the_broker_returns_has_not_met_the_restart() {
        let back_at = DateTime::UNIX_EPOCH + TimeDelta::hours(1);
        let broker = Pod {
            uid: "broker".to_owned(),
            revision: "current".to_owned(),
            ready: true,
            ready_changed: Some(back_at),
            created: DateTime::UNIX_EPOCH,
            orphan: false,
            restart_asked: false,
            held: None,
            terminating: false,
            gone_by: None,
            unschedulable: None,
            failed: None,
            container: Container::Running,
            restarts: 0,
            last_exit: None,
        };
        for (seconds_before, is_explained) in [(0, false), (1, true)] {
            let failure = Failure {
                started_at: back_at - TimeDelta::seconds(seconds_before),
                failed_at: None,
                has_other_cause: false,
            };
            let found = failure.is_explained_by_restart(&Cluster::Missing, Some(&broker), None);
            assert_eq!(found, is_explained);
        }
    }
}
