//! A spec with a new image takes effect only after a Job has run that image with `--version`. Otherwise
//! a missing image would keep the only broker down.

use chrono::{DateTime, TimeDelta, Utc};

use crate::facts::{Container, Pod, pod_fault};
use crate::status::{Cause, Reason};

/// A container passes the check after running this long: an entrypoint that ignores arguments never exits.
const RUNS_FOR: TimeDelta = TimeDelta::seconds(10);

/// The progress of the Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageCheck {
    /// The Job has no pod yet.
    Pending,
    /// The Job cannot get a pod.
    Blocked {
        why: String,
    },
    Started(Box<Pod>),
    Passed,
}

impl ImageCheck {
    /// Why the image must not be rolled out to the broker yet.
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
            // For a failed pod, the container's exit is more informative than the pod's status.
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

/// Checks the container and not the pod's phase, because a sidecar may keep the pod running.
fn has_run(pod: &Pod, now: DateTime<Utc>) -> bool {
    let runs = pod.container == Container::Running
        && pod.ready
        && pod
            .ready_changed
            .is_some_and(|since| now - since >= RUNS_FOR);
    runs || pod.last_exit.as_ref().is_some_and(|exit| exit.code == 0)
}
