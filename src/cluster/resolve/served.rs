//! Finds the certificate that the running pods serve. It differs from that of the spec in force until
//! they have restarted, which can take days.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::certificate::Validity;
use rivven_fsm::cluster::Tls;

use super::certificate;
use super::workload::BrokerPods;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenClusterSpec, TlsSpec};
use crate::broker::tls::disbelief;
use crate::cluster::ca;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::render::{self, Material};
use crate::k8s::pod;
use crate::names;
use crate::shared::accepted_spec;
use crate::shared::brokers::broker_pod;
use crate::shared::certificate::{ProxyCertificate, proxy_tls};

type Expiries = BTreeMap<String, DateTime<Utc>>;

const EXPIRIES: Annotation<Json<Expiries>> = annotations::CERTIFICATE_EXPIRIES.holding();
const SETTINGS: Annotation<Json<TlsSpec>> = annotations::SERVED_TLS.holding();

/// What the running pods serve. Without a pod, it is what the next one will.
pub(crate) struct Served {
    material: Option<Material>,
    /// The settings of the only broker, if they are not those of the spec in force.
    outdated: Option<TlsSpec>,
    /// Brokers without a proxy keep the certificate of their start, which no object has any more.
    earlier_expiries: Expiries,
    /// When a CA was replaced, until the cluster records that. Publishing the new CA removes the evidence, and
    /// the write to the cluster can fail, so the ConfigMap gets this time together with the new CA.
    unrecorded_replacement: Option<DateTime<Utc>>,
    pub(crate) validity: Option<Validity>,
    pub(crate) facts: Tls,
}

impl Served {
    pub(crate) fn of(
        pods: &BrokerPods<'_>,
        in_force: &RivvenClusterSpec,
        proxy: Option<&ProxyCertificate>,
    ) -> Self {
        let (live, now) = (pods.live, pods.now);
        let verdict = pods.certificate(in_force);
        let mut served = Self {
            material: verdict.material.clone(),
            outdated: None,
            earlier_expiries: Expiries::new(),
            unrecorded_replacement: None,
            validity: verdict.validity.clone(),
            facts: Tls::default(),
        };
        served.facts.next_pod_can_serve = verdict.unusable.is_none();
        served.facts.ca_replaced_at = live.cluster.annotations().load(annotations::CA_REPLACED);
        match &live.first_pod {
            Some(pod) if !pod.annotations().has(annotations::CERTIFICATE_HASH) => {
                served.add_proxy(pods, &in_force.tls, pod, proxy);
            }
            _ if in_force.tls.enabled => served.add_brokers(pods),
            _ => {}
        }
        let settings = served.outdated.as_ref().unwrap_or(&in_force.tls);
        let mut is_replaced = false;
        if let Some((old, new)) = published(live, settings).zip(served.material.as_mut()) {
            let internal = names::host(
                live.key.name,
                live.key.namespace,
                0,
                &pods.known.settings.domain,
            );
            let name = old.server_name.as_ref().unwrap_or(&internal);
            // Clients get a new name only after the broker serves the new certificate, so the old name stays if it can.
            let loses_name = covers(&old, name) && !covers(new, name);
            new.server_name = old.server_name.clone().filter(|_| covers(new, name));
            is_replaced = loses_name || is_ca_replaced(&old, new, settings, &internal, now);
        }
        served.unrecorded_replacement = live
            .own_map()
            .and_then(|it| it.annotations().load(annotations::CA_REPLACED))
            .or(is_replaced.then_some(now))
            .filter(|_| served.facts.ca_replaced_at.is_none());
        served.facts.is_ca_replaced = served.unrecorded_replacement.is_some();
        served
    }

    /// For a pod whose proxy terminates TLS, or that serves plaintext.
    fn add_proxy(
        &mut self,
        pods: &BrokerPods<'_>,
        in_force: &TlsSpec,
        pod: &Pod,
        proxy: Option<&ProxyCertificate>,
    ) {
        let (live, key, now) = (pods.live, pods.live.key, pods.now);
        let settings = proxy_tls(pod).unwrap_or_default();
        self.outdated = Some(settings.clone()).filter(|it| *it != in_force.resolved(key.name));
        let needs_new_proxy = proxy.is_some_and(|it| it.for_newer_proxy.is_some());
        if self.outdated.is_some() || needs_new_proxy {
            let loaded = proxy.and_then(|it| it.certificate.as_deref());
            self.material = loaded
                .map(|it| certificate::material(it, true))
                .or_else(|| render::tls::published(live.own_map().filter(|_| settings.enabled)?));
            // Only the spec knows whether an issuer renews the Secret.
            let mut specs = live.specs().map(|(spec, _)| &spec.tls);
            let tls = specs
                .find(|it| it.resolved(key.name) == settings)
                .unwrap_or(&settings);
            self.validity = self
                .material
                .as_ref()
                .map(|it| certificate::validity(key.name, tls, it, loaded, now));
        }
        let Some(validity) = &mut self.validity else {
            return;
        };
        if needs_new_proxy {
            validity.problem = Some(format!(
                "the running proxy is too old for the certificate in Secret {}, which lacks the internal name, and serves the previous one; a restart replaces it: {}",
                validity.secret,
                names::restart_command(key.namespace, key.name)
            ));
        }
        let has_expired = match proxy.and_then(|it| it.status.expires) {
            // The proxy has loaded a certificate that the operator has never seen.
            Some(expires) if validity.expires != Some(expires) => {
                *validity.expires.insert(expires) < now
            }
            _ => self.has_expired(now),
        };
        if has_expired {
            self.add_expired(pod);
        }
    }

