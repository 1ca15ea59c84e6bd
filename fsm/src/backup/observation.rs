//! What was observed of a backup, as plain values.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::cluster::{Pod, Prerequisite, Presence};
use crate::phase::Phase;
use crate::topic::Cluster;

/// What the spec asks for, as far as decisions depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedSpec {
    pub suspended: bool,
    /// What is wrong with the spec by itself, each as `field: what and what to do`.
    pub problems: Vec<String>,
    /// What this installation of the operator, or the cluster, cannot do, each as `field: what`.
    pub unsupported: Vec<String>,
}

/// One of the objects that the operator keeps for a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Object {
    /// Job `rivven-backup-{name}`: the first backup, which is made at once.
    Job,
    /// CronJob `rivven-backup-{name}`: the others, if there is a schedule.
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
    /// It has all records from before this time.
    pub until: DateTime<Utc>,
    pub at: DateTime<Utc>,
    pub records: u64,
    pub bytes: u64,
    /// Offsets whose records the broker has lost.
    pub gaps: u64,
    /// Those of them that the backup before did not have.
    #[serde(default)]
    pub new_gaps: u64,
}

/// Everything that `decide` looks at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// `status.phase`
    pub recorded: Option<Phase>,
    /// The object is being deleted.
    pub deletion: bool,
    pub requested: RequestedSpec,
    pub cluster: Cluster,
    pub prerequisites: Vec<Prerequisite>,
    /// The desired objects, compared with the live ones.
    pub objects: Vec<(Object, Presence)>,
    /// The last success, as the object itself remembers it.
    pub noted: Option<Success>,
    /// A later one, which only its pod tells.
    pub unnoted: Option<Success>,
    /// The pod of the last attempt that ended, if it failed.
    pub failed: Option<Pod>,
    /// The pod of the attempt that is under way.
    pub running: Option<Pod>,
    /// When the next backup is or was to begin by the schedule, seen from the last one.
    pub due: Option<DateTime<Utc>>,
}

impl Observation {
    /// The last backup that succeeded.
    pub fn last(&self) -> Option<Success> {
        let before = self.noted.as_ref().map_or(0, |noted| noted.gaps);
        let new = self.unnoted.clone().map(|new| Success {
            new_gaps: new.gaps.saturating_sub(before),
            ..new
        });
        new.or_else(|| self.noted.clone())
    }
}
