//! What was observed of a restore, as plain values.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::facts::{ArchiveJob, Cluster, Pod, Prerequisite, Presence};
use crate::reconcile::Meta;

/// The parts of the spec that decisions depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedSpec {
    /// Hash of what is restored, and of whether it is a dry run.
    pub what: String,
    /// Validation errors of the spec, each as `field: problem and remedy`.
    pub problems: Vec<String>,
    /// What this installation of the operator, or the cluster, cannot do, each as `field: what`.
    pub unsupported: Vec<String>,
}

/// The result of a Job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    pub at: DateTime<Utc>,
    /// Records that the Job wrote, or would have written in a dry run.
    pub written: u64,
    /// Records that an earlier attempt had already written.
    pub there: u64,
    /// Written records that lost their headers.
    pub headers_lost: u64,
    /// Restored records that the broker had deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
    /// Nothing was written.
    pub dry_run: bool,
    /// The [`RequestedSpec::what`] that the Job ran with.
    pub what: String,
}

impl Outcome {
    /// Records are never written twice, even if the spec has changed since. A dry run is repeated for a changed spec.
    pub fn finishes(&self, requested: &RequestedSpec) -> bool {
        !self.dry_run || self.what == requested.what
    }
}

/// The sinks that would deliver a topic that the restore has not begun to write.
#[derive(Clone, Debug, Default)]
pub struct Sinks {
    /// Those whose patterns match its new name, as text for a message.
    pub matching: Vec<String>,
    /// Those that run, and may read it under its own name.
    pub running: Vec<String>,
    /// Why there may be more.
    pub unknown: Option<String>,
}

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub struct Observation {
    pub meta: Meta,
    /// The object is being deleted.
    pub deletion: bool,
    pub requested: RequestedSpec,
    pub cluster: Cluster,
    pub prerequisites: Vec<Prerequisite>,
    /// The Job, compared with the desired one. `None`: there is none, and none is desired.
    pub job: Option<Presence>,
    /// The result that is recorded on the object.
    pub recorded: Option<Outcome>,
    /// A result that the Job has reported and that is not recorded yet.
    pub unrecorded: Option<Outcome>,
    /// The pod of the last attempt that ended, if it failed.
    pub failed: Option<Pod>,
    /// The pod of the running attempt.
    pub running: Option<Pod>,
    /// What the restored backup lacks.
    pub incomplete: Option<String>,
    pub archive_job: ArchiveJob,
    pub sinks: Sinks,
}

impl Observation {
    /// The result, if the restore is finished.
    pub fn done(&self) -> Option<&Outcome> {
        let last = self.unrecorded.as_ref().or(self.recorded.as_ref());
        last.filter(|it| it.finishes(&self.requested))
    }
}
