//! Decides what the other kinds may do with a cluster. It reads only the observation: no phase that the planners
//! ask for, no reason and no step.

use std::time::Duration;

use crate::cluster::deleted_claims::records_at_risk;
use crate::cluster::facts::canary::{Canary, Topic};
use crate::cluster::facts::members::{serving_members, voters};
use crate::cluster::facts::{Admission, GuardedDisk, Object, Observation, Operations, Presence};
use crate::cluster::plan::rollout::NextRestart;
use crate::status::{ConditionType, Finding, Reason};
use crate::window;

pub struct Serving<'a> {
    pub observed: &'a Observation,
    pub operations: &'a Operations,
    pub canary: Option<&'a Canary>,
}

/// The reason and the message of a condition.
type Why = (Reason, &'static str);

const STOPPED: Why = (Reason::Stopped, "spec.stopped is set");

impl Serving<'_> {
    /// Returns the conditions `Serving`, `SafeToChange` and `Stopped`.
    pub fn findings(&self) -> Vec<Finding> {
        let state = |kind, holds: bool, (reason, message): Why| {
            Finding::state(kind, holds, reason, message)
        };
        if let Some(why) = self.why_not_serving() {
            let mut findings = vec![state(ConditionType::Serving, false, why)];
            findings.extend(
                self.is_stopped()
                    .then(|| state(ConditionType::Stopped, true, STOPPED)),
            );
            return findings;
        }
        let serving = (Reason::AsWanted, "the brokers take requests");
        let mut findings = vec![state(ConditionType::Serving, true, serving)];
        findings.extend(
            self.why_not_safe()
                .map(|why| state(ConditionType::SafeToChange, false, why)),
        );
        findings
    }

    /// Neither a paused cluster nor a broker whose claim was deleted is stopped.
    fn is_stopped(&self) -> bool {
        let observed = self.observed;
        let runs = observed
            .stateful_set
            .as_ref()
            .is_some_and(|set| set.replicas > 0);
        self.operations.stopped && !(observed.paused && runs) && records_at_risk(observed).is_none()
    }

    fn why_not_serving(&self) -> Option<Why> {
        let observed = self.observed;
        let is_starting =
            !observed.has_served() && !(0..observed.replicas).all(|it| observed.is_available(it));
        Some(if observed.deletion.is_some() {
            (Reason::Deleting, "the cluster is being deleted")
        } else if self.is_stopped() {
            STOPPED
        } else if self.operations.rebuild.stage.lacks_volume() {
            (Reason::VolumeLost, "the volume of the broker is lost")
        } else if self.has_foreign_brokers() {
            (
                Reason::NameCollision,
                "the brokers of this name do not belong to this cluster",
            )
        } else if is_starting || matches!(observed.admission, Admission::Refused(_)) {
            (Reason::BrokersStarting, "the brokers have not started yet")
        } else if !self.operations.tls.expired_pods.is_empty() {
            (
                Reason::CertificateInvalid,
                "the served certificate has expired",
            )
        } else if serving_members(observed) == 0 || self.is_canary_silent() {
            (Reason::BrokerNotReady, "a broker does not take requests")
        } else if self.is_between_restarts() {
            (Reason::BrokerRestarting, "the brokers restart one by one")
        } else {
            return None;
        })
    }

    fn why_not_safe(&self) -> Option<Why> {
        let observed = self.observed;
        let disk = self.operations.disk.as_ref();
        // After a deletion the broker would accept records again, and lose them at its next start.
        let may_lose_writes = self.canary.and_then(Canary::refusal).is_some()
            && disk.and_then(GuardedDisk::refusal).is_none();
        let is_leaving = |ordinal: &u32| *ordinal >= observed.replicas;
        let scales_in = voters(observed).is_some_and(|all| all.iter().any(is_leaving));
        Some(if records_at_risk(observed).is_some() {
            (
                Reason::VolumeClaimDeleted,
                "the volume claim of a running broker was deleted",
            )
        } else if may_lose_writes {
            (
                Reason::WritesRefused,
                "the broker has refused a write, and no proxy keeps new records from it",
            )
        } else if scales_in || !observed.moves.is_empty() {
            (
                Reason::ReplicasMoving,
                "replicas are moving to other brokers",
            )
        } else {
            return None;
        })
    }

    /// The brokers of a restored namespace run and answer before anybody has adopted them.
    fn has_foreign_brokers(&self) -> bool {
        let observed = self.observed;
        let has_pods = observed.brokers.iter().any(|it| it.pod.is_some());
        let is_foreign = |it: &(Object, Presence)| {
            matches!(
                it,
                (
                    Object::StatefulSet | Object::HeadlessService,
                    Presence::Foreign { .. }
                )
            )
        };
        observed.objects.iter().any(is_foreign)
            || (has_pods && observed.stateful_set.is_none() && !observed.has_served())
    }

    fn is_canary_silent(&self) -> bool {
        let probe = self
            .canary
            .filter(|it| it.recorded.created)
            .and_then(|it| it.probe.as_ref());
        probe.is_some_and(|it| matches!(it.topic, Topic::Unknown { .. }))
    }

    /// All brokers serve for a moment between two restarts, in which thousands of topics would change their phase
    /// twice. The moment has a limit, because the next restart can be blocked for days.
    fn is_between_restarts(&self) -> bool {
        const MOMENT: Duration = Duration::from_mins(1);
        let observed = self.observed;
        let Some(next) = NextRestart::of(observed) else {
            return false;
        };
        let mut pods = observed.desired_brokers().flat_map(|it| &it.pod);
        let has_just_restarted = pods.any(|pod| {
            let ready_since = pod
                .ready_changed
                .filter(|_| pod.ready)
                .unwrap_or(pod.created);
            pod.revision != next.pod.revision && observed.seen_at < ready_since + MOMENT
        });
        has_just_restarted
            && !observed.paused
            && observed.halt().is_none()
            && window::opens_in(&observed.windows, observed.seen_at) == Some(Duration::ZERO)
    }
}
