//! What was observed of a user, as plain values.

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::access::Confirmation;
use crate::facts::{Cluster, Presence};
use crate::phase::Phase;
use crate::reason::Cause;
use crate::status::Ignored;

/// How far a change of the password is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rotation {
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

/// The input of `decide`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Observation {
    /// `status.phase`
    pub recorded: Option<Phase>,
    pub deletion: bool,
    pub finalizer: bool,
    pub login: String,
    pub cluster: Cluster,
    /// The cluster's proxy checks logins, or will after its next restart.
    pub has_logins: bool,
    /// What the restart that turns logins on waits for.
    pub awaited_window: Option<String>,
    /// The groups and roles that the user does not get. The rest of the spec is in force.
    pub refusals: Vec<Cause>,
    /// Why the password in `passwordSecretRef` cannot be used.
    pub password_problem: Option<String>,
    /// The user's own Secret.
    pub secret: Presence,
    pub rotation: Rotation,
    /// The request for a revocation, once the Secret no longer has the passwords from before it.
    pub revoked: Option<String>,
    /// When the previous password ends, if there is one.
    pub previous_until: Option<DateTime<Utc>>,
    /// Whether the proxy has exactly the Secret's passwords and the spec's rights. During a deletion,
    /// whether it has dropped the login.
    pub confirmation: Confirmation,
    /// With a login but without `has_logins`, the brokers have users of their own.
    pub connection: Connection,
    /// When to look at the user's Secrets again, whose changes no watch reports.
    pub next_read: Option<Duration>,
    /// The settings that have no effect with this cluster or password.
    pub ignored: Vec<Ignored>,
}

impl Observation {
    /// The observation of a new user on a cluster where no proxy checks the logins.
    pub const fn new(login: String, cluster: Cluster) -> Self {
        Self {
            recorded: None,
            deletion: false,
            finalizer: false,
            login,
            cluster,
            has_logins: false,
            refusals: Vec::new(),
            awaited_window: None,
            password_problem: None,
            secret: Presence::Missing,
            rotation: Rotation::None,
            revoked: None,
            previous_until: None,
            confirmation: Confirmation::Pending,
            connection: Connection::WithLogin,
            next_read: None,
            ignored: Vec::new(),
        }
    }
}
