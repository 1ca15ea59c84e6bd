//! Who can reach the brokers by a spec, and what the brokers then ask of them.

use std::collections::BTreeSet;

use rivven_fsm::change::{Network, common_clients};
use serde::{Deserialize, Serialize};

use super::cluster::{ExternalAccessSpec, IngressSpec, RivvenClusterSpec};
use crate::annotations::{self, Annotation, Json};

/// The network access that a spec gives.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reach {
    /// The other namespaces that the policy admits to the client port. `None`: every address.
    clients: Option<BTreeSet<String>>,
    external: Option<ExternalAccessSpec>,
    ingress: Option<IngressSpec>,
}

impl Reach {
    /// `closed`: the cluster denies clients that its spec does not list.
    pub(crate) fn of(spec: &RivvenClusterSpec, closed: bool) -> Self {
        let policy = &spec.network_policy;
        let is_listed = policy.clients_from.is_some() || closed && spec.external_access.is_none();
        let listed = spec
            .allowed_namespaces
            .iter()
            .chain(policy.clients_from.iter().flatten());
        Self {
            clients: (policy.enabled && is_listed).then(|| listed.cloned().collect()),
            external: spec.external_access.clone(),
            ingress: spec.ingress.clone(),
        }
    }

    /// Returns the part of this access that the `earlier` one gives too. An external address that both
    /// have stays as it was, because any of its annotations may widen it.
    pub(crate) fn within(self, earlier: Self) -> Self {
        Self {
            clients: common_clients(self.clients, earlier.clients),
            external: self.external.and(earlier.external),
            ingress: self.ingress.and(earlier.ingress),
        }
    }

    pub(crate) fn network(self) -> Network {
        let mut network = Network::default();
        network.clients = self.clients;
        network.has_external_access = self.external.is_some();
        network.has_ingress = self.ingress.is_some();
        network
    }

    pub(crate) fn limited_to(self, network: Network) -> Self {
        Self {
            clients: network.clients,
            external: self.external.filter(|_| network.has_external_access),
            ingress: self.ingress.filter(|_| network.has_ingress),
        }
    }

    /// Changes a spec so that it gives this access.
    pub(crate) fn apply_to(&self, spec: &mut RivvenClusterSpec, closed: bool) {
        spec.external_access.clone_from(&self.external);
        spec.ingress.clone_from(&self.ingress);
        if Self::of(spec, closed) != *self {
            spec.allowed_namespaces.clear();
            spec.network_policy.enabled = self.clients.is_some();
            spec.network_policy.clients_from = self.clients.clone().map(Vec::from_iter);
        }
    }
}

impl RivvenClusterSpec {
    /// Returns true if the brokers refuse a client that has neither a login nor a certificate.
    pub fn authenticates_clients(&self) -> bool {
        self.auth.enforces_logins() || self.tls.is_mutual()
    }

    /// Describes, for `kubectl rivven plan`, each way in which this spec lets more clients in than `before`.
    pub fn wider_access(&self, before: &Self, closed: bool) -> Vec<&'static str> {
        let reach = Reach::of(self, closed);
        let common = reach.clone().within(Reach::of(before, closed));
        let is_mutual = |it: &Self| it.tls.is_mutual();
        let has_logins = |it: &Self| it.auth.enforces_logins();
        let has_rules = |it: &Self| it.auth.enforces_rules();
        let ends = |check: &dyn Fn(&Self) -> bool| check(before) && !check(self);
        let all = [
            (
                ends(&Self::authenticates_clients),
                "Anybody who reaches the broker can connect, and read and write every record.",
            ),
            (
                ends(&has_logins) && is_mutual(self),
                "A client certificate is enough to connect.",
            ),
            (
                ends(&is_mutual) && has_logins(self),
                "A login is enough to connect.",
            ),
            (
                ends(&has_rules) && has_logins(self),
                "Every login may do everything.",
            ),
            (
                ends(&|it| it.tls.enabled),
                "Records are not encrypted on the network.",
            ),
            (
                reach.clients != common.clients,
                "The NetworkPolicy admits more clients.",
            ),
            (
                reach.external != common.external,
                "externalAccess can admit more clients from outside.",
            ),
            (
                reach.ingress != common.ingress,
                "The Ingress can admit more clients to the HTTP API.",
            ),
        ];
        all.into_iter()
            .filter_map(|(is_wider, text)| is_wider.then_some(text))
            .collect()
    }
}

pub(crate) const HELD: Annotation<Json<Reach>> = annotations::HELD_ACCESS.holding();
