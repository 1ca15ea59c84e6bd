//! Checks that a changed pod can start, before the only broker or a worker is stopped for it.
//!
//! A dry run of the pod tests admission. A Job tests scheduling and startup: it has the pod's placement
//! and images, and requests the resources that the change adds.

use chrono::{DateTime, Utc};

use super::image_check::ImageCheck;
use crate::facts::pod_fault;
use crate::status::{Cause, Reason};

/// The fields of a spec that decide which nodes fit.
const PLACEMENT: [&str; 7] = [
    "affinity",
    "nodeSelector",
    "podTemplate",
    "resources",
    "sidecars",
    "tls",
    "tolerations",
];

/// The API server's response to a dry-run creation of the pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DryRun {
    /// The pod is admitted, or a dry run is not possible here.
    #[default]
    Passed,
    Refused(String),
    /// The request failed. A real pod might fail in the same way.
    Failed(String),
}

/// The progress of the check. The default lets every change pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodCheck {
    /// The changed fields of the spec that the pod is rendered from.
    pub fields: Vec<String>,
    pub dry_run: DryRun,
    /// `None`: the change needs no Job.
    pub job: Option<ImageCheck>,
    /// The broker's image, if it is new. The Job must run it successfully, not only start it.
    pub new_image: Option<String>,
}

impl PodCheck {
    /// Returns why the running pod must not be replaced yet.
    pub fn refusal(&self, now: DateTime<Utc>) -> Option<Cause> {
        let about = |reason, only: Option<&[&str]>, text: String| {
            let fields = self.fields.iter().map(String::as_str);
            let fields = fields.filter(|field| only.is_none_or(|only| only.contains(field)));
            let fields = fields.collect::<Vec<_>>().join(", ");
            let separator = if fields.is_empty() { "" } else { ": " };
            Some(Cause::new(reason, format!("{fields}{separator}{text}")))
        };
        match &self.dry_run {
            DryRun::Refused(why) => {
                let text = format!("Kubernetes would refuse the new pod: {why}");
                return about(Reason::PodCheckFailed, None, text);
            }
            DryRun::Failed(why) => {
                let text = format!("the dry run of the new pod failed, and is retried: {why}");
                return about(Reason::CheckingPod, None, text);
            }
            DryRun::Passed => {}
        }
        let job = self.job.as_ref()?;
        let fault = match job {
            ImageCheck::Started(pod) => pod_fault(pod, None, now),
            _ => None,
        };
        let moves = self
            .fields
            .iter()
            .any(|field| PLACEMENT.contains(&field.as_str()));
        if let Some((Reason::Unschedulable, why)) = fault.as_ref().filter(|_| moves) {
            let text = format!("no node fits the new pod, as a Job shows: {why}");
            return about(Reason::NoNodeFits, Some(&PLACEMENT), text);
        }
        if let Some(image) = &self.new_image {
            return job.refusal(image, now);
        }
        match (job, fault) {
            // If the Job cannot get a pod in this namespace, the real pod may still start. The start
            // deadline of the real pod still applies.
            (ImageCheck::Passed | ImageCheck::Blocked { .. }, _) => None,
            (ImageCheck::Started(pod), _) if pod.has_started() == Some(true) => None,
            (_, None) => {
                let text = "a Job checks that the new pod can start".to_owned();
                about(Reason::CheckingPod, None, text)
            }
            (_, Some((Reason::Unschedulable, why))) => {
                let text = format!("the Job that checks the new pod waits: {why}");
                about(Reason::CheckingPod, None, text)
            }
            (_, Some((_, why))) => {
                let text = format!("the new pod could not start, as a Job shows: {why}");
                about(Reason::PodCheckFailed, None, text)
            }
        }
    }
}
