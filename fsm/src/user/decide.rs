//! Decides the next step and the status of a RivvenUser.

use std::time::Duration;

use chrono::SecondsFormat;
use rivven_contract::keys;

use super::guards::{deletion_obstacle, secret_obstacle};
use super::observation::{Observation, Rotation};
use super::step::Step;
use crate::access::PolicySync;
use crate::facts::{Cluster, Presence};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Intent};
use crate::status::{Cause, ConditionType, Finding, Ignored, Reason};

/// The requeue delay while the user waits for something that no watch reports.
const RETRY: Duration = Duration::from_secs(10);

/// Decides what to report and what to do next.
pub fn decide(observed: &Observation) -> Decision<Step> {
    let intent = intent(observed)
        .with_ignored(&observed.ignored)
        .with_ignored(waiting_revocation(observed).as_slice())
        .about(&observed.meta);
    // The Event of the phase reports the first Secret.
    let is_new = !observed.meta.last_phase.is_some_and(Phase::has_served);
    Decision::new(Kind::User, observed.meta.last_phase, intent)
        .without_events(|step| is_new && *step == Step::Apply)
}

fn intent(observed: &Observation) -> Intent<Step> {
    if observed.deletion {
        return deletion(observed);
    }
    let mut refusals = observed.refusals.clone();
    refusals.extend(unusable_password(observed));
    let refusal = Cause::joined(&refusals);
    let intent = match (secret_obstacle(observed), next_step(observed), &refusal) {
        (Some(cause), ..) => waiting(observed, cause),
        (None, Some(step), _) => act(observed, step),
        (None, None, Some(refusal)) => waiting(observed, refusal.clone()),
        (None, None, None) if observed.access.is_open() => without_login(observed),
        (None, None, None) => by_proxy(observed),
    };
    intent
        .with_findings([Finding::of_spec(refusal.map(Finding::from))])
        .with_findings(observed.restrictions.findings())
        .requeue_after(observed.next_read)
}

fn unusable_password(observed: &Observation) -> Option<Cause> {
    let why = observed.password.problem.as_ref()?;
    let effect = if observed.password.revocation_waits {
        "; the revocation waits for it, so the old password is still valid"
    } else {
        ""
    };
    Some(Cause::new(
        Reason::PrerequisiteMissing,
        format!("{why}{effect}"),
    ))
}

/// Whoever has asked for a revocation, or has deleted the Secret of a leaked password, may believe that it has ended.
fn waiting_revocation(observed: &Observation) -> Option<Ignored> {
    let needs = "a new password in the Secret of passwordSecretRef, and until then the old password is still valid";
    Ignored::protection(
        observed.password.revocation_waits.then_some(keys::REVOKE),
        needs,
    )
}

fn next_step(observed: &Observation) -> Option<Step> {
    if !observed.finalizer {
        return Some(Step::AddFinalizer);
    }
    let has_password = observed.password.problem.is_none();
    match (&observed.secret, observed.password.rotation) {
        (Presence::Missing, _) => has_password.then_some(Step::Apply),
        (_, Rotation::Revocation) if has_password => Some(Step::RevokePasswords),
        (Presence::Drifted | Presence::Stale, _) => Some(Step::Apply),
        _ if observed
            .password
            .previous_until
            .is_some_and(|end| end <= observed.meta.now) =>
        {
            Some(Step::ExpirePassword)
        }
        (_, Rotation::Requested) if has_password => Some(Step::StagePassword),
        // Applications may read the new password at once, so the proxy must have it first.
        (_, Rotation::Staged)
            if observed.access.confirmation == PolicySync::Confirmed
                || observed.access.is_open() =>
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
        Cluster::NotReady { .. } => observed.meta.last_phase.is_some_and(Phase::has_served),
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
        .access
        .confirmation
        .obstacle(&format!("the login {login}"));
    match (&observed.cluster, obstacle) {
        (Cluster::Ready { .. } | Cluster::NotReady { .. }, None) => {
            let previous = observed
                .password
                .previous_until
                .map_or_else(String::new, |end| {
                    let end = end.to_rfc3339_opts(SecondsFormat::Secs, true);
                    format!("; its previous password is valid until {end}")
                });
            let revoked = observed
                .password
                .revoked
                .as_ref()
                .map_or_else(String::new, |request| {
                    format!("; the revocation {request:?} is complete")
                });
            let message = format!("the proxy has confirmed the login {login}{revoked}{previous}");
            Intent::new(Phase::Ready, Reason::AsWanted, message)
        }
        (Cluster::Ready { .. }, Some(mut cause))
            if observed.access.confirmation == PolicySync::Pending =>
        {
            if let Some(window) = &observed.access.awaited_window {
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
    match (&observed.cluster, observed.meta.last_phase) {
        // A user that is created together with its cluster does not go back to Pending.
        (Cluster::NotReady { .. }, Some(Phase::Provisioning)) => {
            Intent::waiting(Phase::Provisioning, cause)
        }
        _ => waiting(observed, cause),
    }
}

/// The object stays until its login is revoked, so that `kubectl delete` returns only then.
fn deletion(observed: &Observation) -> Intent<Step> {
    let phase = Phase::Terminating;
    let login = &observed.login;
    let message = match deletion_obstacle(observed) {
        // The cluster's policy drops the login without this object.
        Some(_) if observed.meta.is_orphaning => format!("the login {login} is being revoked"),
        Some(cause) => return Intent::waiting(phase, cause).requeue_after(RETRY),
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
    Phase::Upgrading.if_served(observed.meta.last_phase)
}

fn waiting(observed: &Observation, cause: Cause) -> Intent<Step> {
    // A planned change of the cluster does not hide the user's own problem.
    let is_unavailable = matches!(observed.cluster, Cluster::NotReady { .. });
    let phase = if is_unavailable && cause.reason != Reason::ClusterNotReady {
        Phase::waiting(observed.meta.last_phase)
    } else {
        observed.cluster.waiting_phase(observed.meta.last_phase)
    };
    Intent::waiting(phase, cause).requeue_after(RETRY)
}
