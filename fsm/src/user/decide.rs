//! Decides the next step and the status of a RivvenUser.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};

use super::observation::{Connection, Observation, Rotation};
use crate::access::Confirmation;
use crate::facts::{Cluster, Presence};
use crate::guard::{is_on, joined};
use crate::input::Subject;
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};
use crate::reconcile::{Decision, HasRules, Intent, Rules};
use crate::status::{ConditionType, Finding};
use crate::versions::NEWEST;

/// The requeue delay while the user waits for something that no watch reports.
const RETRY: Duration = Duration::from_secs(10);

/// What the operator may do to a user, one write at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    AddFinalizer,
    /// Creates or repairs the Secret.
    Apply,
    /// Stores the next password beside the current one.
    StagePassword,
    /// Makes the next password the current one.
    PromotePassword,
    /// Ends the previous password.
    ExpirePassword,
    RemoveFinalizer,
    /// Replaces all passwords by a new one.
    RevokePasswords,
}

impl Step {
    /// The name in metrics and messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AddFinalizer => "AddFinalizer",
            Self::Apply => "Apply",
            Self::StagePassword => "StagePassword",
            Self::PromotePassword => "PromotePassword",
            Self::ExpirePassword => "ExpirePassword",
            Self::RemoveFinalizer => "RemoveFinalizer",
            Self::RevokePasswords => "RevokePasswords",
        }
    }
}

impl HasRules for Step {
    fn rules(&self) -> Rules {
        Rules {
            // A stale cache may show the previous request, and a second rotation would end a password in use.
            // The other steps can be a part of ending a login or a password, and repeating them does no harm.
            needs_live_read: matches!(self, Self::StagePassword | Self::RevokePasswords),
            removes_finalizer: *self == Self::RemoveFinalizer,
            ..Rules::named(self.name())
        }
    }
}

pub type Input<'a> = crate::input::Input<'a, Observation, ()>;

impl Input<'_> {
    /// Decides what to report and what to do next.
    pub fn decision(&self) -> Decision<Step> {
        let intent = intent(self.subject, self.observed)
            .with_ignored(&self.observed.ignored)
            .about(self.subject);
        Decision::new(Kind::User, self.observed.recorded, intent)
    }
}

fn intent(subject: &Subject<'_>, observed: &Observation) -> Intent<Step> {
    if observed.deletion {
        return deletion(subject, observed);
    }
    let mut refusals = observed.refusals.clone();
    let password = observed.password_problem.iter();
    refusals.extend(password.map(|why| Cause::new(Reason::PrerequisiteMissing, why)));
    let refusal = joined(&refusals);
    let obstacle = obstacle(subject, observed).filter(|it| is_on::<Observation>(it.reason));
    let intent = match (obstacle, next_step(observed, subject.now), &refusal) {
        (Some(cause), ..) => waiting(observed, cause),
        (None, Some(step), _) => act(observed, step),
        (None, None, Some(refusal)) => waiting(observed, refusal.clone()),
        (None, None, None) if is_open(observed) => without_login(observed),
        (None, None, None) => by_proxy(observed),
    };
    intent
        .with_findings([Finding::of_spec(refusal.map(Finding::from))])
        .look_again_in(observed.next_read)
}

/// Whether the broker needs no login, so that there is nothing for a proxy to confirm.
fn is_open(observed: &Observation) -> bool {
    !observed.has_logins && observed.connection == Connection::WithoutLogin
}

/// Returns what keeps the operator from writing the user's Secret. A broker that is down does not, so
/// that it starts with the current passwords.
fn obstacle(subject: &Subject<'_>, observed: &Observation) -> Option<Cause> {
    // A client takes a Secret without a CA as the instruction to use plaintext.
    let is_known = observed.connection != Connection::Unknown;
    let is_supported = observed.has_logins || is_open(observed);
    match &observed.cluster {
        Cluster::Ready { .. } if !is_known => {
            let message = "the cluster's ConfigMap does not say how to connect yet; if the cluster is paused, resume it";
            return Some(Cause::new(Reason::ClusterNotReady, message));
        }
        Cluster::Ready { .. } if !is_supported => {
            let message = format!(
                "the brokers of this cluster check logins themselves, so the operator cannot add one: add the user to the Secret in auth.scramSecretName, or use a RivvenCluster of version {NEWEST}"
            );
            return Some(Cause::new(Reason::AuthenticationOff, message));
        }
        Cluster::Ready { .. } | Cluster::NotReady { .. } | Cluster::Stopped { .. }
            if is_known && is_supported => {}
        cluster => return Some(subject.cluster_state(cluster, "users")),
    }
    match &observed.secret {
        Presence::Foreign { owner } => Some(Cause::new(
            Reason::NameCollision,
            format!(
                "the Secret that this user needs belongs to {owner}; rename this user, or delete that object"
            ),
        )),
        secret => secret.obstacle("Secret"),
    }
}

fn next_step(observed: &Observation, now: DateTime<Utc>) -> Option<Step> {
    if !observed.finalizer {
        return Some(Step::AddFinalizer);
    }
    let has_password = observed.password_problem.is_none();
    match (&observed.secret, observed.rotation) {
        (Presence::Missing, _) => has_password.then_some(Step::Apply),
        (_, Rotation::Revocation) if has_password => Some(Step::RevokePasswords),
        (Presence::Drifted | Presence::Stale, _) => Some(Step::Apply),
        _ if observed.previous_until.is_some_and(|end| end <= now) => Some(Step::ExpirePassword),
        (_, Rotation::Requested) if has_password => Some(Step::StagePassword),
        // Applications may read the new password at once, so the proxy must have it first.
        (_, Rotation::Staged)
            if observed.confirmation == Confirmation::Confirmed || is_open(observed) =>
        {
            Some(Step::PromotePassword)
        }
        _ => None,
    }
}

