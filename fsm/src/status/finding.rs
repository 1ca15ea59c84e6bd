//! One thing that a status has to say.

use std::cmp::{Ordering, Reverse};

use super::conditions::{ConditionStatus, ConditionType};
use super::confirmation::Confirmation;
use super::reasons::{Rank, Reason};

/// One condition, without times. The status writer keeps the transition time until the status changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub kind: ConditionType,
    pub status: ConditionStatus,
    pub reason: Reason,
    pub message: String,
}

impl Condition {
    /// Whether its type has a healthy status, and it has another.
    pub fn needs_attention(&self) -> bool {
        self.kind.healthy().is_some_and(|it| it != self.status)
    }
}

/// What a finding does to the status, beyond what its rank says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// It makes the object Degraded, and is listed in `status.blockedBy`.
    Outage,
    /// It makes the object Degraded.
    Fault,
    /// It is a part of the message in every phase.
    Note,
    None,
}

/// A reason, what was seen, what to do about it, and how a person can confirm it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub(super) reason: Reason,
    pub(super) seen: String,
    /// A shorter form of `seen` for `status.message`. The condition has the whole text.
    pub(super) summary: Option<String>,
    /// What to do in this case, such as a command.
    pub(super) action: Option<String>,
    /// The reason's general remedy, if the condition ends with it.
    remedy: Option<&'static str>,
    pub(super) confirmation: Option<Confirmation>,
    /// The command that confirms it. Only the condition has it, after the remedy, which says what to try first.
    command: Option<String>,
    pub(super) condition_type: Option<ConditionType>,
    /// `None`: the status that is not healthy.
    condition_status: Option<ConditionStatus>,
    pub(super) rank: Rank,
    pub(super) effect: Effect,
    pub(super) needs_user_action: bool,
    /// See [`Self::unmet`].
    pub(super) is_unmet: bool,
    /// See [`Self::with_event`].
    has_event: bool,
    /// See [`Self::awaited`]. It has the rank that applies once the wait is overdue.
    awaited: Option<Rank>,
    on: Option<String>,
}

impl Finding {
    /// A finding with the rank and the condition that the table gives its reason.
    pub(crate) fn new(reason: Reason, seen: impl Into<String>) -> Self {
        Self {
            reason,
            seen: seen.into(),
            summary: None,
            action: None,
            remedy: None,
            confirmation: None,
            command: None,
            condition_type: reason.condition(),
            condition_status: None,
            rank: reason.rank(),
            effect: Effect::None,
            needs_user_action: reason.needs_user_action(),
            is_unmet: false,
            has_event: false,
            awaited: None,
            on: None,
        }
    }

    /// Like [`Self::new`], for all that was `seen`, and with the table's remedy. `None` if nothing was seen.
    pub(crate) fn warning(
        reason: Reason,
        seen: impl IntoIterator<Item = impl Into<String>>,
    ) -> Option<Self> {
        let seen: Vec<String> = seen.into_iter().map(Into::into).collect();
        (!seen.is_empty()).then(|| Self {
            remedy: Some(reason.remedy()),
            ..Self::new(reason, seen.join("; "))
        })
    }

    /// Only a condition, which may be healthy. If it is not, the message lists its name.
    pub(crate) fn state(
        kind: ConditionType,
        status: impl Into<ConditionStatus>,
        reason: Reason,
        seen: impl Into<String>,
    ) -> Self {
        let status = status.into();
        let is_known = status != ConditionStatus::Unknown;
        let warns = is_known && kind.healthy().is_some_and(|it| it != status);
        Self {
            condition_type: Some(kind),
            condition_status: Some(status),
            rank: if warns { Rank::Advice } else { Rank::Normal },
            ..Self::new(reason, seen)
        }
    }

    /// Only a part of the message, in every phase.
    pub(crate) fn note(reason: Reason, seen: impl Into<String>) -> Self {
        Self {
            condition_type: None,
            rank: Rank::Normal,
            effect: Effect::Note,
            ..Self::new(reason, seen)
        }
    }

    /// The condition `SpecAccepted`.
    pub(crate) fn of_spec(refusal: Option<Self>) -> Self {
        let kind = ConditionType::SpecAccepted;
        let Some(refusal) = refusal else {
            return Self::state(kind, true, Reason::Accepted, "the spec is in force");
        };
        let refusal = Self {
            rank: Rank::Refusal,
            ..refusal.in_condition(kind)
        };
        match refusal.reason {
            Reason::CheckingImage | Reason::CheckingPod => Self {
                rank: Rank::Check,
                ..refusal
            },
            Reason::CertificateNotIssued => refusal.awaited(),
            _ => refusal,
        }
    }

    /// Makes the object Degraded. The most urgent fault gives the reason.
    pub(crate) const fn fault(mut self) -> Self {
        self.effect = Effect::Fault;
        self
    }

    /// Like [`Self::fault`], and lists the finding in `status.blockedBy`.
    pub(crate) const fn outage(mut self) -> Self {
        self.effect = Effect::Outage;
        self
    }

    /// Says that nothing goes on until a person acts, although that is not so for its reason in general.
    pub(crate) const fn needing_user_action(mut self) -> Self {
        self.needs_user_action = true;
        self
    }

