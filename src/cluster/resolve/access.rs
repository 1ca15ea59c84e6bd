//! Keeps the network from opening before the brokers check their clients, and notices when logins end.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_broker_client::access::Mode;
use rivven_fsm::change::is_proven;
use rivven_fsm::cluster::Broker;

use crate::annotations::{self, Annotations};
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

pub(crate) fn resolve(
    known: Known<'_>,
    owner: &LiveCluster<'_>,
    brokers: &[Broker],
    in_force: &Revision,
) -> Access {
    let (history, spec, mut access) = (&owner.history, &in_force.spec, Access::default());
    let Some(accepted) = &history.accepted else {
        return access;
    };
    let is_rolled_out = is_proven(accepted.spec.replicas, owner.stateful_set.as_ref(), brokers);
    let has_run = history
        .proven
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
    let is_checked = if in_force.has_proxy() {
        let live = owner.first_pod.as_ref().filter(|it| pod::facts(it).is_up());
        access.is_pending = live
            .as_ref()
            .is_some_and(|it| !has_checks(it, owner.key.name, in_force));
        live.is_some() && !access.is_pending && has_policy(known, owner.key.uid, in_force)
    } else {
        is_rolled_out || held.is_none() && is_same(has_run)
    };
    // Until this spec is written, the next pod would come from another template.
    if !(is_checked && is_same(accepted)) {
        let wanted = Reach::of(spec, owner.closed);
        let applied = held.unwrap_or_else(|| Reach::of(&accepted.spec, owner.closed));
        access.held = Some(wanted.clone().within(applied)).filter(|it| *it != wanted);
    }
    access
}

fn has_checks(live: &Pod, cluster: &str, in_force: &Revision) -> bool {
    let (served, wanted) = (
        proxy_tls(live).unwrap_or_default(),
        in_force.spec.tls.resolved(cluster),
    );
    (served.enabled || !wanted.enabled)
        && (wanted.client_ca_secret_name.is_none()
            || served.client_ca_secret_name == wanted.client_ca_secret_name)
        && (live.annotations().has(annotations::LOGINS) || !in_force.proxy_checks_logins())
}

/// The mode and the rules change without a restart. The written policy is the proxy's next one.
fn has_policy(known: Known<'_>, uid: &str, in_force: &Revision) -> bool {
    let auth = &in_force.spec.auth;
    if !in_force.proxy_checks_logins() || auth.is_audited() || known.plan_only {
        return true;
    }
    known
        .memory
        .get(uid, |state| state.access.clone())
        .is_some_and(|access| {
            [&access.confirmed, &access.written].into_iter().all(|it| {
                it.as_ref().is_some_and(|it| {
                    it.policy.mode == Mode::Enforce && (it.policy.rules || !auth.rbac.enabled)
                })
            })
        })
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
