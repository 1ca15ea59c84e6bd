//! Decides how a cluster's logins and access rules reach its proxy, and reports how far they are.

use std::time::Duration;

use crate::reconcile::Group;
use crate::status::{Cause, ConditionType, Finding, Reason};

/// The pause before an object whose steps wait for its login is reconciled again.
pub(crate) const LOGIN_POLL: Duration = Duration::from_secs(1);
/// The shortest and the longest pause before the proxy is asked again.
const POLL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// A change waits this long for the proxy to confirm the previous one. Otherwise a stream of changes
/// would keep the proxy behind, and nothing would ever be confirmed.
const BATCH: Duration = Duration::from_secs(3);
/// The kubelet refreshes a mounted Secret within 90 seconds, even if nobody asks it to.
const OVERDUE: Duration = Duration::from_mins(2);

/// What the proxy reports about the policy in the Secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Proxy {
    /// No proxy that checks logins runs. The next one starts with the Secret.
    #[default]
    Absent,
    Unreachable,
    Behind,
    Current,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    WriteSecret,
    /// Changes an annotation of the pod, so that the kubelet refreshes its mounted Secrets at once.
    RefreshPod,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The Secret has the desired policy.
    pub is_written: bool,
    pub proxy: Proxy,
    /// The time since the Secret was written or the proxy was last current.
    pub waited: Duration,
    /// The time since the pod was last refreshed for this policy.
    pub refreshed: Option<Duration>,
}

impl Delivery {
    /// Returns the next step, and when to look again unless a watch reports the next change.
    pub fn decide(&self) -> (Option<Step>, Option<Duration>) {
        let pause = (self.waited / 4).clamp(POLL.0, POLL.1);
        let is_batching = self.proxy == Proxy::Behind && self.waited < BATCH;
        if !self.is_written && !is_batching {
            return (Some(Step::WriteSecret), Some(POLL.0 / 4));
        }
        match self.proxy {
            Proxy::Absent | Proxy::Current => (None, None),
            Proxy::Unreachable => (None, Some(pause)),
            // Repeated, because the kubelet may see the annotation before the new Secret.
            Proxy::Behind => {
                let is_due = self.refreshed.is_none_or(|ago| ago >= pause * 4);
                (is_due.then_some(Step::RefreshPod), Some(pause))
            }
        }
    }

    /// Whether the proxy should have confirmed the policy by now.
    pub fn is_overdue(&self) -> bool {
        matches!(self.proxy, Proxy::Behind | Proxy::Unreachable) && self.waited >= OVERDUE
    }
}

/// Whether the proxy has a login, or the rules of a topic, as they are desired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PolicySync {
    #[default]
    Pending,
    /// The policy has no room for them.
    LeftOut,
    Confirmed,
}

impl PolicySync {
    /// Returns why `what` is not in force.
    pub(crate) fn obstacle(self, what: &str) -> Option<Cause> {
        match self {
            Self::Confirmed => None,
            Self::Pending => Some(Cause::new(
                Reason::WaitingForProxy,
                format!("the broker's proxy has not confirmed {what} yet"),
            )),
            Self::LeftOut => Some(Cause::new(
                Reason::TooManyAcls,
                format!(
                    "the cluster's logins and rules exceed 1 MiB, so the operator has left out {what}"
                ),
            )),
        }
    }

    /// Returns why the steps of a backup, restore or connect wait. The proxy must have its login and rights
    /// first, so that none of its pods is refused.
    pub(crate) fn missing_login(self) -> Option<Finding> {
        let obstacle = self.obstacle("the login of this object")?;
        Group::Login.is_on(obstacle.reason).then(|| obstacle.into())
    }
}

/// The state of a topic's access rules on a cluster whose proxy checks logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicRules {
    /// The proxy has confirmed a policy without rules.
    pub are_off: bool,
    /// The proxy has confirmed a policy in audit mode.
    pub are_audited: bool,
    /// Why some or all of the rules are not sent to the proxy.
    pub refusal: Option<Cause>,
    pub confirmation: PolicySync,
    /// The cluster's spec asks for enforced rules, so clients are locked out until these are in force.
    pub are_required: bool,
    /// Describes a principal that matches no login.
    pub unknown_principal: Option<String>,
}

impl TopicRules {
    /// Returns the reason and the message of the condition `AclsApplied`.
    pub fn cause(&self) -> Cause {
        if self.are_off {
            let message = "every client that has logged in may do everything: set auth.rbac.enabled of the RivvenCluster";
            return Cause::new(Reason::RulesOff, message);
        }
        let pending = || self.confirmation.obstacle("the rules of this topic");
        if let Some(cause) = self.refusal.clone().or_else(pending) {
            return cause;
        }
        match (&self.unknown_principal, self.are_audited) {
            (Some(unknown), true) => {
                Cause::new(Reason::AuditMode, format!("{RULES_AUDITED}; {unknown}"))
            }
            (None, true) => Cause::new(Reason::AuditMode, RULES_AUDITED),
            (Some(unknown), false) => Cause::new(Reason::PrerequisiteMissing, unknown),
            (None, false) => Cause::new(Reason::AsWanted, "the broker's proxy enforces the rules"),
        }
    }

    pub(crate) fn finding(&self) -> Finding {
        let Cause {
            reason, message, ..
        } = self.cause();
        let finding = Finding::state(
            ConditionType::AclsApplied,
            reason == Reason::AsWanted,
            reason,
            message,
        );
        match reason {
            Reason::AsWanted => finding,
            // The user may come with a later deployment, which must not wait for this one.
            Reason::PrerequisiteMissing => finding.risk(),
            // Its owner may believe that the topic is protected.
            _ if !self.are_required => finding.risk(),
            Reason::TooManyAcls => finding.unmet().needing_user_action(),
            _ => finding.unmet(),
        }
    }
}

const AUDITED: &str = "auth.mode is Audit, so the proxy refuses no request";
const RULES_AUDITED: &str =
    "auth.mode only audits the rules, so the proxy serves what they would refuse";

/// The state of `auth.mode: AuditRules`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleAudit {
    Running,
    /// The proxy is too old for it. It requires logins, and checks no rules.
    AwaitsRestart,
}

impl RuleAudit {
    pub(crate) fn finding(self) -> Option<Finding> {
        match self {
            Self::Running => Finding::warning(Reason::AuditMode, [RULES_AUDITED]),
            // The usual remedy would mislead, because this proxy lists no refusals.
            Self::AwaitsRestart => Some(
                Finding::new(
                    Reason::AuditMode,
                    "the running proxy is too old to audit the rules, so it only requires logins",
                )
                .with_action("restart the broker before you rely on `kubectl rivven refusals`")
                .risk(),
            ),
        }
    }
}

/// Reports on a cluster that its proxy refuses nothing, and what keeps its policy from the proxy.
pub(crate) fn cluster_findings(is_audited: bool, problems: &[String]) -> Vec<Finding> {
    let audit = Finding::warning(Reason::AuditMode, is_audited.then_some(AUDITED));
    let not_applied = problems.first().and_then(|first| {
        let summary = format!("some logins or rules are not in force: {first}");
        Some(Finding::warning(Reason::AccessNotApplied, problems)?.with_summary(summary))
    });
    audit.into_iter().chain(not_applied).collect()
}
