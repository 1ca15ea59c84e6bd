//! The second stage of an expansion, in which the kubelet grows the file system.
//!
//! While that fails, the running pod keeps its mount, but the kubelet mounts the volume for no new pod. So a
//! stop would turn a failed expansion into an outage.

use std::collections::BTreeMap;

use crate::cluster::observation::canary::Canary;
use crate::cluster::observation::{Observation, ResizeReport, Spec, Storage, Tls};
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, Pod};
use crate::reconcile::Group;
use crate::status::{Cause, Reason};

/// What decides whether a new pod can mount a volume.
#[derive(Clone, Copy)]
pub struct Mounts<'a> {
    pub spec: &'a Spec,
    pub brokers: &'a [Broker],
    pub storage: &'a Storage,
    pub tls: &'a Tls,
    pub canary: &'a Canary,
}

impl<'a> Mounts<'a> {
    pub fn of(observed: &'a Observation) -> Self {
        Self {
            spec: &observed.spec,
            brokers: &observed.brokers,
            storage: &observed.storage,
            tls: &observed.security.tls,
            canary: &observed.recovery.canary,
        }
    }

    /// Whether the disruption budget, if there is one, must allow no eviction of a ready pod: a broker serves from
    /// a volume that no new pod could mount. Unreadable Events alone block no drain.
    pub fn close_budget(self) -> bool {
        let held = self.held_brokers();
        let mut reports = self.storage.expansions.iter();
        reports.any(|(ordinal, it)| it.node_error.is_some() && held.contains_key(ordinal))
    }

    /// Returns the unfinished expansions of the desired brokers.
    pub(super) fn reports(self) -> impl Iterator<Item = (&'a Broker, &'a Claim, &'a ResizeReport)> {
        let desired = self
            .brokers
            .iter()
            .filter(move |it| it.ordinal < self.spec.replicas);
        desired.filter_map(|broker| {
            let report = self.storage.expansions.get(&broker.ordinal)?;
            Some((broker, broker.claim.as_ref()?, report))
        })
    }

    /// A disk that no proxy guards has refused a write.
    pub(super) fn may_lose_records(self) -> bool {
        self.storage.disk.is_none() && self.canary.state().refusal.is_some()
    }

    /// The guard: returns the serving brokers whose volume may not mount again, and why, by ordinal.
    ///
    /// The desired size does not matter. After a lowered request the kubelet still tries the size that the volume has.
    pub(crate) fn held_brokers(self) -> BTreeMap<u32, Cause> {
        // Only a stop keeps such a broker from acknowledging records that its next start would drop.
        if self.may_lose_records() || !Group::Mounts.is_on(Reason::VolumeResizeFailed) {
            return BTreeMap::new();
        }
        self.reports()
            .filter(|(broker, _, report)| self.may_serve(broker) && !report.needs_new_mount())
            .filter_map(|(broker, claim, report)| {
                let cause =
                    node_failure(claim, report).or_else(|| unknown_failure(claim, report))?;
                Some((broker.ordinal, cause))
            })
            .collect()
    }

    fn may_serve(self, broker: &Broker) -> bool {
        let disk = self.storage.disk.as_ref();
        let has_io_error = disk.is_some_and(|it| it.io_error.is_some());
        let has_expired = |pod: &Pod| self.tls.expired_pods.contains(&pod.uid);
        !broker.is_unavailable() && !has_io_error && !broker.pod.as_ref().is_some_and(has_expired)
    }
}

/// Describes the node's error, and what ends it.
pub(crate) fn node_failure(claim: &Claim, report: &ResizeReport) -> Option<Cause> {
    let error = report.node_error.as_ref()?;
    let outlook = if report.needs_new_mount() {
        "the file system grows when a new pod mounts it, as after `kubectl rivven restart`"
    } else {
        "a new pod may not be able to mount this volume, so restarts of a serving broker wait until the kubelet's retry succeeds; fix that error on the node or in the storage driver"
    };
    Some(Cause::new(
        Reason::VolumeResizeFailed,
        format!("{}: {error}; {outlook}", claim.name),
    ))
}

fn unknown_failure(claim: &Claim, report: &ResizeReport) -> Option<Cause> {
    let why = report.unreadable_events.as_ref()?;
    let message = format!(
        "{}: its file system has not grown, and the broker keeps running until the operator can read the Events that say whether a new pod can mount it: {why}",
        claim.name
    );
    Some(Cause::new(Reason::VolumeResizeFailed, message))
}

/// Makes the kubelet grow each pending file system now, instead of at its next sync of the pod.
pub(crate) fn refresh_pods(observed: &Observation) -> Vec<Step> {
    let mounts = Mounts::of(observed);
    if observed.spec.paused || mounts.may_lose_records() {
        return Vec::new();
    }
    let refresh = |(broker, claim, report): (&Broker, &Claim, &ResizeReport)| {
        let is_up = broker.pod.as_ref()?.is_up();
        let pending_since = report.pending_since?;
        // After an error, the kubelet retries by itself.
        let is_due = report.node_error.is_none() && report.pod_refreshed_at < Some(pending_since);
        (claim.ours && is_up && is_due).then_some(Step::RefreshPod {
            ordinal: broker.ordinal,
            pending_since,
        })
    };
    mounts.reports().filter_map(refresh).collect()
}
