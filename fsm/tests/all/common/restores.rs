//! Builders of restore observations.

use rivven_fsm::Phase;
use rivven_fsm::facts::Presence;
use rivven_fsm::restore::{Observation, Outcome, RequestedSpec, Sinks};

use super::now;
use super::values::{archive_job, in_phase, ready_cluster};

/// The outcome of a Job for the spec `what`.
pub fn restored(what: &str, dry_run: bool) -> Outcome {
    Outcome {
        at: now(),
        written: 10,
        there: 0,
        headers_lost: 1,
        deleted: None,
        dry_run,
        what: what.to_owned(),
    }
}

/// A running restore, modified by `change`.
pub fn a_restore(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut observed = Observation {
        meta: in_phase(Phase::Provisioning),
        deletion: false,
        requested: RequestedSpec {
            what: "this".to_owned(),
            ..RequestedSpec::default()
        },
        cluster: ready_cluster(1),
        prerequisites: Vec::new(),
        job: Some(Presence::Current),
        recorded: None,
        unrecorded: None,
        failed: None,
        running: None,
        incomplete: None,
        archive_job: archive_job(),
        sinks: Sinks::default(),
    };
    change(&mut observed);
    observed
}
