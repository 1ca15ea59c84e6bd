//! What a cluster's spec asks of the proxy in front of a released broker.

use std::borrow::Cow;

use rivven_contract::pattern::matches;
use rivven_contract::versions::NEWEST;
use rivven_fsm::cluster::Capabilities;

use super::cluster::RivvenClusterSpec;
use super::quota::NamespaceQuota;
use super::security::{AuthMechanism, RbacSpec};
use crate::broker::capabilities::{may_need_workarounds, proxy_knows_protocol};
use crate::names;

impl RivvenClusterSpec {
    /// The quota of a guest namespace, if it limits anything.
    pub fn quota_of(&self, guest: &str) -> Option<NamespaceQuota> {
        let all = &self.namespace_quotas;
        let quota = all.get(guest).or(all.get(names::EVERY_NAMESPACE))?;
        (*quota != NamespaceQuota::default()).then_some(*quota)
    }

    /// Returns true if the spec requires a proxy.
    pub(crate) fn has_proxy(&self, broker: Capabilities) -> bool {
        self.tls.enabled && broker.uses_tls_proxy()
            || self.requests_proxy() && self.proxy_can_protect(broker)
            || self.proxy_checks_logins(broker)
    }

    pub(crate) fn requests_proxy(&self) -> bool {
        self.sidecars.as_ref().is_some_and(|it| {
            it.proxy_enabled || it.proxy_refuses_transactions || it.proxy_enforces_max_message_bytes
        })
    }

    pub(crate) fn disables_proxy(&self) -> bool {
        self.sidecars.as_ref().is_some_and(|it| it.proxy_disabled)
    }

    /// Returns true if the broker gets a proxy that nobody asked for.
    pub(crate) fn has_default_proxy(&self, broker: Capabilities) -> bool {
        self.proxy_can_protect(broker) && !self.has_proxy(broker) && !self.disables_proxy()
    }

    /// Returns true if the broker may be one whose faults the proxy knows. The proxy asks it.
    pub(crate) fn proxy_can_protect(&self, broker: Capabilities) -> bool {
        broker.uses_tls_proxy() && !broker.auth && may_need_workarounds(self.release())
    }

    /// Returns true if a proxy could decode the requests to this broker.
    pub(crate) fn proxy_can_inspect(&self, broker: Capabilities) -> bool {
        broker.uses_tls_proxy() && !broker.auth && proxy_knows_protocol(self.release())
    }

    pub(crate) fn proxy_checks_logins(&self, broker: Capabilities) -> bool {
        self.auth.needs_logins() && self.proxy_can_inspect(broker)
    }

    /// Returns what is wrong with `auth` for this broker. `has_open_clients`: the broker already runs,
    /// and no proxy checks its logins.
    pub(crate) fn login_problems(
        &self,
        broker: Capabilities,
        has_open_clients: bool,
    ) -> Vec<String> {
        let (auth, by_proxy) = (&self.auth, self.proxy_checks_logins(broker));
        let by_broker = auth.enabled && broker.auth;
        let is_scram = auth.mechanism == Some(AuthMechanism::Scram);
        let problems: [(bool, &str); _] = [
            // Such a spec can be stored as refused, so this also keeps an upgrade from applying it.
            (
                by_proxy && has_open_clients && auth.mode.is_none(),
                "auth.mode: this cluster is running, and its clients would be locked out; set it to Audit until they log in, or to Enforce to refuse them now",
            ),
            (
                auth.enabled && auth.is_audited() && !by_proxy,
                &format!(
                    "auth.mode: Audit needs Rivven {NEWEST}, and mechanism scram or rbac.enabled; remove it"
                ),
            ),
            (
                auth.enabled && auth.audits_rules() && !(by_proxy && auth.has_rules()),
                &format!(
                    "auth.mode: AuditRules needs Rivven {NEWEST} and rbac.enabled; set those, or remove it"
                ),
            ),
            (
                by_broker && !auth.rbac.names.is_empty(),
                &format!("auth.rbac.names: needs Rivven {NEWEST}; remove it"),
            ),
            (
                by_broker && is_scram && auth.scram_secret_name.is_none(),
                "auth.mechanism: scram needs auth.scramSecretName, because this broker version checks logins itself",
            ),
            (
                by_broker && auth.has_rules() && auth.rbac.config_map_name.is_none(),
                "auth.rbac: needs auth.rbac.configMapName, because this broker version checks logins itself",
            ),
            (
                self.requests_proxy() && !self.proxy_can_protect(broker),
                &format!(
                    "sidecars.proxyEnabled, proxyRefusesTransactions, proxyEnforcesMaxMessageBytes: the proxy knows the protocol of Rivven {NEWEST} only; set version to that, or remove them to run without its protection"
                ),
            ),
            (
                self.disables_proxy() && self.has_proxy(broker),
                "sidecars.proxyDisabled: tls, auth, proxyEnabled, proxyRefusesTransactions or proxyEnforcesMaxMessageBytes needs the proxy; remove it",
            ),
        ];
        let found = problems.into_iter().filter(|(is_wrong, _)| *is_wrong);
        found.map(|(_, problem)| problem.to_owned()).collect()
    }
}

impl RbacSpec {
    /// Returns true if another namespace may use this name, or every name that this pattern matches.
    pub(crate) fn gives(&self, namespace: &str, name: &str) -> bool {
        // Only a `*` of the given pattern can match a `*` of `name`.
        self.names_of(namespace).iter().any(|it| matches(it, name))
    }

    /// The patterns of the names that another namespace may use.
    pub(crate) fn names_of(&self, namespace: &str) -> Cow<'_, [String]> {
        match self.names.get(namespace) {
            Some(given) => given.into(),
            None => vec![format!("{namespace}.*")].into(),
        }
    }
}
