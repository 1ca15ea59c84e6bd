//! Decides when the network may open: only once the running brokers check their clients as the spec asks.

use super::access::Logins;

/// What a proxy asks of its clients. Only a new pod changes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientChecks {
    pub has_tls: bool,
    /// The Secret with the CA of the clients' certificates.
    pub client_ca: Option<String>,
    pub has_logins: bool,
}

/// The proxy that checks the clients of a single broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckingProxy {
    /// What the spec in force asks for.
    pub wanted: ClientChecks,
    /// `None`: its pod is not up.
    pub running: Option<ClientChecks>,
    /// The mode and the rules of the spec in force. They change without a restart.
    pub wanted_policy: Option<Logins>,
    /// The policy that the proxy has confirmed.
    pub confirmed_policy: Option<Logins>,
    /// The policy that it loads next.
    pub written_policy: Option<Logins>,
}

/// What is known of a cluster whose spec in force asks for TLS or logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Opening {
    /// The written pod template has these settings of TLS and logins, and so will the next pod.
    pub is_written: bool,
    /// Every broker is available on that template.
    pub is_rolled_out: bool,
    /// The last spec on which every broker was available had these settings.
    pub has_run: bool,
    /// The network is narrower than the accepted spec says.
    pub is_held: bool,
    /// `None`: the brokers check their clients themselves.
    pub proxy: Option<CheckingProxy>,
}

impl Opening {
    /// Whether the network may become wider than it is. It may always become narrower.
    pub fn is_allowed(&self) -> bool {
        let is_checked = match &self.proxy {
            Some(proxy) => proxy.has_checks() == Some(true) && proxy.has_policy(),
            None => self.is_rolled_out || self.has_run && !self.is_held,
        };
        self.is_written && is_checked
    }

    /// Whether a running proxy lacks the TLS or the logins of the spec in force.
    pub fn awaits_restart(&self) -> bool {
        self.proxy.as_ref().and_then(CheckingProxy::has_checks) == Some(false)
    }
}

impl CheckingProxy {
    fn has_checks(&self) -> Option<bool> {
        let (running, wanted) = (self.running.as_ref()?, &self.wanted);
        Some(
            (running.has_tls || !wanted.has_tls)
                && (running.client_ca == wanted.client_ca || wanted.client_ca.is_none())
                && (running.has_logins || !wanted.has_logins),
        )
    }

    fn has_policy(&self) -> bool {
        let Some(wanted) = self.wanted_policy.filter(|it| !it.is_audited) else {
            return true;
        };
        let is_enough = |it: Logins| !it.is_audited && (it.has_rules || !wanted.has_rules);
        self.confirmed_policy.is_some_and(is_enough) && self.written_policy.is_some_and(is_enough)
    }
}
