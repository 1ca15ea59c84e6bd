//! The result of a reconcile decision: phase, conditions and steps.

use std::time::Duration;

use crate::phase::{IllegalTransition, Kind, Phase};
use crate::reason::{Cause, Reason};

macro_rules! condition_types {
    ($(#![$attribute:meta])? $($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The types of condition the operator writes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $(#[$attribute])?
        pub enum ConditionType { $($(#[doc = $doc])+ $name,)+ }

        impl ConditionType {
            /// Every condition type.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The name in `status.conditions[].type`.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }

            /// What the status `True` means.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),+),)+ }
            }
        }
    };
}
pub(crate) use condition_types;

condition_types! {
    /// The observed state matches the spec.
    Ready,
    /// The spec can be applied. If False, the reason names the first check that rejected it.
    SpecAccepted,
    /// The operator has steps to run or waits for one to take effect.
    Progressing,
    /// Something has failed. The object may still serve.
    Degraded,
    /// A pending or running change makes records unavailable, because no other broker can serve
    /// them.
    DowntimeExpected,
    /// The brokers' pods lack a fix that their next restart applies.
    RestartAdvised,
    /// The brokers enforce the topic's access rules.
    AclsApplied,
    /// The certificate is valid, and neither it nor its CA expires within two weeks. On a connect,
    /// absent if that is so.
    CertificateValid,
    /// Clients must authenticate, or the spec states who may connect without it.
    ClientsRestricted,
    /// The workers can run every enabled connector.
    ConnectorsAccepted,
    /// The requested `ServiceMonitor` exists.
    Monitored,
    /// Expired records are deleted, and their space is freed.
    RetentionEnforced,
    /// A volume of a broker is nearly full.
    VolumesFilling,
    /// The operator is working on the object, or waits for something that may resolve by itself.
    /// Absent otherwise.
    Reconciling,
    /// The object makes no progress without manual action. Absent otherwise.
    Stalled,
    /// The spec in force complies with the chart's `allowed` values. Absent if it does.
    SpecAllowed,
    /// The spec contains no password or key. Absent if it contains none.
    CredentialsProtected,
    /// The archive is not on a broker's volume. Absent if it is not.
    ArchiveSeparate,
    /// No sink is known to lose records. Absent if none is.
    SinksReliable,
    /// No source has just left its PostgreSQL replication slot behind. Absent if none has.
    SlotsInUse,
    /// No client address can have reached its connection limit. Absent if none can.
    ConnectionsAvailable,
    /// Old restore points are deleted. Absent if they are.
    ArchivePruned,
    /// A lost volume could be rebuilt. Absent if it could, or without `storage.rebuild`.
    RebuildPossible,
    /// The archive has all records that its backups should have saved. Absent if it has, or once you
    /// have confirmed the loss.
    ArchiveComplete,
    /// The backup that `storage.rebuild` names saves all topics, and keeps running. Absent if it does.
    RebuildComplete,
    /// The restored backup lacked no record or topic. Absent if it lacked none.
    RestoreComplete,
    /// A rebuild could not restore the newest records, or the proxy has found a loss. Absent once you have
    /// acknowledged it.
    RecordsLost,
    /// The backup that `restoreFrom` names had records. Absent if it had, or once you have confirmed
    /// the restore.
    RecordsRestored,
    /// A sidecar keeps the broker's write-ahead log empty. Absent if it does, or if none is needed.
    WalTrimmed,
    /// `storage.size` is large enough to be meant. Absent if it is.
    SizePlausible,
    /// No sink is about to lose records to retention. Absent if none is.
    SinksKeepUp,
    /// Retention has deleted no record that a sink had yet to deliver. Absent if it has not, or once
    /// you have acknowledged it.
    RecordsDelivered,
    /// No two sinks read a topic as the same consumer group. Absent if none do.
    ConsumerGroupsDistinct,
    /// The continuous backups have saved the expired records. Absent if they have.
    ExpiredRecordsSaved,
    /// No connector reports a table that differs from its topic. Absent if none does.
    TablesInSync,
    /// The proxy has all logins, roles and rules. Absent if it has, or without logins.
    AccessApplied,
    /// The volume was checked before the broker started. Absent if the check found nothing to repair.
    VolumeChecked,
    /// No power cut has made the broker hide records or reuse offsets. Absent if none has, or once you
    /// have confirmed it.
    VolumeIntact,
    /// The proxy works around the broker's faults. Absent if it does, or if it is turned off.
    ClientsProtected,
    /// Only backups of the current broker have written to the archive. Absent if that is so.
    ArchiveHasOneWriter,
    /// Logins were not turned off. Absent if they were not, or once you have confirmed it.
    LoginsKept,
    /// Transactions stay atomic in a restore or rebuild. Absent while no client uses them.
    TransactionsAtomic,
    /// No running connector reports a warning. Absent if none does.
    ConnectorsHealthy,
}

impl ConditionType {
    /// The condition's healthy status. `None`: no status is a problem, or `Ready` already reports it.
    pub const fn calm(self) -> Option<ConditionStatus> {
        match self {
            Self::Progressing | Self::Degraded | Self::Reconciling | Self::Stalled => None,
            Self::DowntimeExpected
            | Self::RestartAdvised
            | Self::VolumesFilling
            | Self::RecordsLost => Some(ConditionStatus::False),
            Self::Ready
            | Self::SpecAccepted
            | Self::AclsApplied
            | Self::CertificateValid
            | Self::ClientsRestricted
            | Self::ConnectorsAccepted
            | Self::Monitored
            | Self::ConnectionsAvailable
            | Self::ArchivePruned
            | Self::RebuildPossible
            | Self::ArchiveComplete
            | Self::RebuildComplete
            | Self::RestoreComplete
            | Self::RecordsRestored
            | Self::WalTrimmed
            | Self::SizePlausible
            | Self::SinksReliable
            | Self::SinksKeepUp
            | Self::RecordsDelivered
            | Self::ConsumerGroupsDistinct
            | Self::ExpiredRecordsSaved
            | Self::TablesInSync
            | Self::ConnectorsHealthy
            | Self::AccessApplied
            | Self::VolumeChecked
            | Self::VolumeIntact
            | Self::ClientsProtected
            | Self::ArchiveHasOneWriter
            | Self::LoginsKept
            | Self::TransactionsAtomic
            | Self::SlotsInUse
            | Self::SpecAllowed
            | Self::CredentialsProtected
            | Self::ArchiveSeparate
            | Self::RetentionEnforced => Some(ConditionStatus::True),
        }
    }
}

/// `True`, `False` or `Unknown`, as in Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConditionStatus {
    /// The condition holds.
    True,
    /// The condition does not hold.
    False,
    /// The status could not be determined. It never counts as `True`.
    Unknown,
}

impl ConditionStatus {
    /// The name in `status.conditions[].status`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

/// One condition, without times. The status writer keeps the transition time until the status changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub kind: ConditionType,
    pub status: ConditionStatus,
    pub reason: Reason,
    pub message: String,
}

impl Condition {
    /// Whether it is known to need attention, and says more than the phase.
    pub(crate) fn is_warning(&self) -> bool {
        self.kind != ConditionType::Ready
            && self.status != ConditionStatus::Unknown
            && self.kind.calm().is_some_and(|calm| calm != self.status)
    }
}

/// What blocks a step. Waiting is recorded as a value and never raised as an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    pub reason: Reason,
    /// The broker, claim or object concerned.
    pub on: Option<String>,
    pub message: String,
}

impl Blocked {
    pub fn cause(&self) -> Cause {
        Cause::new(self.reason, &self.message)
    }
}

impl From<Cause> for Blocked {
    fn from(Cause { reason, message }: Cause) -> Self {
        Self {
            reason,
            on: None,
            message,
        }
    }
}

/// A step that will follow if nothing else changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// The name of the step.
    pub step: &'static str,
    /// The broker, claim or object concerned.
    pub on: String,
}

