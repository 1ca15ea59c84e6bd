//! Builders of backup observations.

use chrono::Duration;
use rivven_fsm::Phase;
use rivven_fsm::backup::{Object, Observation, RequestedSpec, Success};
use rivven_fsm::cluster::Presence;

use super::now;
use super::values::ready_cluster;

/// A successful backup with this many records, and this many missing ones.
pub fn saved(records: u64, gaps: u64) -> Success {
    Success {
        until: now() - Duration::minutes(2),
        at: now() - Duration::minutes(1),
        records,
        bytes: records * 100,
        gaps,
        new_gaps: 0,
    }
}

/// A scheduled backup that has succeeded, modified by `change`.
pub fn a_backup(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut observed = Observation {
        recorded: Some(Phase::Ready),
        deletion: false,
        requested: RequestedSpec::default(),
        cluster: ready_cluster(1),
        prerequisites: Vec::new(),
        objects: vec![(Object::CronJob, Presence::Current)],
        noted: Some(saved(10, 0)),
        unnoted: None,
        failed: None,
        running: None,
        due: Some(now() + Duration::hours(1)),
    };
    change(&mut observed);
    observed
}
