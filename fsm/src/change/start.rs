//! Decides when a single broker starts without the containers that nobody asked for: the check of its
//! volume, and the default proxy. They protect records, but must never keep the broker from starting.

use chrono::{DateTime, TimeDelta, Utc};

use crate::facts::Pod;
use crate::facts::pod_fault;
use crate::reason::Reason;

/// Longer than the deadline of a rollback, which each new pod begins again.
const RETRY_SMALLER_POD: TimeDelta = TimeDelta::minutes(6);

/// The pod of the current template.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The pod with the state of each of these containers, if it has that one.
    pub broker: Option<Pod>,
    pub check: Option<Pod>,
    pub proxy: Option<Pod>,
    /// The pod has been ready.
    pub has_served: bool,
    /// The proxy has been left out of this template once, because no node had room.
    pub has_tried_smaller_pod: bool,
    /// The path of the launcher, if the broker starts through one.
    pub launcher: Option<&'static str>,
}

/// A change of the pod template, and why it is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    OmitCheck(String),
    OmitProxy(String),
    /// Both have the same image.
    OmitBoth(String),
    TrySmallerPod(String),
    /// The smaller pod does not fit either. It gets its proxy back, for example while an autoscaler adds a node.
    RestoreProxy,
    OmitLauncher(String),
}

impl Start {
    pub fn change(&self, now: DateTime<Utc>) -> Option<Change> {
        let broker = self.broker.as_ref().filter(|pod| !pod.terminating)?;
        if let Some(pending) = &broker.unschedulable {
            let (_, why) =
                pod_fault(broker, None, now).filter(|(_, why)| why.contains("Insufficient"))?;
            let is_due = !self.has_tried_smaller_pod || now - pending.since > RETRY_SMALLER_POD;
            return match &self.proxy {
                Some(_) => is_due.then_some(Change::TrySmallerPod(why)),
                None => self.has_tried_smaller_pod.then_some(Change::RestoreProxy),
            };
        }
        if let Some(why) = self.launcher_fault(broker, now) {
            return Some(Change::OmitLauncher(why));
        }
        // One failed pull or exit does not count, because the kubelet retries it at once.
        let fault = |pod: &Option<Pod>| {
            pod_fault(pod.as_ref().filter(|it| it.is_backing_off())?, None, now)
        };
        match fault(&self.check) {
            Some((Reason::ImagePullFailed, why)) => Some(Change::OmitBoth(why)),
            Some((_, why)) => Some(Change::OmitCheck(why)),
            // A proxy that has served stays if it crashes, because its clients rely on it by now.
            None => fault(&self.proxy)
                .filter(|(reason, _)| !self.has_served || *reason == Reason::ImagePullFailed)
                .map(|(_, why)| Change::OmitProxy(why)),
        }
    }

    /// The trimmer does not count, because the broker serves without it.
    pub(super) fn cannot_pull_sidecars(&self, now: DateTime<Utc>) -> bool {
        let mut sidecars = self.check.iter().chain(&self.proxy);
        sidecars.any(|it| {
            it.is_backing_off()
                && matches!(pod_fault(it, None, now), Some((Reason::ImagePullFailed, _)))
        })
    }

    /// The launcher becomes the broker, so a failure is its own only if the runtime names it, or if the
    /// exit code says that a program could not be run.
    fn launcher_fault(&self, broker: &Pod, now: DateTime<Utc>) -> Option<String> {
        let path = self.launcher.filter(|_| broker.is_backing_off())?;
        let (_, why) = pod_fault(broker, None, now)?;
        let cannot_run = broker
            .last_exit
            .as_ref()
            .is_some_and(|it| matches!(it.code, 126 | 127));
        (cannot_run || why.contains(path)).then_some(why)
    }
}