/// The result of one call to `decide`: the status to record and the steps to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<Step> {
    /// The phase to record: the current phase, or one transition further.
    pub phase: Phase,
    pub reason: Reason,
    pub message: String,
    /// What to do, in order. A failed step ends the run, and the next reconcile decides again.
    pub steps: Vec<Step>,
    pub conditions: Vec<Condition>,
    pub blocked_by: Vec<Blocked>,
    /// The steps that will follow, in order.
    pub plan: Vec<Planned>,
    /// When to reconcile again although no watch reports a change. `None`: a watch reports it.
    pub requeue: Option<Duration>,
    /// Set if the transition table does not allow the change from the recorded phase to the desired one.
    pub illegal_transition: Option<IllegalTransition>,
}

impl<Step> Decision<Step> {
    /// A decision for the phase `target`, or for the next phase on the way to it.
    ///
    /// An intermediate phase is reported with the target's reason, and the object is reconciled again
    /// at once.
    pub fn toward(
        kind: Kind,
        recorded: Option<Phase>,
        target: Phase,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        let (phase, illegal_transition) = match kind.table().next_hop(recorded, target) {
            Ok(phase) => (phase, None),
            // The transition is not allowed, so the recorded phase stays. An object without a phase may
            // always become Pending.
            Err(refused) => (recorded.unwrap_or(Phase::Pending), Some(refused)),
        };
        let on_the_way = phase != target && illegal_transition.is_none();
        Self {
            phase,
            reason,
            message: message.into(),
            steps: Vec::new(),
            conditions: Vec::new(),
            blocked_by: Vec::new(),
            plan: Vec::new(),
            requeue: on_the_way.then_some(Duration::ZERO),
            illegal_transition,
        }
    }

