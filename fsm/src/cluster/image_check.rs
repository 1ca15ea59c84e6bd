//! A spec with a new image is in force only after a Job has run that image with `--version`. No
//! other broker could serve while the only one waits for an image that does not exist.

use chrono::{DateTime, TimeDelta, Utc};

use super::facts::diagnosis::pod_fault;
use super::facts::{Container, Pod};
use crate::reason::{Cause, Reason};

/// An entrypoint that ignores its arguments never exits. It has started, which is what counts.
const RUNS_FOR: TimeDelta = TimeDelta::seconds(10);

/// How far the Job is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageCheck {
    /// It has no pod yet.
    Pending,
    /// It gets no pod.
    Blocked {
        why: String,
    },
    Started(Box<Pod>),
    Passed,
}

impl ImageCheck {
    /// Why the broker may not get the image yet.
    pub fn refusal(&self, image: &str, now: DateTime<Utc>) -> Option<Cause> {
        const KEEPS: &str = "the broker keeps its current image";
        let blocked = |reason, why: &str| {
            let message = format!(
                "image {image} cannot be checked: {why}; {KEEPS}; to skip the check, annotate the cluster with rivven.io/skip-image-check={image}"
            );
            Some(Cause::new(reason, message))
        };
        let fault = match self {
            Self::Passed => return None,
            Self::Started(pod) if has_run(pod, now) => return None,
            Self::Blocked { why } => return blocked(Reason::ImageCheckFailed, why),
            // A pod that has failed says more by its exit.
            Self::Started(pod) => pod_fault(
                &Pod {
                    failed: pod.failed.clone().filter(|_| pod.last_exit.is_none()),
                    ..*pod.clone()
                },
                None,
                now,
            ),
            Self::Pending => None,
        };
        match fault {
            None => Some(Cause::new(
                Reason::CheckingImage,
                format!("a Job pulls and runs image {image}; until then, {KEEPS}"),
            )),
            Some((Reason::Unschedulable | Reason::PodCannotStart, why)) => {
                blocked(Reason::CheckingImage, &why)
            }
            Some((_, why)) => {
                let message = format!(
                    "image {image} does not run: {why}; {KEEPS}; correct version, image or imagePullSecrets"
                );
                Some(Cause::new(Reason::ImageCheckFailed, message))
            }
        }
    }
}

/// By its container and not by its phase: a sidecar may keep the pod running.
fn has_run(pod: &Pod, now: DateTime<Utc>) -> bool {
    let runs = pod.container == Container::Running
        && pod.ready
        && pod
            .ready_changed
            .is_some_and(|since| now - since >= RUNS_FOR);
    runs || pod.last_exit.as_ref().is_some_and(|exit| exit.code == 0)
}
