//! Builders of backup observations.

use chrono::Duration;
use rivven_fsm::Phase;
use rivven_fsm::backup::{Archive, Object, Observation, RequestedSpec, Runs, Schedule, Success};
use rivven_fsm::facts::Presence;

use super::now;
use super::values::{archive_job, in_phase, ready_cluster};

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
        meta: in_phase(Phase::Ready),
        deletion: false,
        requested: RequestedSpec::default(),
        cluster: ready_cluster(1),
        prerequisites: Vec::new(),
        unreadable_store: None,
        objects: vec![(Object::CronJob, Presence::Current)],
        runs: Runs {
            recorded: Some(saved(10, 0)),
            ..Runs::default()
        },
        schedule: Schedule {
            due: Some(now() + Duration::hours(1)),
            ..Schedule::default()
        },
        archive: Archive::default(),
        follower: None,
        archive_job: archive_job(),
        unauthorized_pods: Vec::new(),
    };
    change(&mut observed);
    observed
}
