//! The decision with public fields, and its conversion from and to the current one.

use std::time::Duration;

use crate::decision::Blocked;
use crate::phase::{IllegalTransition, Kind, Phase};
use crate::reason::{Cause, Reason};
use crate::reconcile;
use crate::status::subset::subset;
use crate::status::{self, Finding, Status};
pub use crate::status::{ConditionStatus, Planned};

subset! {
    /// A fixed subset of [`status::ConditionType`].
    #[cfg_attr(any(clippy, doc), deprecated = "use status::ConditionType")]
    ConditionType of status::ConditionType:
    Ready SpecAccepted Progressing Degraded DowntimeExpected RestartAdvised AclsApplied
    CertificateValid ClientsRestricted ConnectorsAccepted Monitored RetentionEnforced VolumesFilling
    Reconciling Stalled SpecAllowed CredentialsProtected ArchiveSeparate SinksReliable SlotsInUse
    ConnectionsAvailable ArchivePruned RebuildPossible ArchiveComplete RebuildComplete
    RestoreComplete RecordsLost RecordsRestored WalTrimmed SizePlausible SinksKeepUp
    RecordsDelivered ConsumerGroupsDistinct ExpiredRecordsSaved TablesInSync AccessApplied
    VolumeChecked VolumeIntact ClientsProtected ArchiveHasOneWriter LoginsKept TransactionsAtomic
    ConnectorsHealthy
}

#[cfg_attr(any(clippy, doc), deprecated = "use status::ConditionType")]
impl ConditionType {
    /// The condition's healthy status. `None`: no status is a problem, or `Ready` already reports it.
    pub const fn calm(self) -> Option<ConditionStatus> {
        self.row().healthy()
    }
}

/// One condition, without times. The status writer keeps the transition time until the status changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(any(clippy, doc), deprecated = "use status::Condition")]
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

/// The result of the `decide` functions of earlier releases. It lacks the steps, conditions and reasons
/// that were added since.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(any(clippy, doc), deprecated = "use reconcile::Decision")]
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

#[cfg_attr(any(clippy, doc), deprecated = "use reconcile::Decision")]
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

impl<S: Clone> reconcile::Decision<S> {
    /// Leaves out the common steps, and the conditions that the released types cannot name.
    pub(crate) fn released(&self) -> Decision<S> {
        let status = self.status();
        let ready = status.condition(ConditionType::Ready);
        let of_phase = ready.map_or(status.reason(), |it| it.reason);
        let blocked = |it: &Finding| Blocked {
            reason: Reason::nearest(it.reason()),
            on: it.on().map(str::to_owned),
            message: it.text(),
        };
        let mut decision = Decision {
            phase: status.phase(),
            reason: Reason::of_row(status.reason()).unwrap_or(Reason::nearest(of_phase)),
            message: status.message().to_owned(),
            steps: self.own_steps().cloned().collect(),
            conditions: status.conditions().iter().filter_map(condition).collect(),
            blocked_by: status.blocked_by().iter().map(blocked).collect(),
            plan: status.plan().to_vec(),
            requeue: self.requeue(),
            illegal_transition: status.illegal_transition(),
        };
        // The last condition is left to `unfinished`, unless that cannot derive it.
        let last = decision.conditions.pop_if(|_| !status.is_finished());
        let derived = decision.unfinished().map(|it| it.kind);
        decision.conditions.extend(
            last.filter(|it| it.kind == ConditionType::Stalled && derived != Some(it.kind)),
        );
        decision
    }
}

pub(super) fn condition(condition: &status::Condition) -> Option<Condition> {
    Some(Condition {
        kind: ConditionType::of_row(condition.kind)?,
        status: condition.status,
        reason: Reason::nearest(condition.reason),
        message: condition.message.clone(),
    })
}

/// For the operator's released functions that take a [`Decision`].
impl<S> From<&Decision<S>> for Status {
    fn from(decision: &Decision<S>) -> Self {
        let all = decision
            .conditions
            .iter()
            .cloned()
            .chain(decision.unfinished());
        let conditions = all.map(|it| status::Condition {
            kind: it.kind.row(),
            status: it.status,
            reason: it.reason.row(),
            message: it.message,
        });
        Self::of_released_decision(
            decision.phase,
            &Finding::new(decision.reason, &decision.message),
            conditions.collect(),
            decision
                .blocked_by
                .iter()
                .cloned()
                .map(Finding::from)
                .collect(),
            decision.plan.clone(),
        )
    }
}
