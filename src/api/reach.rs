//! Who can reach the brokers by a spec, and what the brokers then ask of them.

use std::collections::BTreeSet;

use ipnet::IpNet;
use rivven_fsm::change::{Network, common_clients};
use rivven_fsm::cluster::Exposure;
use serde::{Deserialize, Serialize};

use super::cluster::{
    ExternalAccessSpec, IngressSpec, NetworkPolicySpec, RivvenCluster, RivvenClusterSpec,
};
use super::common::is_false;
use crate::annotations::{self, Annotation, Json};

/// The network access that a spec gives.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reach {
    /// The other namespaces that the policy admits to the client port. `None`: every address.
    clients: Option<BTreeSet<String>>,
    external: Option<ExternalAccessSpec>,
    ingress: Option<IngressSpec>,
    /// The external Services keep their addresses, but lead to no broker.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) is_blocked: bool,
}

impl Reach {
    pub(crate) fn of(spec: &RivvenClusterSpec) -> Self {
        let policy = &spec.network_policy;
        let listed = spec
            .allowed_namespaces
            .iter()
            .chain(policy.clients_from.iter().flatten());
        Self {
            clients: (policy.enabled && spec.lists_clients()).then(|| listed.cloned().collect()),
            external: spec.external_access.clone(),
            ingress: spec.ingress.clone(),
            is_blocked: spec.blocks_external_access(),
        }
    }

    /// Returns the part of this access that the `earlier` one gives too. An external address that both
    /// have stays as it was, because any of its annotations may widen it.
    pub(crate) fn within(self, earlier: Self) -> Self {
        let external = self.external.and(earlier.external);
        Self {
            clients: common_clients(self.clients, earlier.clients),
            is_blocked: external.is_some() && (self.is_blocked || earlier.is_blocked),
            external,
            ingress: self.ingress.and(earlier.ingress),
        }
    }

    pub(crate) fn network(self) -> Network {
        Network {
            clients: self.clients,
            has_external_access: self.external.is_some(),
            has_ingress: self.ingress.is_some(),
        }
    }

    /// Gives a spec the `newer` policy, and of its own access only what `network` has.
    pub(crate) fn narrow(
        spec: &mut RivvenClusterSpec,
        newer: &NetworkPolicySpec,
        network: Network,
    ) {
        let own = Self::of(spec);
        let reach = Self {
            clients: network.clients,
            external: own.external.filter(|_| network.has_external_access),
            ingress: own.ingress.filter(|_| network.has_ingress),
            is_blocked: own.is_blocked && network.has_external_access,
        };
        spec.network_policy.clone_from(newer);
        reach.apply_to(spec);
    }

    /// Changes a spec so that it gives this access, except that it may not block the external Services.
    pub(crate) fn apply_to(&self, spec: &mut RivvenClusterSpec) {
        spec.external_access.clone_from(&self.external);
        spec.ingress.clone_from(&self.ingress);
        if Self::of(spec).clients != self.clients {
            spec.allowed_namespaces.clear();
            spec.network_policy.enabled = self.clients.is_some();
            spec.network_policy.clients_from = self.clients.clone().map(Vec::from_iter);
        }
    }
}

fn canonical(range: IpNet) -> IpNet {
    let range = range.trunc();
    let address = range.addr().to_canonical();
    // A mapped address loses the first 96 bits of its prefix.
    let lost_bits = if address == range.addr() { 0 } else { 96 };
    IpNet::new(address, range.prefix_len() - lost_bits).unwrap_or(range)
}

impl ExternalAccessSpec {
    /// Returns the same ranges without host bits, leading zeros and mapped addresses, which Kubernetes 1.36 refuses.
    pub(crate) fn canonical_source_ranges(&self) -> Vec<String> {
        let ranges = self.load_balancer_source_ranges.iter();
        ranges
            .map(|text| {
                text.parse()
                    .map_or_else(|_| text.clone(), |it| canonical(it).to_string())
            })
            .collect()
    }

    fn restricts_addresses(&self) -> bool {
        let ranges = &self.load_balancer_source_ranges;
        let is_narrow = |range: &String| {
            range
                .parse::<IpNet>()
                .is_ok_and(|it| canonical(it).prefix_len() > 0)
        };
        !ranges.is_empty() && ranges.iter().all(is_narrow)
    }
}

impl RivvenClusterSpec {
    /// Returns what stands between outside clients and brokers that require no login, unless the spec says who may
    /// connect without one. The network policy does not count, because many network plugins enforce none.
    pub fn exposure(&self) -> Option<Exposure> {
        let external = self.external_access.as_ref()?;
        if self.authenticates_clients() || external.without_login {
            None
        } else if self.auth.enabled || external.restricts_addresses() {
            Some(Exposure::Outside)
        } else {
            Some(Exposure::Blocked)
        }
    }

    pub(crate) fn blocks_external_access(&self) -> bool {
        self.exposure() == Some(Exposure::Blocked)
    }

    /// Returns true if the policy admits only some namespaces. It cannot while external clients may connect, because
    /// they have no namespace, and their addresses are unknown.
    pub(crate) fn lists_clients(&self) -> bool {
        self.network_policy.clients_from.is_some()
            || self.external_access.is_none()
            || self.blocks_external_access()
    }

    /// Returns true if the brokers refuse a client that has neither a login nor a certificate.
    pub fn authenticates_clients(&self) -> bool {
        self.auth.enforces_logins() || self.tls.is_mutual()
    }
}

impl RivvenCluster {
    /// Describes, for `kubectl rivven plan`, each way in which this spec lets more clients in than `before`.
    pub fn wider_access(&self, before: &Self) -> Vec<&'static str> {
        let reach = Reach::of(&self.spec);
        let common = reach.clone().within(Reach::of(&before.spec));
        let is_mutual = |it: &Self| it.spec.tls.is_mutual();
        let has_logins = |it: &Self| it.spec.auth.enforces_logins();
        // A manifest lacks the annotation that decides the default.
        let has_rules = |it: &Self| {
            it.spec
                .auth
                .with_defaults(before.has_new_defaults())
                .enforces_rules()
        };
        let ends = |check: &dyn Fn(&Self) -> bool| check(before) && !check(self);
        let all = [
            (
                ends(&|it| it.spec.authenticates_clients()),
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
                ends(&|it| it.spec.tls.enabled),
                "Records are not encrypted on the network.",
            ),
            (
                reach.clients != common.clients,
                "The NetworkPolicy admits more clients.",
            ),
            (
                !reach.is_blocked && (common.is_blocked || reach.external != common.external),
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