    /// Like `toward`, and also sets the conditions `Ready` and `Degraded` from the phase.
    pub fn standing(
        kind: Kind,
        recorded: Option<Phase>,
        phase: Phase,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        let message = message.into();
        let (ready, degraded) = (phase == Phase::Ready, phase == Phase::Degraded);
        Self::toward(kind, recorded, phase, reason, message.clone())
            .with_condition(ConditionType::Ready, ready, reason, message.clone())
            .with_condition(ConditionType::Degraded, degraded, reason, message)
    }

    /// The decision for an object that is blocked by `cause`.
    pub fn waiting(kind: Kind, recorded: Option<Phase>, phase: Phase, cause: Cause) -> Self {
        let mut decision =
            Self::standing(kind, recorded, phase, cause.reason, cause.message.clone());
        decision.blocked_by.push(cause.into());
        decision
    }

    /// Replaces the reason and the message of an object that is neither Ready nor Degraded.
    pub(crate) fn in_progress(mut self, reason: Reason, message: &str) -> Self {
        self.reason = reason;
        message.clone_into(&mut self.message);
        self.with_condition(ConditionType::Ready, false, reason, message)
            .with_condition(ConditionType::Degraded, false, reason, message)
    }

    #[must_use]
    pub fn with_steps(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.steps.extend(steps);
        self
    }

    /// The decision for an object that cannot be deserialized. The error is reported in the object's
    /// status, and no step runs.
    pub fn malformed(kind: Kind, recorded: Option<Phase>, message: &str) -> Self {
        let reason = Reason::Malformed;
        Self::toward(kind, recorded, Phase::waiting(recorded), reason, message)
            .with_condition(ConditionType::Ready, false, reason, message)
            .with_condition(ConditionType::SpecAccepted, false, reason, message)
    }