    /// For brokers that terminate TLS themselves.
    fn add_brokers(&mut self, pods: &BrokerPods<'_>) {
        let (live, now) = (pods.live, pods.now);
        let recorded = live
            .own_map()
            .and_then(|it| it.annotations().load(EXPIRIES));
        let mut known = recorded.unwrap_or_default();
        if let Some(last) = certificate::in_use(live)
            && let Some(expires) = last.presented(false).and_then(|it| it.expires())
        {
            // The ConfigMap is written before the StatefulSet, so a record is more reliable.
            known.entry(last.hash).or_insert(expires);
        }
        let has_current_expired = self.has_expired(now);
        let brokers = pods.reports.brokers.iter();
        for pod in brokers.filter_map(|it| broker_pod(pods.known.caches, live.key, it.ordinal)) {
            let hash = pod.annotations().load(annotations::CERTIFICATE_HASH);
            let has_expired = if hash == self.material.as_ref().map(|it| &it.hash) {
                has_current_expired
            } else if let Some((hash, expires)) = hash.and_then(|it| known.get_key_value(it)) {
                self.earlier_expiries.insert(hash.clone(), *expires);
                *expires < now
            } else {
                false
            };
            if has_expired {
                self.add_expired(&pod);
            }
        }
        if let Some(validity) = &mut self.validity {
            validity.expires = self
                .earlier_expiries
                .values()
                .copied()
                .chain(validity.expires)
                .min();
        }
    }

    fn has_expired(&self, now: DateTime<Utc>) -> bool {
        let presented = self.material.as_ref().and_then(|it| it.presented(false));
        presented.is_some_and(|it| it.has_expired(now))
    }

    fn add_expired(&mut self, pod: &Pod) {
        let pod = pod::facts(pod);
        if pod.is_up() {
            self.facts.expired_pods.insert(pod.uid);
        }
    }

    /// Makes the desired objects describe what is served, because all clients take their CA from there.
    pub(super) fn publish(&self, objects: &mut render::Objects, input: &render::Input<'_>) {
        if self.material.as_ref() != input.certificate {
            objects.publish(input, self.material.as_ref());
        }
        let metadata = &mut objects.config_map.metadata;
        if let Some(at) = self.unrecorded_replacement {
            metadata.store(annotations::CA_REPLACED, &(at, SecondsFormat::Secs));
        }
        metadata.store_any(SETTINGS, self.outdated.as_ref());
        metadata.store_any(
            EXPIRIES,
            Some(&self.earlier_expiries).filter(|it| !it.is_empty()),
        );
    }
}

/// Returns the certificate in the live ConfigMap, if it is from the Secrets of these settings.
fn published(live: &LiveCluster<'_>, settings: &TlsSpec) -> Option<Material> {
    let map = live.own_map().filter(|_| settings.enabled)?;
    let source = match map.annotations().load(SETTINGS) {
        Some(served) => served,
        None => accepted_spec::of_cluster(map.annotations())?
            .tls
            .resolved(live.key.name),
    };
    render::tls::published(map).filter(|_| source == settings.resolved(live.key.name))
}

fn covers(certificate: &Material, name: &str) -> bool {
    certificate
        .presented(false)
        .is_some_and(|it| it.covers(name))
}

/// Whether a change of the Secrets has locked out clients that could connect before. An edit of the spec
/// does not count, and neither does the operator's CA, which is replaced at once only after a confirmation.
fn is_ca_replaced(
    old: &Material,
    new: &Material,
    settings: &TlsSpec,
    internal: &str,
    now: DateTime<Utc>,
) -> bool {
    if old.authorities == new.authorities || ca::ids(&old.authorities) != ca::ids(&new.authorities)
    {
        return false;
    }
    let [before, after] = [old, new].map(|it| ca::public_keys(&it.authorities));
    let has_swapped_cas = !before.is_subset(&after) && !after.is_subset(&before);
    let is_distrusted = new.presented(false).is_some_and(|it| {
        disbelief(&old.authorities, &new.shown, &it.server_name(internal), now).is_some()
    });
    is_distrusted || (settings.is_mutual() && has_swapped_cas)
}
