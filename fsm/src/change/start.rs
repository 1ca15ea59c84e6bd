//! Finds what keeps the pod of a single broker from starting, if the operator can change that by itself.
//!
//! The proxy and the volume check are never left out, because a broker without them loses records.

use chrono::{DateTime, Utc};

use crate::facts::{Pod, pod_fault};
use crate::status::Reason;

/// The pod of the first broker.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The pod with the state of each of these containers, if it has that one.
    pub broker: Option<Pod>,
    pub check: Option<Pod>,
    pub proxy: Option<Pod>,
    /// The pod has been ready.
    pub has_served: bool,
    /// The path of the launcher, if the broker starts through one.
    pub launcher: Option<&'static str>,
}

impl Start {
    /// One failed pull does not count, because the kubelet retries it at once. Nor does the trimmer, because the
    /// broker serves without it.
    pub(super) fn cannot_pull_sidecars(&self, now: DateTime<Utc>) -> bool {
        let mut sidecars = self.check.iter().chain(&self.proxy);
        sidecars.any(|it| {
            it.is_backing_off()
                && matches!(pod_fault(it, None, now), Some((Reason::ImagePullFailed, _)))
        })
    }

    /// The launcher becomes the broker, so a failure is its own only if the runtime names it, or if the
    /// exit code says that a program could not be run.
    pub(super) fn launcher_fault(&self, now: DateTime<Utc>) -> Option<String> {
        let broker = self.broker.as_ref().filter(|pod| !pod.terminating)?;
        let path = self.launcher.filter(|_| broker.is_backing_off())?;
        let (_, why) = pod_fault(broker, None, now)?;
        let cannot_run = broker
            .last_exit
            .as_ref()
            .is_some_and(|it| matches!(it.code, 126 | 127));
        (cannot_run || why.contains(path)).then_some(why)
    }
}
