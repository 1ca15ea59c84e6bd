//! Judges the Job in which the bundled worker validates changed connectors, before a worker stops for them.

use chrono::{DateTime, TimeDelta, Utc};

use crate::change::image_check::ImageCheck;
use crate::facts::pod_fault;
use crate::status::{Cause, Finding, Reason};

/// The whole edit waits for the Job, also a new mask or the removal of a connector. So the wait is bounded.
const DEADLINE: TimeDelta = TimeDelta::minutes(3);
/// The cache of pods can lag behind that of Jobs.
const POD_DELAY: TimeDelta = TimeDelta::seconds(30);

/// What follows while no pod of the Job has a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unvalidated {
    Wait,
    /// The result was deleted with its pod.
    Repeat,
    /// The namespace does not let the Job run, which says nothing about the connectors.
    Accept,
    Refuse(Cause),
}

impl Unvalidated {
    pub fn of(job: &ImageCheck, created: DateTime<Utc>, now: DateTime<Utc>) -> Self {
        let fault = match job {
            ImageCheck::Blocked { .. } => return Self::Accept,
            ImageCheck::Passed if now - created > POD_DELAY => return Self::Repeat,
            _ if now - created < DEADLINE => return Self::Wait,
            ImageCheck::Started(pod) => pod_fault(pod, None, now),
            _ => None,
        };
        let why = fault.map_or_else(|| "it has not ended".to_owned(), |(_, why)| why);
        Self::Refuse(Cause::new(
            Reason::PodCheckFailed,
            format!(
                "the Job that validates its settings has no result ({why}); delete the Job to repeat it, or set the annotation rivven.io/skip-pod-check: \"true\""
            ),
        ))
    }
}

pub(super) fn in_progress() -> Finding {
    Finding::new(
        Reason::CheckingPod,
        "a Job validates the changed connectors",
    )
}