fn act(observed: &Observation, step: Step) -> Intent<Step> {
    let rotating = Reason::PasswordRotating;
    let (reason, message) = match step {
        Step::AddFinalizer | Step::RemoveFinalizer => (Reason::Applying, "adding the finalizer"),
        Step::Apply => (Reason::Applying, "writing the Secret"),
        Step::StagePassword => (rotating, "the next password is being prepared"),
        Step::PromotePassword => (rotating, "the new password is being written to the Secret"),
        Step::ExpirePassword => (rotating, "the previous password is being revoked"),
        Step::RevokePasswords => (rotating, "all earlier passwords are being revoked"),
    };
    Intent::new(changing(observed), reason, message).acting([step])
}

fn without_login(observed: &Observation) -> Intent<Step> {
    const UNPROTECTED: &str =
        "the cluster checks no logins, so the username and the password protect nothing";
    // As with logins, a new user waits for the broker, and a later restart does not concern it.
    let is_usable = match observed.cluster {
        Cluster::Ready { .. } => true,
        Cluster::NotReady { .. } => observed.recorded.is_some_and(Phase::has_served),
        _ => false,
    };
    if !is_usable {
        return waiting_for_cluster(observed);
    }
    let advice = Finding::state(
        ConditionType::SettingsApplied,
        false,
        Reason::AuthenticationOff,
        UNPROTECTED,
    )
    .with_action("to require them, see docs/run/logins.md#move-a-running-cluster-to-logins");
    let message = format!("the Secret says how to connect; {UNPROTECTED}");
    Intent::new(Phase::Ready, Reason::AsWanted, message).with_findings([advice])
}

fn by_proxy(observed: &Observation) -> Intent<Step> {
    let login = &observed.login;
    let obstacle = observed
        .confirmation
        .obstacle(&format!("the login {login}"));
    match (&observed.cluster, obstacle) {
        (Cluster::Ready { .. } | Cluster::NotReady { .. }, None) => {
            let previous = observed.previous_until.map_or_else(String::new, |end| {
                let end = end.to_rfc3339_opts(SecondsFormat::Secs, true);
                format!("; its previous password is valid until {end}")
            });
            let revoked = observed
                .revoked
                .as_ref()
                .map_or_else(String::new, |request| {
                    format!("; the revocation {request:?} is complete")
                });
            let message = format!("the proxy has confirmed the login {login}{revoked}{previous}");
            Intent::new(Phase::Ready, Reason::AsWanted, message)
        }
        (Cluster::Ready { .. }, Some(mut cause))
            if observed.confirmation == Confirmation::Pending =>
        {
            if let Some(window) = &observed.awaited_window {
                cause.message = format!(
                    "the login {login} works once the broker has restarted with logins: {window}"
                );
            }
            Intent::waiting(changing(observed), cause)
        }
        (Cluster::Ready { .. }, Some(cause)) => waiting(observed, cause),
        _ => waiting_for_cluster(observed),
    }
}

fn waiting_for_cluster(observed: &Observation) -> Intent<Step> {
    let cause = observed.cluster.standing("users");
    match (&observed.cluster, observed.recorded) {
        // A user that is created together with its cluster does not go back to Pending.
        (Cluster::NotReady { .. }, Some(Phase::Provisioning)) => {
            Intent::waiting(Phase::Provisioning, cause)
        }
        _ => waiting(observed, cause),
    }
}

/// The object stays until its login is revoked, so that `kubectl delete` returns only then.
fn deletion(subject: &Subject<'_>, observed: &Observation) -> Intent<Step> {
    let phase = Phase::Terminating;
    let login = &observed.login;
    let obstacle = match &observed.cluster {
        Cluster::Missing | Cluster::Terminating => None,
        Cluster::Unknown { .. } => Some(observed.cluster.standing("users")),
        _ if !observed.has_logins => None,
        _ => (observed.confirmation).obstacle(&format!("the revocation of the login {login}")),
    };
    let message = match obstacle.filter(|it| is_on::<Confirmation>(it.reason)) {
        // The cluster's policy drops the login without this object.
        Some(_) if subject.is_orphaning => format!("the login {login} is being revoked"),
        Some(cause) => return Intent::waiting(phase, cause).look_again_in(RETRY),
        None if matches!(observed.cluster, Cluster::Missing | Cluster::Terminating) => {
            format!(
                "the cluster is deleted; if its broker was orphaned, that keeps the login {login}"
            )
        }
        None => format!("the login {login} is revoked"),
    };
    Intent::new(phase, Reason::Deleting, message)
        .with_steps(observed.finalizer.then_some(Step::RemoveFinalizer))
}

fn changing(observed: &Observation) -> Phase {
    Phase::Upgrading.if_served(observed.recorded)
}

fn waiting(observed: &Observation, cause: Cause) -> Intent<Step> {
    // A planned change of the cluster does not hide the user's own problem.
    let is_unavailable = matches!(observed.cluster, Cluster::NotReady { .. });
    let phase = if is_unavailable && cause.reason != Reason::ClusterNotReady {
        Phase::waiting(observed.recorded)
    } else {
        observed.cluster.waiting_phase(observed.recorded)
    };
    Intent::waiting(phase, cause).look_again_in(RETRY)
}
