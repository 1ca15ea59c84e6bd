//! Builders of restore observations.

use rivven_fsm::Phase;
use rivven_fsm::cluster::Presence;
use rivven_fsm::restore::{Observation, Outcome, RequestedSpec};

use super::now;
use super::values::ready_cluster;

/// The outcome of a Job for the spec `what`.
pub fn restored(what: &str, dry_run: bool) -> Outcome {
    Outcome {
        at: now(),
        written: 10,
        there: 0,
        headers_lost: 1,
        dry_run,
        what: what.to_owned(),
    }
}

/// A running restore, modified by `change`.
pub fn a_restore(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut observed = Observation {
        recorded: Some(Phase::Provisioning),
        deletion: false,
        requested: RequestedSpec {
            what: "this".to_owned(),
            ..RequestedSpec::default()
        },
        cluster: ready_cluster(1),
        prerequisites: Vec::new(),
        job: Some(Presence::Current),
        noted: None,
        unnoted: None,
        failed: None,
        running: None,
    };
    change(&mut observed);
    observed
}