    /// The decision for an object whose reconcile panicked. The panic's own message is left out,
    /// because it may quote a Secret.
    pub fn panicked(kind: Kind, recorded: Option<Phase>) -> Self {
        let phase = match recorded {
            Some(Phase::Terminating) => Phase::Terminating,
            _ => Phase::waiting(recorded),
        };
        let message = "the operator panicked while it reconciled this object, and retries with back-off; report this bug with the operator's log";
        Self::standing(kind, recorded, phase, Reason::ReconcilePanicked, message)
    }

    /// Returns the decision to record from the failure of one of its steps until the next attempt.
    ///
    /// What was observed before the step ran is still true, so only the phase and the conditions that
    /// report the failure are replaced.
    #[must_use]
    pub fn failed(
        &self,
        kind: Kind,
        target: Phase,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        let message = message.into();
        let mut failed = Self::toward(kind, Some(self.phase), target, reason, message.clone());
        failed.conditions.clone_from(&self.conditions);
        failed.blocked_by.clone_from(&self.blocked_by);
        failed.plan.clone_from(&self.plan);
        failed
            .with_condition(ConditionType::Ready, false, reason, message.clone())
            .with_condition(ConditionType::Degraded, true, reason, message)
    }

    /// Like `failed`, with the phase Degraded unless the object is Pending or Terminating. `reason`
    /// identifies what caused the failure.
    #[must_use]
    pub fn failed_at(&self, kind: Kind, reason: Reason, step: &str, error: &str) -> Self {
        let stays = matches!(self.phase, Phase::Terminating | Phase::Pending);
        let phase = if stays { self.phase } else { Phase::Degraded };
        self.failed(kind, phase, reason, format!("{step} failed: {error}"))
    }

    pub fn condition(&self, kind: ConditionType) -> Option<&Condition> {
        self.conditions
            .iter()
            .find(|condition| condition.kind == kind)
    }

    /// Sets a condition. As in `status.conditions`, there is one of each type, so the last call wins.
    #[must_use]
    pub fn with_condition(
        mut self,
        kind: ConditionType,
        status: impl Into<ConditionStatus>,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        let condition = Condition {
            kind,
            status: status.into(),
            reason,
            message: message.into(),
        };
        match self.conditions.iter_mut().find(|other| other.kind == kind) {
            Some(other) => *other = condition,
            None => self.conditions.push(condition),
        }
        self
    }

    /// The kstatus condition, `Stalled` or `Reconciling`, that generic tools such as Flux, Argo CD and
    /// Helm read. `None` if the object matches its spec, or if the decision already has `Stalled`.
    pub fn unfinished(&self) -> Option<Condition> {
        if self.condition(ConditionType::Stalled).is_some() {
            return None;
        }
        let refused = self
            .condition(ConditionType::SpecAccepted)
            .filter(|accepted| accepted.status != ConditionStatus::True);
        let (is_ready, reason) = (self.phase == Phase::Ready, self.reason);
        let (kind, reason, message) = match refused {
            // The message of a refused spec already includes the remedy.
            Some(refused) if refused.reason.needs_person() => (
                ConditionType::Stalled,
                refused.reason,
                refused.message.clone(),
            ),
            _ if !is_ready && reason.needs_person() => (
                ConditionType::Stalled,
                reason,
                format!(
                    "{}. {}",
                    self.message.trim_end_matches('.'),
                    reason.remedy()
                ),
            ),
            // The spec requests the stop, so nothing is left to reconcile.
            None if matches!(reason, Reason::Stopped | Reason::ClusterStopped) => return None,
            _ if !is_ready || reason == Reason::Applying => {
                (ConditionType::Reconciling, reason, self.message.clone())
            }
            Some(refused) => (
                ConditionType::Reconciling,
                refused.reason,
                refused.message.clone(),
            ),
            None => return None,
        };
        Some(Condition {
            kind,
            status: ConditionStatus::True,
            reason,
            message,
        })
    }

    /// Reconciles again after `after` at the latest.
    #[must_use]
    pub fn look_again_in(mut self, after: Duration) -> Self {
        self.requeue = Some(self.requeue.map_or(after, |sooner| sooner.min(after)));
        self
    }
}
