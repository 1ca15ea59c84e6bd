//! Keeps the network from opening before the brokers check their clients, and notices when logins end.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_broker_client::access::{Mode, Policy};
use rivven_fsm::change::{CheckingProxy, ClientChecks, Logins, Opening, is_verified};

use super::workload::BrokerPods;
use crate::annotations::{self, Annotations};
use crate::api::TlsSpec;
use crate::api::reach::{HELD, Reach};
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::revision::Revision;
use crate::k8s::pod;
use crate::observer::Known;
use crate::shared::certificate::proxy_tls;

#[derive(Default)]
pub(crate) struct Access {
    /// The network access to render, if it is narrower than that of the spec in force.
    pub(crate) held: Option<Reach>,
    /// The running broker lacks the TLS or the logins of the spec in force.
    pub(crate) is_pending: bool,
    pub logins_ended: Option<i64>,
}

pub(crate) fn resolve(pods: &BrokerPods<'_>, in_force: &Revision) -> Access {
    let (known, owner, brokers) = (pods.known, pods.live, &pods.reports.brokers);
    let (history, spec, mut access) = (&owner.history, &in_force.spec, Access::default());
    let Some(accepted) = &history.accepted else {
        return access;
    };
    let is_rolled_out = is_verified(accepted.spec.replicas, owner.stateful_set.as_ref(), brokers);
    let has_run = history
        .last_good
        .as_ref()
        .filter(|_| !is_rolled_out)
        .unwrap_or(accepted);
    if !in_force.has_logins() {
        let now = owner
            .cluster
            .metadata
            .generation
            .filter(|_| has_run.has_logins());
        access.logins_ended = owner.recorded(annotations::LOGINS_ENDED).or(now);
    }
    if !spec.tls.enabled && !spec.auth.enabled {
        return access;
    }
    let held = owner.recorded(HELD);
    let is_same = |other: &Revision| (&other.spec.tls, &other.spec.auth) == (&spec.tls, &spec.auth);
    let opening = Opening {
        is_written: is_same(accepted),
        is_rolled_out,
        has_run: is_same(has_run),
        is_held: held.is_some(),
        proxy: in_force.has_proxy().then(|| proxy(known, owner, in_force)),
    };
    access.is_pending = opening.awaits_restart();
    if !opening.is_allowed() {
        let wanted = Reach::of(spec);
        let applied = held.unwrap_or_else(|| Reach::of(&accepted.spec));
        access.held = Some(wanted.clone().within(applied)).filter(|it| *it != wanted);
    }
    access
}

fn proxy(known: Known<'_>, owner: &LiveCluster<'_>, in_force: &Revision) -> CheckingProxy {
    let spec = &in_force.spec;
    let has_logins = in_force.proxy_checks_logins();
    let live = owner.first_pod.as_ref().filter(|it| pod::facts(it).is_up());
    let access = known.memory.get(owner.key.uid, |it| it.access.clone());
    let access = access.as_deref();
    let loaded = |it: &Policy| policy(it.mode != Mode::Enforce, it.rules);
    CheckingProxy {
        wanted: checks(&spec.tls.resolved(owner.key.name), has_logins),
        running: live.map(|it| {
            let has_logins = it.annotations().has(annotations::LOGINS);
            checks(&proxy_tls(it).unwrap_or_default(), has_logins)
        }),
        // A plan asks no proxy for its policy.
        wanted_policy: (has_logins && !known.plan_only)
            .then(|| policy(spec.auth.is_audited(), spec.auth.enforces_rules())),
        confirmed_policy: access.and_then(|it| Some(loaded(&it.confirmed.as_ref()?.policy))),
        written_policy: access.and_then(|it| Some(loaded(&it.written.as_ref()?.policy))),
    }
}

fn checks(tls: &TlsSpec, has_logins: bool) -> ClientChecks {
    ClientChecks {
        has_tls: tls.enabled,
        client_ca: tls.client_ca_secret_name.clone(),
        has_logins,
    }
}

const fn policy(is_audited: bool, has_rules: bool) -> Logins {
    Logins {
        by_certificate: false,
        has_rules,
        is_audited,
    }
}

impl Access {
    pub(crate) fn annotate(&self, object: &mut ObjectMeta) {
        object.store_any(HELD, self.held.as_ref());
        object.store_any(annotations::LOGINS_ENDED, self.logins_ended.as_ref());
    }

    /// Returns the command that confirms the end of logins, until a person has run it.
    pub(crate) fn confirmation(&self, owner: &LiveCluster<'_>) -> Option<String> {
        let (id, key) = (
            self.logins_ended
                .filter(|it| !owner.has_confirmed_open(*it))?,
            owner.key,
        );
        Some(format!(
            "kubectl annotate rivvencluster {} -n {} --overwrite {}={id}",
            key.name,
            key.namespace,
            annotations::CONFIRM_OPEN
        ))
    }
}
