//! A user, the passwords in its Secret, and those that the proxy accepts.

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::Phase::{self, Ready, Upgrading};
use rivven_fsm::access::Confirmation;
use rivven_fsm::cluster::Presence;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::topic::Cluster;
use rivven_fsm::user::{Connection, Input, Observation, Rotation, Step};
use rivven_fsm::{Cause, Kind, Reason, Subject};

use super::catalog::Property::{
    self, HonestStatus, LoginFirst, OnlyOwnObjects, RevokedFirst, ValidSpec, WithinPolicy,
};
use super::run::Checks;
use super::world::{Event, RECONCILE, SETTLE, Script, World};
use crate::common::values::{
    foreign, not_ready, ready_cluster, stopped, text, unavailable, unreadable,
};

#[derive(Clone)]
pub struct User {
    seen: Observation,
    /// The password that applications read. Passwords are numbered.
    password: u32,
    /// The newest password that has leaked.
    leaked: u32,
    in_proxy: Vec<u32>,
    is_policy_full: bool,
    now: DateTime<Utc>,
    is_orphaning: bool,
}

impl User {
    /// The passwords that the proxy should accept.
    fn passwords(&self) -> Vec<u32> {
        if self.seen.deletion || self.password == 0 {
            return Vec::new();
        }
        let first = self.password - u32::from(self.seen.previous_until.is_some());
        (first..=self.password + u32::from(self.seen.rotation == Rotation::Staged)).collect()
    }
}

