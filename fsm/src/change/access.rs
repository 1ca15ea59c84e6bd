//! Who may reach a broker, and what it then asks of them.

use std::collections::BTreeSet;

/// Every namespace, in a list of clients.
const EVERY_NAMESPACE: &str = "*";

/// The network access that a spec gives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// The other namespaces that may connect. `None`: every address.
    pub clients: Option<BTreeSet<String>>,
    pub has_external_access: bool,
    pub has_ingress: bool,
}

impl Network {
    pub(super) fn within(self, other: Self) -> Self {
        Self {
            clients: common_clients(self.clients, other.clients),
            has_external_access: self.has_external_access && other.has_external_access,
            has_ingress: self.has_ingress && other.has_ingress,
        }
    }
}

/// Returns the clients that both lists admit.
pub fn common_clients(
    one: Option<BTreeSet<String>>,
    other: Option<BTreeSet<String>>,
) -> Option<BTreeSet<String>> {
    match (one, other) {
        (Some(one), Some(other)) if other.contains(EVERY_NAMESPACE) => Some(one),
        (Some(one), Some(other)) if one.contains(EVERY_NAMESPACE) => Some(other),
        (Some(one), Some(other)) => Some(&one & &other),
        (one, other) => one.or(other),
    }
}

/// The logins that a spec asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Logins {
    /// Clients log in with a certificate, and not with a password.
    pub by_certificate: bool,
    pub has_rules: bool,
    /// Requests without a login or a right are only counted.
    pub is_audited: bool,
}

impl Logins {
    /// Returns the stricter of each setting, if both have the same mechanism.
    pub(super) fn and(self, other: Self) -> Option<Self> {
        (self.by_certificate == other.by_certificate).then_some(Self {
            by_certificate: self.by_certificate,
            has_rules: self.has_rules || other.has_rules,
            is_audited: self.is_audited && other.is_audited,
        })
    }
}
