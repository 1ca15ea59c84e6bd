//! What the brokers serve, and the CA that the operator keeps for them.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};

use super::objects::Presence;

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

impl OwnSecret {
    /// A Secret that was not restored.
    pub const fn new(name: String, presence: Presence) -> Self {
        Self {
            name,
            presence,
            is_restored: false,
        }
    }
}

impl OwnCa {
    /// Secrets that have no content yet.
    pub const fn new(ca_secret: OwnSecret, certificate_secret: OwnSecret) -> Self {
        Self {
            ca_secret,
            certificate_secret,
            cas: Vec::new(),
            certificate: None,
            recorded: None,
            published: BTreeSet::new(),
        }
    }
}
