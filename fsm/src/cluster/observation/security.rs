//! Who can reach the brokers: their certificates, their logins, and the CA that the operator keeps for them.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};

use crate::access::RuleAudit;
use crate::certificate::Validity;
use crate::facts::Presence;

/// The certificates and the logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// Set if the brokers serve TLS.
    pub certificate: Option<Certificate>,
    /// Set if the brokers have no authentication, and the user has not confirmed who may reach them.
    pub exposure: Option<Exposure>,
    /// The certificate that the brokers serve.
    pub served: Option<Validity>,
    pub tls: Tls,
    /// The running brokers do not check what the spec in force asks for, so the network is not widened.
    pub is_access_pending: bool,
    /// Logins were turned off, and nobody has confirmed that with this command.
    pub logins_ended: Option<String>,
    /// The id that this command names.
    pub logins_ended_id: Option<String>,
    /// The proxy has confirmed a policy in audit mode.
    pub is_audited: bool,
    pub rule_audit: Option<RuleAudit>,
    pub access_problems: Vec<String>,
    /// One of these problems is that the roles or the users that the spec names are not in force.
    pub lacks_access_file: bool,
}

/// What `externalAccess` does for brokers that require no login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// Nothing restricts who may connect, so the external Services lead to no broker.
    Blocked,
    /// They admit clients, because logins are audited or the addresses are restricted.
    Outside,
}

/// The certificate of the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Why the certificate has not been issued yet. `None` if it has.
    pub awaited: Option<String>,
    /// The certificate expires soon, and no automatic renewal is known.
    pub ends_soon: bool,
}

/// The state of TLS, besides the dates of the served certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// The uids of the ready pods that serve an expired certificate, and so take no new client.
    pub expired_pods: BTreeSet<String>,
    /// The spec in force has a valid certificate, or needs none.
    pub next_pod_can_serve: bool,
    /// The served CAs or the server name are not those that were published so far, and there was no overlap.
    pub is_ca_replaced: bool,
    /// When that last happened, until a person acknowledges it.
    pub ca_replaced_at: Option<DateTime<Utc>>,
    /// `None`: no spec and no pod uses the operator's CA.
    pub own_ca: Option<OwnCa>,
}

/// The two Secrets of the operator's CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnCa {
    pub ca_secret: OwnSecret,
    pub certificate_secret: OwnSecret,
    /// The CAs that have their key, the oldest first.
    pub cas: Vec<Ca>,
    /// `None`: its Secret has no usable one.
    pub certificate: Option<Issued>,
    /// The id of the signing CA, as recorded on the cluster. Deleting that record confirms a loss.
    pub recorded: Option<String>,
    /// The ids of the CAs that are published for clients.
    pub published: BTreeSet<String>,
}

/// One of these Secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnSecret {
    pub name: String,
    /// Only its metadata is compared.
    pub presence: Presence,
    /// A restore has brought it back without its owner, so it counts as drifted.
    pub is_restored: bool,
}

/// A CA that the operator has created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ca {
    pub id: String,
    pub expires: DateTime<Utc>,
    /// Since when clients can get it. This is recorded only for a successor.
    pub published_at: Option<DateTime<Utc>>,
}

/// The certificate that the operator has issued for the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Issued {
    /// The id of its CA.
    pub issuer: String,
    /// The ids of the CAs in the `ca.crt` beside it.
    pub trusted: BTreeSet<String>,
    pub begins: DateTime<Utc>,
    pub expires: DateTime<Utc>,
    /// It has exactly the names that the spec asks for.
    pub has_names: bool,
}