    /// Says that it may end without a person, although that is not so for its reason in general.
    pub(crate) const fn needing_no_user_action(mut self) -> Self {
        self.needs_user_action = false;
        self
    }

    /// Gives it a Warning Event when it appears.
    pub(crate) const fn with_event(mut self) -> Self {
        self.has_event = true;
        self
    }

    /// Says that an outage follows unless a person acts.
    pub(crate) const fn ending_in_outage(self) -> Self {
        self.risk().with_event()
    }

    /// Says that correct use has this problem for a while, so that it gets a Warning Event only if it lasts.
    pub(crate) fn awaited(mut self) -> Self {
        self.awaited = Some(self.rank);
        self.rank = self.rank.min(Rank::Check);
        self
    }

    /// The condition that reports it, while it is [awaited](Self::awaited).
    pub(crate) fn awaited_in(&self) -> Option<ConditionType> {
        self.awaited.and(self.condition_type)
    }

    /// Ends the patience with an awaited finding. The new text has the status written, which emits the Warning.
    pub(crate) fn make_overdue(&mut self, minutes: i64) {
        if let Some(rank) = self.awaited.take() {
            self.rank = rank;
            self.seen = format!("{}, after more than {minutes} minutes", self.seen);
        }
    }

    /// Gives it the rank [`Rank::Risk`], although its reason has another in general.
    pub(crate) const fn risk(mut self) -> Self {
        self.rank = Rank::Risk;
        self
    }

    /// Says that a part of an accepted spec is not in force. The phase stays, but the object is `Reconciling`,
    /// or `Stalled` if the finding needs a person.
    pub(crate) const fn unmet(mut self) -> Self {
        self.is_unmet = true;
        self.risk()
    }

    /// Leaves it out of the message, because it only follows from another finding.
    pub(crate) const fn unlisted(mut self) -> Self {
        self.rank = Rank::Normal;
        self
    }

    pub(crate) const fn in_condition(mut self, kind: ConditionType) -> Self {
        self.condition_type = Some(kind);
        self
    }

    pub(crate) fn with_summary(mut self, summary: impl Into<String>) -> Self {
        self.summary = Some(summary.into());
        self
    }

    pub(crate) fn with_action(mut self, action: impl Into<String>) -> Self {
        self.action = Some(action.into());
        self
    }

    pub(crate) fn confirmed_by(mut self, confirmation: impl Into<Option<Confirmation>>) -> Self {
        self.confirmation = confirmation.into();
        self
    }

    pub(crate) fn ending_with_command(mut self, command: String) -> Self {
        self.command = Some(command);
        self
    }

    pub(crate) fn concerning(mut self, on: Option<String>) -> Self {
        self.on = on;
        self
    }

    pub const fn reason(&self) -> Reason {
        self.reason
    }

    /// What was seen, and what to do in this case.
    pub fn text(&self) -> String {
        match &self.action {
            Some(action) => format!("{}; {action}", self.seen),
            None => self.seen.clone(),
        }
    }

    /// What `status.message` says about it.
    pub fn summary(&self) -> &str {
        self.summary.as_ref().unwrap_or(&self.seen)
    }

    /// The broker, claim or object concerned.
    pub fn on(&self) -> Option<&str> {
        self.on.as_deref()
    }

    pub const fn confirmation(&self) -> Option<&Confirmation> {
        self.confirmation.as_ref()
    }

    /// The condition that reports it, if it has one of its own.
    pub fn condition(&self) -> Option<Condition> {
        let kind = self.condition_type?;
        let unhealthy = kind.healthy() == Some(ConditionStatus::False);
        Some(Condition {
            kind,
            status: self.condition_status.unwrap_or(unhealthy.into()),
            reason: self.reason,
            message: match (self.remedy, &self.command) {
                (Some(remedy), Some(command)) => {
                    format!("{}. {remedy} To confirm: {command}", self.text())
                }
                (Some(remedy), None) => format!("{}. {remedy}", self.text()),
                (None, _) => self.text(),
            },
        })
    }

    /// Whether it gets a Warning Event when it appears, as every refusal of a spec or of a part of it does.
    pub(super) fn is_announced(&self) -> bool {
        self.awaited.is_none() && (self.is_refusal() || self.has_event)
    }

    /// Whether it refuses the spec, or a part of it.
    pub fn is_refusal(&self) -> bool {
        match self.condition_type {
            Some(ConditionType::ConnectorsAccepted | ConditionType::AclsApplied) => {
                self.needs_user_action && self.condition_status == Some(ConditionStatus::False)
            }
            _ => self.rank == Rank::Refusal,
        }
    }

    /// Whether it was marked as a coming outage.
    pub fn ends_in_outage(&self) -> bool {
        self.has_event && self.rank == Rank::Risk
    }

    pub(super) const fn is_fault(&self) -> bool {
        matches!(self.effect, Effect::Outage | Effect::Fault)
    }

    /// Puts the more urgent finding first. Only equal findings tie, so their order never matters.
    pub(super) fn by_urgency(&self, other: &Self) -> Ordering {
        let urgency = |it: &Self| Reverse((it.rank, it.confirmation.is_some()));
        urgency(self)
            .cmp(&urgency(other))
            .then_with(|| self.cmp(other))
    }
}
