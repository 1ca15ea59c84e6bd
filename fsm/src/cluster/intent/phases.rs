//! Determines the phase of a cluster that has a valid spec to run.

use super::availability::Availability;
use super::parts::{Part, Plans};
use crate::cluster::deleted_claims::records_at_risk;
use crate::cluster::observation::Observation;
use crate::cluster::observation::members::are_settling;
use crate::phase::Phase::{self, Degraded, Provisioning, Scaling, Upgrading};
use crate::status::{Cause, Reason};
use crate::text::count;

/// The inputs that determine the phase.
pub(crate) struct Situation<'a> {
    pub observed: &'a Observation,
    pub plans: &'a Plans,
    pub availability: &'a Availability,
    /// Why objects still have to be written.
    pub objects: Option<Cause>,
}

/// The status reasons that a row of [`PHASES`] can report.
pub enum Reasons {
    /// The row applies only to these reasons.
    Only(&'static [Reason]),
    /// The row applies to any reason. The usual ones are listed for the documentation.
    Any(&'static [Reason]),
}

impl Reasons {
    pub const fn listed(&self) -> &'static [Reason] {
        match self {
            Self::Only(reasons) | Self::Any(reasons) => reasons,
        }
    }

    fn admit(&self, reason: Reason) -> bool {
        matches!(self, Self::Any(_)) || self.listed().contains(&reason)
    }
}

/// A row of [`PHASES`]. It applies if `cause` returns a reason that `reasons` allows.
pub struct PhaseRule {
    /// Describes when the row applies, for the generated documentation.
    pub when: &'static str,
    /// The phase of a cluster that has served before, and of a new one. `None`: the rule does not apply
    /// to such a cluster.
    pub after_serving: Option<Phase>,
    pub before_serving: Option<Phase>,
    pub reasons: Reasons,
    cause: fn(&Situation<'_>) -> Option<Cause>,
}

/// The phases in order of precedence: the first row that applies counts. If none does, the cluster
/// is Ready. `docs/reference/phases.md` shows this table.
pub const PHASES: &[PhaseRule] = &[
    // This rule comes first, because the user can still save the records.
    PhaseRule {
        when: "the volume claim of a running broker was deleted",
        after_serving: Some(Degraded),
        before_serving: Some(Degraded),
        reasons: Reasons::Only(&[Reason::VolumeClaimDeleted]),
        cause: |situation| records_at_risk(situation.observed),
    },
    PhaseRule {
        when: "a volume expansion fails",
        after_serving: Some(Degraded),
        before_serving: None,
        reasons: Reasons::Only(&[Reason::VolumeResizeFailed]),
        cause: expansion,
    },
    // This rule comes before the rules for faults, because a full disk often causes those faults.
    PhaseRule {
        when: "volumes grow",
        after_serving: Some(Scaling),
        before_serving: None,
        reasons: Reasons::Any(EXPANSION),
        cause: expansion,
    },
    PhaseRule {
        when: "a broker has a fault, or a part needs manual action",
        after_serving: Some(Degraded),
        before_serving: Some(Degraded),
        reasons: Reasons::Any(FAULTS),
        cause: |situation| situation.availability.fault.clone(),
    },
    PhaseRule {
        when: "volumes grow",
        after_serving: None,
        before_serving: Some(Provisioning),
        reasons: Reasons::Any(EXPANSION),
        cause: expansion,
    },
    PhaseRule {
        when: "brokers are added or removed, or replicas move",
        after_serving: Some(Scaling),
        before_serving: Some(Provisioning),
        reasons: Reasons::Only(&[
            Reason::ScalingOut,
            Reason::ScalingIn,
            Reason::ReplicasMoving,
        ]),
        cause: scaling,
    },
    PhaseRule {
        when: "the rollout needs manual action",
        after_serving: Some(Degraded),
        before_serving: None,
        reasons: Reasons::Only(&[
            Reason::RolloutHalted,
            Reason::LoginRefused,
            Reason::TokenRefused,
        ]),
        cause: rollout,
    },
    PhaseRule {
        when: "the broker that the rollout restarted is not back yet",
        after_serving: Some(Upgrading),
        before_serving: None,
        reasons: Reasons::Only(&[Reason::BrokerRestarting]),
        cause: restarted_broker,
    },
    PhaseRule {
        when: "after scaling, Kubernetes or the members have yet to catch up",
        after_serving: Some(Scaling),
        before_serving: None,
        reasons: Reasons::Only(CATCHING_UP),
        cause: end_of_scaling,
    },
    PhaseRule {
        when: "a broker has to restart",
        after_serving: Some(Upgrading),
        before_serving: None,
        reasons: Reasons::Any(RESTARTS),
        cause: rollout,
    },
    PhaseRule {
        when: "the brokers that were stopped so that volumes could grow are not back yet",
        after_serving: Some(Scaling),
        before_serving: None,
        reasons: Reasons::Only(&[Reason::BrokerRestarting]),
        cause: stopped_brokers,
    },
    PhaseRule {
        when: "a broker is not available, or a replica is not in sync",
        after_serving: Some(Degraded),
        before_serving: Some(Provisioning),
        reasons: Reasons::Any(UNAVAILABLE),
        cause: unavailable,
    },
    PhaseRule {
        when: "a broker has to restart",
        after_serving: None,
        before_serving: Some(Provisioning),
        reasons: Reasons::Any(RESTARTS),
        cause: rollout,
    },
    PhaseRule {
        when: "objects differ from the desired ones",
        after_serving: Some(Upgrading),
        before_serving: Some(Provisioning),
        reasons: Reasons::Any(&[Reason::Applying, Reason::Paused]),
        cause: |situation| situation.objects.clone(),
    },
    PhaseRule {
        when: "a guard blocks scaling",
        after_serving: Some(Scaling),
        before_serving: Some(Provisioning),
        reasons: Reasons::Any(SCALING_BLOCKED),
        cause: scaling,
    },
];

const EXPANSION: &[Reason] = &[
    Reason::VolumesGrowing,
    Reason::StoppedToGrow,
    Reason::ReplacingStatefulSet,
    Reason::OutsideMaintenanceWindow,
    Reason::BrokerSilent,
    Reason::QuotaExceeded,
    Reason::VolumeCannotExpand,
    Reason::VolumeResizeFailed,
];

const FAULTS: &[Reason] = &[
    Reason::PodRefused,
    Reason::PodCannotStart,
    Reason::ImagePullFailed,
    Reason::ContainerConfigError,
    Reason::CrashLoop,
    Reason::BrokerExited,
    Reason::OutOfMemory,
    Reason::PodFailed,
    Reason::Unschedulable,
    Reason::VolumeNotBound,
    Reason::BrokerNotBack,
    Reason::BrokerNotStopped,
    Reason::StaleVolume,
    Reason::MembershipLost,
    Reason::LastReplica,
    Reason::ScaleRefused,
    Reason::QuotaExceeded,
    Reason::VolumeCannotExpand,
    Reason::VolumeResizeFailed,
];

const RESTARTS: &[Reason] = &[
    Reason::RevisionOutdated,
    Reason::HandingOver,
    Reason::EvictionHeld,
    Reason::FreeingDisk,
    Reason::RevisionUnknown,
    Reason::BrokerRestarting,
    Reason::BrokerSilent,
    Reason::BrokerNotReady,
    Reason::BrokerNotBack,
    Reason::AnotherBrokerDown,
    Reason::BrokersStarting,
    Reason::PartitionsUnknown,
    Reason::ReplicaOutOfSync,
    Reason::BrokerSettling,
    Reason::OutsideMaintenanceWindow,
];

const UNAVAILABLE: &[Reason] = &[
    Reason::Forming,
    Reason::BrokersStarting,
    Reason::BrokerRestarting,
    Reason::BrokerNotReady,
    Reason::BrokerSilent,
    Reason::MembershipDiffers,
    Reason::NoLeader,
    Reason::PartitionOffline,
    Reason::ReplicaOutOfSync,
    Reason::PartitionsUnknown,
    Reason::LoginRefused,
    Reason::TokenRefused,
];

const CATCHING_UP: &[Reason] = &[
    Reason::RevisionUnknown,
    Reason::Applying,
    Reason::BrokersStarting,
    Reason::BrokerNotReady,
    Reason::MembershipDiffers,
    Reason::NoLeader,
    Reason::PartitionsUnknown,
];

const SCALING_BLOCKED: &[Reason] = &[
    Reason::MembershipDiffers,
    Reason::AnotherBrokerDown,
    Reason::RevisionOutdated,
    Reason::PartitionsUnknown,
    Reason::ReplicaOutOfSync,
    Reason::WaitingForDeletion,
];

/// Returns the phase and its cause.
pub(crate) fn phase(situation: &Situation<'_>) -> (Phase, Cause) {
    let has_served = situation.observed.has_served();
    let applied = PHASES.iter().find_map(|rule| {
        let phase = if has_served {
            rule.after_serving
        } else {
            rule.before_serving
        }?;
        let cause = (rule.cause)(situation)?;
        rule.reasons.admit(cause.reason).then_some((phase, cause))
    });
    applied.unwrap_or_else(|| {
        let brokers = situation.observed.spec.replicas;
        (
            Phase::Ready,
            Cause::new(
                Reason::AsWanted,
                format!("{brokers} of {} ready", count(brokers, "broker")),
            ),
        )
    })
}

fn expansion(situation: &Situation<'_>) -> Option<Cause> {
    situation
        .plans
        .cause(&[Part::Expand])
        .filter(|_| situation.plans.is_in_progress(Part::Expand))
}

fn scaling(situation: &Situation<'_>) -> Option<Cause> {
    situation.plans.cause(&[Part::ScaleOut, Part::ScaleIn])
}

fn rollout(situation: &Situation<'_>) -> Option<Cause> {
    situation.plans.cause(&[Part::Heal, Part::Upgrade])
}

/// Reports the broker that the rollout restarted. The next restart may already be waiting for it, but
/// `AnotherBrokerDown` would be misleading.
fn restarted_broker(situation: &Situation<'_>) -> Option<Cause> {
    let is_upgrading = situation.observed.meta.last_phase == Some(Upgrading);
    let waits_for_it =
        rollout(situation).is_none_or(|cause| cause.reason == Reason::AnotherBrokerDown);
    let summary = situation.availability.summary(situation.observed)?;
    (is_upgrading && waits_for_it).then(|| Cause::new(Reason::BrokerRestarting, summary.message))
}

/// Scaling outlasts its last step. A scaled or replaced StatefulSet has no revision at first, a new
/// voter becomes ready at its next probe, and the members learn of a change one by one.
fn end_of_scaling(situation: &Situation<'_>) -> Option<Cause> {
    let (observed, availability) = (situation.observed, situation.availability);
    if observed.meta.last_phase != Some(Scaling) {
        return None;
    }
    if let Some(cause) = rollout(situation) {
        return (cause.reason == Reason::RevisionUnknown).then_some(cause);
    }
    let Some(summary) = availability.summary(observed) else {
        return situation.objects.clone();
    };
    let mut causes = availability.unavailable.iter();
    let settles = are_settling(observed) && !observed.is_stopped_to_grow();
    (causes.all(|it| CATCHING_UP.contains(&it.reason)) && settles).then_some(summary)
}

fn stopped_brokers(situation: &Situation<'_>) -> Option<Cause> {
    let summary = situation.availability.summary(situation.observed)?;
    situation
        .observed
        .is_stopped_to_grow()
        .then(|| Cause::new(Reason::BrokerRestarting, summary.message))
}

fn unavailable(situation: &Situation<'_>) -> Option<Cause> {
    let Cause {
        reason, message, ..
    } = situation.availability.summary(situation.observed)?;
    let starts = matches!(reason, Reason::BrokersStarting | Reason::BrokerRestarting);
    // The operator did not restart this broker, so it failed.
    let failed = starts && situation.observed.has_served();
    Some(Cause::new(
        if failed {
            Reason::BrokerNotReady
        } else {
            reason
        },
        message,
    ))
}
