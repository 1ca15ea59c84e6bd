//! The network access that is in force, and the policy of the proxy that it waits for.

use rivven_fsm::change::{
    CheckingProxy, ClientChecks, Logins, Network, Opening, Revision, common_clients, is_verified,
};

use super::choice::{is_as_strict, is_within};
use super::spec::{Spec, Template};
use super::state::Cluster;
use crate::sequences::catalog::Property::NetworkWaits;
use crate::sequences::run::Checks;

#[derive(Clone, Default)]
pub struct Access {
    /// What is in force instead of the network of the accepted spec.
    pub held: Option<Network>,
    /// What the next write holds, as of the last observation.
    pub desired: Option<Network>,
    /// What the proxy has loaded.
    pub policy: Option<Logins>,
}

fn client_checks(template: Template) -> ClientChecks {
    ClientChecks {
        has_tls: template.owners.pod.certificate > 0,
        has_logins: template.owners.has_logins,
        ..ClientChecks::default()
    }
}

impl Cluster {
    pub fn load_policy(&mut self) {
        self.access.policy = self.history.accepted.as_ref().and_then(|it| it.logins);
    }

    fn running_template(&self) -> Option<Template> {
        self.pod(0)
            .filter(|it| it.is_up())
            .and(self.process(0).template)
    }

    fn opening(&self, accepted: &Spec, in_force: &Spec) -> Opening {
        let is_same = |it: &Spec| {
            (it.logins, it.pod.certificate) == (in_force.logins, in_force.pod.certificate)
        };
        let (seen, mut opening) = (&self.objects, Opening::default());
        opening.is_written = is_same(accepted);
        opening.is_rolled_out = is_verified(
            accepted.release().replicas,
            seen.objects.stateful_set.as_ref(),
            &seen.brokers,
        );
        opening.has_run = is_same(self.history.last_good.as_ref().unwrap_or(accepted));
        opening.is_held = self.access.held.is_some();
        if !self.is_clustered() {
            let proxy = CheckingProxy {
                wanted: client_checks(in_force.template(0)),
                running: self.running_template().map(client_checks),
                wanted_policy: in_force.logins,
                confirmed_policy: self.access.policy,
                written_policy: accepted.logins,
            };
            opening.proxy = Some(proxy);
        }
        opening
    }

    pub fn observe_network(&mut self, checks: &mut Checks) {
        (self.access.desired, self.objects.security.is_access_pending) = (None, false);
        let (Some(accepted), Some(in_force)) = (&self.history.accepted, &self.desired.accepted)
        else {
            return;
        };
        if in_force.logins.is_none() && in_force.pod.certificate == 0 {
            return;
        }
        let opening = self.opening(accepted, in_force);
        if !opening.is_allowed() {
            let (mut held, applied) = (
                in_force.network.clone(),
                self.access.held.as_ref().unwrap_or(&accepted.network),
            );
            held.clients = common_clients(held.clients, applied.clients.clone());
            held.has_external_access &= applied.has_external_access;
            self.access.desired = Some(held).filter(|it| *it != in_force.network);
        }
        self.objects.security.is_access_pending =
            opening.awaits_restart() || self.access.desired.is_some();
        let is_complete =
            opening.is_rolled_out && accepted == in_force && self.access.policy == in_force.logins;
        checks.require_if(
            NetworkWaits,
            is_complete,
            !self.objects.security.is_access_pending,
        );
    }

    pub fn apply_network(&mut self, checks: &mut Checks) {
        if let (Some(before), Some(after)) = (&self.history.accepted, &self.desired.accepted) {
            let old = self.access.held.as_ref().unwrap_or(&before.network);
            let opens = !is_within(self.access.desired.as_ref().unwrap_or(&after.network), old);
            let has_logins = [self.running_template(), self.template]
                .iter()
                .all(|it| it.is_some_and(|it| it.owners.has_logins));
            let enforced = after.logins.filter(|it| !it.is_audited);
            checks.require_if(
                NetworkWaits,
                opens && after.logins.is_some() && !self.is_clustered(),
                has_logins && is_as_strict(self.access.policy, enforced),
            );
        }
        self.access.held = self.access.desired.clone();
    }
}