impl World for User {
    const KIND: Kind = Kind::User;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "a rotation is requested" => if w.seen.rotation == Rotation::None { w.seen.rotation = Rotation::Requested; },
        "a password leaks" => (w.seen.rotation, w.leaked) = (Rotation::Revocation, w.password),
        "a role is refused" => w.seen.refusals = vec![Cause::new(Reason::NameNotAllowed, text())],
        "passwordSecretRef becomes unusable" => w.seen.password_problem = Some(text()),
        "the object is deleted with --cascade=orphan" => { w.seen.deletion = true; w.is_orphaning = true; },
        "the object is deleted" => w.seen.deletion = true,
        "the finalizer is removed" => w.seen.finalizer = false,
        "the Secret is deleted" => w.seen.secret = Presence::Missing,
        "the Secret is edited" => w.seen.secret = Presence::Drifted,
        "somebody else takes the Secret's name" => w.seen.secret = foreign(),
        "the Secret becomes unreadable" => w.seen.secret = unreadable(),
        "the policy becomes too large" => w.is_policy_full = true,
        "the logins wait for a maintenance window" => w.seen.awaited_window = Some(text()),
        "logins are turned off" => (w.seen.has_logins, w.seen.connection) = (false, Connection::WithoutLogin),
        "the brokers check logins themselves" => (w.seen.has_logins, w.seen.connection) = (false, Connection::WithLogin),
        "the cluster is upgraded" => w.seen.cluster = not_ready(Phase::Upgrading),
        "the cluster is stopped" => w.seen.cluster = stopped(),
        "the cluster becomes unavailable" => w.seen.cluster = unavailable(n),
        "the cluster bans the namespace" => w.seen.cluster = Cluster::NotAllowed,
    };
    const ACTORS: &[Event<Self>] = events! { |w, n|
        "the proxy loads its policy" => w.in_proxy = if w.is_policy_full { Vec::new() } else { w.passwords() },
    };
    const STARTS: &[Script] = &[&[], &[SETTLE], &[SETTLE, ("a rotation is requested", 0)]];
    const CHANGES: &[(Script, Script, &[Phase])] = &[(
        &[SETTLE],
        &[("a rotation is requested", 0)],
        &[Upgrading, Ready],
    )];
    const CREATIONS: &[Script] = &[&[], &[RECONCILE, RECONCILE, ("the cluster is upgraded", 0)]];
    const PROPERTIES: &[Property] = &[LoginFirst, HonestStatus];

    fn new() -> Self {
        let mut seen = Observation::new("x".to_owned(), ready_cluster(1));
        seen.has_logins = true;
        Self {
            seen,
            password: 0,
            leaked: 0,
            in_proxy: Vec::new(),
            is_policy_full: false,
            now: crate::common::now(),
            is_orphaning: false,
        }
    }

    fn decide(
        &mut self,
        recorded: Option<Phase>,
        subject: &Subject<'_>,
        checks: &mut Checks,
    ) -> Decision<Step> {
        self.seen.recorded = recorded;
        self.seen.confirmation = match (self.in_proxy == self.passwords(), self.is_policy_full) {
            (true, _) => Confirmation::Confirmed,
            (false, true) => Confirmation::LeftOut,
            (false, false) => Confirmation::Pending,
        };
        let decision = Input::new(subject, &self.seen, &()).decision();
        checks.refusing(
            if self.seen.deletion {
                "deletion"
            } else {
                "Secret"
            },
            [decision.status().reason()],
        );
        checks.require_if(
            HonestStatus,
            decision.status().phase() == Ready && self.seen.has_logins,
            self.in_proxy.contains(&self.password)
                && self.in_proxy.iter().all(|it| *it > self.leaked),
        );
        let is_usable = self.seen.has_logins || self.seen.connection == Connection::WithoutLogin;
        checks.require_if(
            HonestStatus,
            decision.status().reason() == Reason::AuthenticationOff,
            !is_usable,
        );
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        let seen = &mut self.seen;
        if !matches!(step, Step::AddFinalizer | Step::RemoveFinalizer) {
            checks.require(
                OnlyOwnObjects,
                ![foreign(), unreadable()].contains(&seen.secret),
            );
            checks.require(WithinPolicy, seen.cluster != Cluster::NotAllowed);
            checks.require(
                ValidSpec,
                seen.has_logins || seen.connection == Connection::WithoutLogin,
            );
        }
        match step {
            Step::AddFinalizer => seen.finalizer = true,
            Step::Apply => {
                self.password += u32::from(seen.secret == Presence::Missing || self.password == 0);
                seen.secret = Presence::Current;
            }
            Step::StagePassword => seen.rotation = Rotation::Staged,
            Step::PromotePassword => {
                self.password += 1;
                checks.require_if(
                    LoginFirst,
                    seen.has_logins,
                    self.in_proxy.contains(&self.password),
                );
                (seen.rotation, seen.previous_until) =
                    (Rotation::None, Some(self.now + TimeDelta::minutes(10)));
            }
            Step::RevokePasswords => {
                seen.revoked = Some(text());
                self.password += 1;
                (seen.rotation, seen.previous_until) = (Rotation::None, None);
                seen.secret = Presence::Current;
            }
            Step::ExpirePassword => seen.previous_until = None,
            Step::RemoveFinalizer => {
                let has_proxy = seen.has_logins
                    && !matches!(seen.cluster, Cluster::Missing | Cluster::Terminating);
                checks.require_if(
                    RevokedFirst,
                    has_proxy && !self.is_orphaning,
                    self.in_proxy.is_empty(),
                );
                seen.finalizer = false;
            }
        }
    }

    fn repair(&mut self) {
        let seen = &mut self.seen;
        (seen.cluster, seen.has_logins, seen.password_problem) = (ready_cluster(1), true, None);
        (seen.refusals, self.is_policy_full) = (Vec::new(), false);
        seen.connection = Connection::WithLogin;
        if [foreign(), unreadable()].contains(&seen.secret) {
            seen.secret = Presence::Missing;
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        // The controller of access reports what the proxy has loaded.
        self.in_proxy != before.in_proxy
            || self.is_policy_full != before.is_policy_full
            || self.seen.cluster != before.seen.cluster
            || self.seen.finalizer != before.seen.finalizer
            || self.seen.has_logins != before.seen.has_logins
            || self.seen.refusals != before.seen.refusals
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.seen.deletion
    }

    fn has_finalizer(&self) -> bool {
        self.seen.finalizer
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.now = now;
    }
}
