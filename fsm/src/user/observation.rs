//! What was observed of a user, as plain values.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::restrictions::Restrictions;
use crate::access::PolicySync;
use crate::facts::{Cluster, Presence};
use crate::reconcile::Meta;
use crate::status::{Cause, Ignored};

/// How far a change of the password is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rotation {
    #[default]
    None,
    /// The annotation or the followed Secret asks for another password.
    Requested,
    /// The user's Secret has the next password beside the current one.
    Staged,
    /// A password has leaked, so the next one must replace all others at once.
    Revocation,
}

/// What the cluster has published about how clients connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// Its ConfigMap is missing, or lacks the CA that a new Secret needs.
    Unknown,
    /// Clients log in, now or after the next restart.
    WithLogin,
    WithoutLogin,
}

/// How the cluster treats logins, and this user's.
#[derive(Clone, Debug)]
pub struct ClusterAccess {
    /// The cluster's proxy checks logins, or will after its next restart.
    pub has_logins: bool,
    /// With a login but without `has_logins`, the brokers have users of their own.
    pub connection: Connection,
    /// Whether the proxy has exactly the Secret's passwords and the spec's rights. During a deletion,
    /// whether it has dropped the login.
    pub confirmation: PolicySync,
    /// What the restart that turns logins on waits for.
    pub awaited_window: Option<String>,
}

impl ClusterAccess {
    /// Whether the broker needs no login, so that there is nothing for a proxy to confirm.
    pub(super) fn is_open(&self) -> bool {
        !self.has_logins && self.connection == Connection::WithoutLogin
    }
}

#[derive(Clone, Debug, Default)]
pub struct PasswordState {
    /// Why the password in `passwordSecretRef` cannot be used.
    pub problem: Option<String>,
    pub rotation: Rotation,
    /// See [`Revocation::awaits_password`](super::Revocation::awaits_password).
    pub revocation_waits: bool,
    /// The request for a revocation, once the Secret no longer has the passwords from before it.
    pub revoked: Option<String>,
    /// When the previous password ends, if there is one.
    pub previous_until: Option<DateTime<Utc>>,
}

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub struct Observation {
    pub meta: Meta,
    pub deletion: bool,
    pub finalizer: bool,
    pub login: String,
    pub cluster: Cluster,
    pub access: ClusterAccess,
    /// The groups and roles that the user does not get. The rest of the spec is in force.
    pub refusals: Vec<Cause>,
    /// The user's own Secret.
    pub secret: Presence,
    pub password: PasswordState,
    /// When to look at the user's Secrets again, whose changes no watch reports.
    pub next_read: Option<Duration>,
    /// The settings that have no effect with this cluster.
    pub ignored: Vec<Ignored>,
    pub restrictions: Restrictions,
}
