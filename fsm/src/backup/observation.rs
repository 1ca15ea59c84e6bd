//! What was observed of a backup, as plain values.

use chrono::{DateTime, Utc};
use rivven_contract::backup::{LossTimes, Missed, Owner, ReadBack};
use serde::{Deserialize, Serialize};

use super::follower::Follower;
use super::overdue::Deadline;
use crate::facts::{ArchiveJob, Cluster, Pod, Prerequisite, Presence};
use crate::reconcile::Meta;

/// The parts of the spec that decisions depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedSpec {
    pub suspended: bool,
    /// Validation errors of the spec, each as `field: problem and remedy`.
    pub problems: Vec<String>,
    /// What this installation of the operator, or the cluster, cannot do, each as `field: what`.
    pub unsupported: Vec<String>,
}

/// A Kubernetes object that the operator manages for a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Object {
    /// Job `rivven-backup-{name}`: the first backup, which runs immediately.
    Job,
    /// CronJob `rivven-backup-{name}`: the later backups, if there is a schedule.
    CronJob,
    /// Deployment `rivven-backup-{name}`: the continuous backup.
    Follower,
}

impl Object {
    /// The Kubernetes kind.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Job => "Job",
            Self::CronJob => "CronJob",
            Self::Follower => "Deployment",
        }
    }
}

/// A backup that succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Success {
    /// The backup contains all records from before this time.
    pub until: DateTime<Utc>,
    pub at: DateTime<Utc>,
    pub records: u64,
    pub bytes: u64,
    /// Offsets whose records the broker has lost.
    pub gaps: u64,
    /// How many of these `gaps` are new since the previous backup.
    #[serde(default)]
    pub new_gaps: u64,
}

/// The results of the backup's Jobs.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    /// The last success that is recorded on the object.
    pub recorded: Option<Success>,
    /// A later success that the Job's pod has reported and that is not recorded yet.
    pub unrecorded: Option<Success>,
    /// The cluster was rebuilt between these two.
    pub follows_rebuild: bool,
    /// The pod of the last attempt that ended, if it failed.
    pub failed: Option<Pod>,
    /// The pod of the attempt that is under way.
    pub running: Option<Pod>,
}

impl Runs {
    /// The last backup that succeeded.
    pub fn last(&self) -> Option<Success> {
        // A first run cannot tell which gaps are new, because an earlier object may have reported them. Nor can the
        // first after a rebuild, which skips offsets and notes them only in the archive that it was written from.
        let before = self.recorded.as_ref().filter(|_| !self.follows_rebuild);
        let new = self.unrecorded.clone().map(|new| Success {
            new_gaps: before.map_or(0, |it| new.gaps.saturating_sub(it.gaps)),
            ..new
        });
        new.or_else(|| self.recorded.clone())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Schedule {
    /// The first scheduled start after the last backup. It may be in the past.
    pub due: Option<DateTime<Utc>>,
    /// `None` without a schedule, and while that is suspended.
    pub deadline: Option<Deadline>,
    /// The names and uids of the scheduled Jobs that wait with an outdated pod template.
    pub outdated: Vec<(String, String)>,
    /// `spec.suspend` is set or a rebuild has begun, but the schedule or the continuous backup is still active.
    pub awaits_suspension: bool,
}

/// What the last run and the continuous backup have reported about the archive.
#[derive(Clone, Debug, Default)]
pub struct Archive {
    /// What the last run could not save.
    pub incomplete: Option<String>,
    /// Why the last run could not delete old restore points.
    pub not_pruned: Option<String>,
    pub read_back: ReadBack,
    /// The time up to which the continuous backup has saved all records, also while it is stopped.
    pub recoverable_until: Option<DateTime<Utc>>,
    /// The continuous backup reports findings that are not yet recorded with the last success.
    pub is_unrecorded: bool,
    /// The restore points whose records the broker has lost, until a person has confirmed that.
    pub protected: Vec<String>,
    /// Empty without a continuous backup, because the restore points then have all that was saved.
    pub loss_times: LossTimes,
    /// Set until a person has confirmed it.
    pub missed: Option<Missed>,
    /// What a backup of the broker from before a rebuild has uploaded after it.
    pub superseded: Option<String>,
    /// Another cluster has taken the archive from this backup's, which reports no loss of its own.
    pub taken_by: Option<Owner>,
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
    /// Why the Secret or the claim of the destination cannot be read.
    pub unreadable_store: Option<String>,
    /// The desired objects, compared with the live ones.
    pub objects: Vec<(Object, Presence)>,
    pub runs: Runs,
    pub schedule: Schedule,
    pub archive: Archive,
    /// The pod of the continuous backup. Set while that backup should run.
    pub follower: Option<Follower>,
    pub archive_job: ArchiveJob,
    /// The names and uids of its own pods that the operator has not authorized yet.
    pub unauthorized_pods: Vec<(String, String)>,
}
