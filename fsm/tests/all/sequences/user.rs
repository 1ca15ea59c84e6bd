//! A user, the passwords in its Secret, and those that the proxy accepts.

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::Kind;
use rivven_fsm::Phase::{self, Ready, Upgrading};
use rivven_fsm::access::PolicySync;
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{Cause, Reason};
use rivven_fsm::user::{Connection, Observation, Rotation, Step, decide};

use super::catalog::Property::{
    self, HonestStatus, LoginFirst, OnlyOwnObjects, RevokedFirst, ValidSpec, WithinPolicy,
};
use super::run::Checks;
use super::world::{Event, RECONCILE, SETTLE, Script, World};
use crate::common::users::new_user;
use crate::common::values::{
    foreign, not_ready, ready_cluster, stopped, text, unavailable, unreadable,
};

#[derive(Clone)]
pub struct User {
    observed: Observation,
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
        if self.observed.deletion || self.password == 0 {
            return Vec::new();
        }
        let first = self.password - u32::from(self.observed.password.previous_until.is_some());
        (first..=self.password + u32::from(self.observed.password.rotation == Rotation::Staged))
            .collect()
    }
}

impl World for User {
    const KIND: Kind = Kind::User;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "a rotation is requested" => if w.observed.password.rotation == Rotation::None { w.observed.password.rotation = Rotation::Requested; },
        "a password leaks" => (w.observed.password.rotation, w.leaked) = (Rotation::Revocation, w.password),
        "a role is refused" => w.observed.refusals = vec![Cause::new(Reason::NameNotAllowed, text())],
        "passwordSecretRef becomes unusable" => w.observed.password.problem = Some(text()),
        "the object is deleted with --cascade=orphan" => { w.observed.deletion = true; w.is_orphaning = true; },
        "the object is deleted" => w.observed.deletion = true,
        "the finalizer is removed" => w.observed.finalizer = false,
        "the Secret is deleted" => w.observed.secret = Presence::Missing,
        "the Secret is edited" => w.observed.secret = Presence::Drifted,
        "somebody else takes the Secret's name" => w.observed.secret = foreign(),
        "the Secret becomes unreadable" => w.observed.secret = unreadable(),
        "the policy becomes too large" => w.is_policy_full = true,
        "the logins wait for a maintenance window" => w.observed.access.awaited_window = Some(text()),
        "logins are turned off" => (w.observed.access.has_logins, w.observed.access.connection) = (false, Connection::WithoutLogin),
        "the brokers check logins themselves" => (w.observed.access.has_logins, w.observed.access.connection) = (false, Connection::WithLogin),
        "the cluster is upgraded" => w.observed.cluster = not_ready(Phase::Upgrading),
        "the cluster is stopped" => w.observed.cluster = stopped(),
        "the cluster becomes unavailable" => w.observed.cluster = unavailable(n),
        "the cluster bans the namespace" => w.observed.cluster = Cluster::NotAllowed,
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
        let mut observed = new_user("x", ready_cluster(1));
        observed.access.has_logins = true;
        Self {
            observed,
            password: 0,
            leaked: 0,
            in_proxy: Vec::new(),
            is_policy_full: false,
            now: crate::common::now(),
            is_orphaning: false,
        }
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        self.observed.meta = meta.clone();
        self.observed.access.confirmation =
            match (self.in_proxy == self.passwords(), self.is_policy_full) {
                (true, _) => PolicySync::Confirmed,
                (false, true) => PolicySync::LeftOut,
                (false, false) => PolicySync::Pending,
            };
        let decision = decide(&self.observed);
        checks.refusing(
            if self.observed.deletion {
                "deletion"
            } else {
                "Secret"
            },
            [decision.status().reason()],
        );
        checks.require_if(
            HonestStatus,
            decision.status().phase() == Ready && self.observed.access.has_logins,
            self.in_proxy.contains(&self.password)
                && self.in_proxy.iter().all(|it| *it > self.leaked),
        );
        let is_usable = self.observed.access.has_logins
            || self.observed.access.connection == Connection::WithoutLogin;
        checks.require_if(
            HonestStatus,
            decision.status().reason() == Reason::AuthenticationOff,
            !is_usable,
        );
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        let observed = &mut self.observed;
        if !matches!(step, Step::AddFinalizer | Step::RemoveFinalizer) {
            checks.require(
                OnlyOwnObjects,
                ![foreign(), unreadable()].contains(&observed.secret),
            );
            checks.require(WithinPolicy, observed.cluster != Cluster::NotAllowed);
            checks.require(
                ValidSpec,
                observed.access.has_logins
                    || observed.access.connection == Connection::WithoutLogin,
            );
        }
        match step {
            Step::AddFinalizer => observed.finalizer = true,
            Step::Apply => {
                self.password +=
                    u32::from(observed.secret == Presence::Missing || self.password == 0);
                observed.secret = Presence::Current;
            }
            Step::StagePassword => observed.password.rotation = Rotation::Staged,
            Step::PromotePassword => {
                self.password += 1;
                checks.require_if(
                    LoginFirst,
                    observed.access.has_logins,
                    self.in_proxy.contains(&self.password),
                );
                (observed.password.rotation, observed.password.previous_until) =
                    (Rotation::None, Some(self.now + TimeDelta::minutes(10)));
            }
            Step::RevokePasswords => {
                observed.password.revoked = Some(text());
                self.password += 1;
                (observed.password.rotation, observed.password.previous_until) =
                    (Rotation::None, None);
                observed.secret = Presence::Current;
            }
            Step::ExpirePassword => observed.password.previous_until = None,
            Step::RemoveFinalizer => {
                let has_proxy = observed.access.has_logins
                    && !matches!(observed.cluster, Cluster::Missing | Cluster::Terminating);
                checks.require_if(
                    RevokedFirst,
                    has_proxy && !self.is_orphaning,
                    self.in_proxy.is_empty(),
                );
                observed.finalizer = false;
            }
        }
    }

    fn repair(&mut self) {
        let observed = &mut self.observed;
        (
            observed.cluster,
            observed.access.has_logins,
            observed.password.problem,
        ) = (ready_cluster(1), true, None);
        (observed.refusals, self.is_policy_full) = (Vec::new(), false);
        observed.access.connection = Connection::WithLogin;
        if [foreign(), unreadable()].contains(&observed.secret) {
            observed.secret = Presence::Missing;
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        // The controller of access reports what the proxy has loaded.
        self.in_proxy != before.in_proxy
            || self.is_policy_full != before.is_policy_full
            || self.observed.cluster != before.observed.cluster
            || self.observed.finalizer != before.observed.finalizer
            || self.observed.access.has_logins != before.observed.access.has_logins
            || self.observed.refusals != before.observed.refusals
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.observed.deletion
    }

    fn has_finalizer(&self) -> bool {
        self.observed.finalizer
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.now = now;
    }
}
