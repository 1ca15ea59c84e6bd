//! Assigns connectors to workers. Each connector runs on exactly one worker, and starts on a new worker
//! only after it has stopped on the old one.

use std::collections::{BTreeMap, BTreeSet};

use super::connector::Connector;

/// The connectors of each worker, by its index.
pub type Runs = BTreeMap<u32, BTreeSet<Connector>>;

/// From this index on, a worker is a Job that runs one finite source to completion. The workers that are
/// Deployments always have lower indices.
pub const FIRST_JOB: u32 = 100;
/// Pod names have room for an index of three digits.
const LAST_JOB: u32 = 999;

/// Whether a worker is a Job, which runs until it has succeeded, and not a Deployment, which runs
/// for ever.
pub const fn is_job(worker: u32) -> bool {
    worker >= FIRST_JOB
}

/// Returns the first worker that runs a connector.
pub fn worker_of(runs: &Runs, connector: &Connector) -> Option<u32> {
    let (worker, _) = runs.iter().find(|(_, all)| all.contains(connector))?;
    Some(*worker)
}

/// A connector that cannot start yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub connector: Connector,
    /// The worker that will run it.
    pub to: u32,
    /// The worker that may still run it. `None`: unknown, because a controller has not processed the
    /// last change of a worker.
    pub on: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// What each worker runs now. Workers without connectors are left out.
    pub runs: Runs,
    pub waiting: Vec<Waiting>,
}

/// The Job for a finite source: the Job that may already run it, or else a free index.
fn job_of(connector: &Connector, taken: &Runs, may_run: &Runs) -> Option<u32> {
    let own = may_run
        .range(FIRST_JOB..)
        .find(|(_, runs)| runs.contains(connector));
    let is_free = |job: &u32| !may_run.contains_key(job) && !taken.contains_key(job);
    own.map(|(job, _)| *job)
        .or_else(|| (FIRST_JOB..=LAST_JOB).find(is_free))
}

/// Places connectors on their workers. A finite source has none, and gets a Job of its own.
///
/// `may_run` is what each worker may be running, according to the stored assignments, the template of
/// its Deployment and its pods, including terminating ones. A connector waits while another worker may
/// run it. `unsettled` means that a controller has not processed the last change of a Deployment. A pod
/// of the old template may then still start, so nothing moves.
pub(crate) fn place_on<'a>(
    connectors: impl IntoIterator<Item = (&'a Connector, Option<u32>)>,
    may_run: &Runs,
    unsettled: bool,
) -> Placement {
    let mut placement = Placement::default();
    for (connector, worker) in connectors {
        let Some(to) = worker.or_else(|| job_of(connector, &placement.runs, may_run)) else {
            continue;
        };
        let may_run_on = |worker: &u32| {
            may_run
                .get(worker)
                .is_some_and(|runs| runs.contains(connector))
        };
        let on = may_run
            .keys()
            .copied()
            .find(|worker| *worker != to && may_run_on(worker));
        if on.is_some() || (unsettled && !may_run_on(&to)) {
            placement.waiting.push(Waiting {
                connector: connector.clone(),
                to,
                on,
            });
        } else {
            placement
                .runs
                .entry(to)
                .or_default()
                .insert(connector.clone());
        }
    }
    placement
}
