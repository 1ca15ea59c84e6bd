//! What is known before a choice, and what it can ask for.

use chrono::{DateTime, Utc};

use super::image_check::ImageCheck;
use super::pod_check::DryRun;
use super::start::Start;
use crate::facts::{Broker, StatefulSet};

/// What is observed at every reconcile. A connect has no StatefulSet and no brokers.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Inputs<'a> {
    pub now: DateTime<Utc>,
    /// The operator's own image, which has the containers besides the first.
    pub image: Option<&'a str>,
    pub set: Option<&'a StatefulSet>,
    pub brokers: &'a [Broker],
    /// The pod of the first broker, with the state of each container. All are `None` without one.
    pub start: Start,
    /// A pod is missing, perhaps because Kubernetes refuses it.
    pub lacks_pod: bool,
    /// Without its proxy, the broker may show aborted records.
    pub has_aborted_records: bool,
    /// No pod is worth a check, as during a deletion.
    pub checks_nothing: bool,
    /// The owner wants a change applied whatever its check says, apart from that of a new image.
    pub skips_pod_check: bool,
    pub skipped_image: Option<&'a str>,
    /// The uid of the pod that the owner wants replaced by one without the volume check.
    pub skips_check_of: Option<&'a str>,
    /// Only a Job can tell whether the requested image forms a cluster.
    pub is_version_unknown: bool,
    /// A status without `refusedGeneration` reports that the spec was refused, and nobody has edited it since.
    pub was_refused_before_upgrade: bool,
}

/// A check that the caller makes. It adds the result to the [`Answers`], and calls again.
#[derive(Clone, Debug)]
pub enum Query<R> {
    /// Would Kubernetes admit this pod?
    DryRun(R),
    /// Is a Secret or ConfigMap of this pod gone?
    References(R),
    /// How far is the Job that tries this change, if it needs one? `new_image` must run in it.
    Job {
        before: R,
        after: R,
        new_image: Option<String>,
    },
    /// Which version has the image of this revision?
    Version(R),
}

#[derive(Clone, Debug)]
pub struct Answers<R> {
    pub dry_runs: Vec<(R, DryRun)>,
    pub lacks_reference: Option<bool>,
    pub job: Option<JobProgress>,
    pub version: Option<ImageVersion>,
}

#[derive(Clone, Debug, Default)]
pub struct JobProgress {
    /// `None`: the change needs no Job.
    pub state: Option<ImageCheck>,
    /// The state is that of the proxy's container, because the first one has started.
    pub is_of_proxy: bool,
}

/// What the image of a new cluster says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageVersion {
    /// It gave no answer.
    Unknown,
    Awaited,
    Known(String),
}

impl<R> Default for Answers<R> {
    fn default() -> Self {
        Self {
            dry_runs: Vec::new(),
            lacks_reference: None,
            job: None,
            version: None,
        }
    }
}

impl<R: Clone + PartialEq> Answers<R> {
    pub(super) fn dry_run(&self, revision: &R) -> Result<&DryRun, Query<R>> {
        let found = self.dry_runs.iter().find(|(asked, _)| asked == revision);
        found
            .map(|(_, answer)| answer)
            .ok_or_else(|| Query::DryRun(revision.clone()))
    }
}
