//! Checks the certificate that a spec names, and compares it with that of the running brokers.

use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::certificate::Validity;
use rivven_fsm::cluster::OwnCa;
use rivven_fsm::cluster::plan::own_ca;
use rivven_fsm::facts::Prerequisite;

use crate::annotations::{self, Annotations};
use crate::api::TlsSpec;
use crate::broker::{Certificate, tls};
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::render::{self, Material};
use crate::cluster::revision::Revision;
use crate::k8s::stateful_set;
use crate::names;
use crate::shared::certificate::{SecretError, proxy_tls};

/// A certificate that expires within this time is reported.
const EXPIRY_WARNING: TimeDelta = TimeDelta::days(14);

/// The certificate of a spec, and whether brokers may be restarted onto it.
#[derive(Default)]
pub(crate) struct Verdict {
    /// The certificate to render: the one in use, if the spec's is unusable. `None`: there is neither.
    pub(crate) material: Option<Material>,
    pub(crate) unusable: Option<Unusable>,
    /// The certificate expires soon, and the spec names no issuer to renew it.
    pub(crate) ends_soon: bool,
    /// The dates of `material`, and whether its Secret still exists.
    pub(crate) validity: Option<Validity>,
}

/// Why no broker may start with the certificate of a spec.
pub(crate) enum Unusable {
    /// An issuer or the operator has yet to provide it.
    NotIssued(String),
    Invalid(String),
    /// Brokers with the old and the new certificate would not trust each other.
    NotTrusted(String),
    /// A Secret is missing or unreadable.
    Missing(Prerequisite),
}

impl Verdict {
    /// Returns what the StatefulSet waits for, because there is no certificate to render.
    pub(crate) fn awaited(&self) -> Option<String> {
        match (&self.unusable, &self.material) {
            (Some(Unusable::NotIssued(why)), None) => Some(why.clone()),
            _ => None,
        }
    }
}

/// Checks the certificates of a cluster's specs.
pub(crate) struct Checker<'a> {
    pub live: &'a LiveCluster<'a>,
    pub domain: &'a str,
    pub own_ca: Option<&'a OwnCa>,
    pub has_pods: bool,
    pub now: DateTime<Utc>,
}

type Read = Result<Arc<Certificate>, SecretError>;

impl Checker<'_> {
    /// `read` is `None` for a spec without TLS.
    pub(crate) fn verdict(&self, revision: &Revision, read: Option<&Read>) -> Verdict {
        let Some(read) = read else {
            return Verdict::default();
        };
        let tls = &revision.spec.tls;
        let mut verdict = match self.usable(revision, read) {
            Ok(certificate) => Verdict {
                material: Some(material(certificate, revision.has_proxy())),
                ends_soon: tls.issuer_ref.is_none()
                    && certificate.public().has_expired(self.now + EXPIRY_WARNING),
                ..Verdict::default()
            },
            Err(unusable) => Verdict {
                material: in_use(self.live),
                unusable: Some(unusable),
                ..Verdict::default()
            },
        };
        let Some(material) = &verdict.material else {
            return verdict;
        };
        let mut validity = validity(
            self.live.key.name,
            tls,
            material,
            read.as_deref().ok(),
            self.now,
        );
        let is_issued_again = matches!(self.own_ca_delay(tls), Some(Unusable::NotIssued(_)))
            && !self.live.cluster.spec.paused;
        // It may be the Secret of the clients' CA.
        if let Err(SecretError::Missing(secret)) = read
            && !is_issued_again
        {
            validity.secret.clone_from(secret);
            validity.deleted = true;
        }
        verdict.validity = Some(validity);
        verdict
    }

    fn usable<'r>(&self, revision: &Revision, read: &'r Read) -> Result<&'r Certificate, Unusable> {
        let tls = &revision.spec.tls;
        if let Some(delay) = self.own_ca_delay(tls) {
            return Err(delay);
        }
        // A refused first spec gets no Certificate, so the issuer would never replace what an earlier cluster left.
        let invalid = if tls.issuer_ref.is_some() && self.live.history.accepted.is_none() {
            Unusable::NotIssued
        } else {
            Unusable::Invalid
        };
        let certificate = read.as_deref().map_err(|error| match error {
            SecretError::Invalid(why) => invalid(why.clone()),
            _ if tls.issuer_ref.is_some() => Unusable::NotIssued(error.message()),
            SecretError::Missing(name) if tls.client_ca_secret_name.as_ref() == Some(name) => {
                Unusable::Missing(error.prerequisite("tls.clientCaSecretName"))
            }
            // No client trusts a CA yet.
            SecretError::Missing(_)
                if self.live.own_set().is_none() && self.live.own_map().is_none() =>
            {
                let field = "tls.certSecretName (remove it to use the operator's CA)";
                Unusable::Missing(error.prerequisite(field))
            }
            SecretError::Missing(_) => Unusable::Missing(error.prerequisite("tls.certSecretName")),
            _ => Unusable::Missing(error.prerequisite("tls")),
        })?;
        if let Some(why) = self
            .problem(revision, certificate)
            .or_else(|| self.new_defect(tls, certificate))
        {
            let secret = tls.secret(self.live.key.name).unwrap_or_default();
            return Err(invalid(format!("Secret {secret}: {why}")));
        }
        match self.trust_error(revision, certificate) {
            Some(why) => Err(Unusable::NotTrusted(why)),
            None => Ok(certificate),
        }
    }

    /// Returns why the operator's CA has no certificate for these settings.
    fn own_ca_delay(&self, tls: &TlsSpec) -> Option<Unusable> {
        let own = self.own_ca.filter(|it| {
            tls.has_generated_secret(self.live.key.name) && own_ca::lacks_certificate(it, self.now)
        })?;
        Some(match own_ca::obstacle(own) {
            Some(obstacle) => {
                // A refusal must say what to do, and only the condition's text has the remedy.
                let text = obstacle
                    .condition()
                    .map_or_else(|| obstacle.text(), |it| it.message);
                Unusable::Invalid(text.trim_end_matches('.').to_owned())
            }
            None => Unusable::NotIssued(format!(
                "the operator is issuing a certificate into Secret {}",
                own.certificate_secret.name
            )),
        })
    }

    fn problem(&self, revision: &Revision, certificate: &Certificate) -> Option<String> {
        if revision.has_proxy() {
            return certificate.public().problem_alone(&self.host(0), self.now);
        }
        (0..revision.spec.replicas).find_map(|it| certificate.problem(&self.host(it), self.now))
    }

    /// Returns why our own clients, which can use the served certificate, could not use this one.
    fn new_defect(&self, tls: &TlsSpec, certificate: &Certificate) -> Option<String> {
        let live = self.live;
        let of_proxy = proxy_tls(live.first_pod.as_ref()?);
        // A proxy applies this rule to its own Secret.
        if of_proxy == Some(tls.resolved(live.key.name)) {
            return None;
        }
        let running = of_proxy.as_ref().unwrap_or(&live.running().spec.tls);
        let served = in_use(live)
            .filter(|_| running.is_mutual())?
            .presented(true)?;
        certificate
            .public()
            .held_back_by(&served, &self.host(0), self.now)
    }

    fn trust_error(&self, revision: &Revision, new: &Certificate) -> Option<String> {
        let old =
            in_use(self.live).filter(|it| revision.spec.replicas > 1 && it.hash != new.hash)?;
        // Brokers that are stopped, or whose certificate has expired, have no connection to lose.
        if !self.has_pods || old.presented(false)?.has_expired(self.now) {
            return None;
        }
        let new = material(new, revision.has_proxy());
        let distrust = |by: &Material, of: &Material| {
            tls::disbelief(&by.authorities, &of.shown, &self.host(0), self.now)
        };
        match distrust(&old, &new) {
            Some(why) => Some(format!(
                "running brokers do not trust the new certificate ({why})"
            )),
            None => distrust(&new, &old).map(|why| {
                format!("brokers would not trust those that still run with the old one ({why})")
            }),
        }
    }

    fn host(&self, ordinal: u32) -> String {
        let key = self.live.key;
        names::host(key.name, key.namespace, ordinal, self.domain)
    }
}

pub(super) fn material(certificate: &Certificate, has_proxy: bool) -> Material {
    // Brokers that terminate TLS themselves accept peers of their CAs, so they get no public root.
    let authorities = if certificate.public().has_system_root() && !has_proxy {
        &certificate.shown
    } else {
        &certificate.authorities
    };
    Material {
        server_name: None,
        hash: certificate.hash.clone(),
        authorities: authorities.clone(),
        shown: certificate.shown.clone(),
    }
}

/// Describes `material`. The dates of its CAs are known only while its Secret still has it, as `read`.
pub(super) fn validity(
    cluster: &str,
    tls: &TlsSpec,
    material: &Material,
    read: Option<&Certificate>,
    now: DateTime<Utc>,
) -> Validity {
    let mut validity = Validity {
        secret: tls.secret(cluster).unwrap_or_default(),
        is_issued: tls.issuer_ref.is_some(),
        ..Validity::default()
    };
    if let Some(certificate) = read.filter(|it| it.shown == material.shown) {
        validity.ca_expires = certificate.expiry.ca;
        validity.client_ca_expires = certificate.expiry.client_ca;
    }
    if let Some(presented) = material.presented(tls.is_mutual()) {
        (validity.begins, validity.expires) = (presented.begins(), presented.expires());
        let problem = if presented.has_expired(now) {
            Some("a certificate in tls.crt has expired; renew it".to_owned())
        } else {
            presented.defect()
        };
        validity.problem = problem.map(|why| format!("Secret {}: {why}", validity.secret));
    }
    validity
}

/// Returns the certificate that was last rendered, from the live StatefulSet and ConfigMap.
pub(super) fn in_use(live: &LiveCluster<'_>) -> Option<Material> {
    let annotations = stateful_set::pod_annotations(live.own_set()?);
    // Behind a proxy, the certificate is not part of the pod template.
    let hash = annotations
        .load(annotations::CERTIFICATE_HASH)
        .or(annotations.text(annotations::TLS_PROXY.key))?;
    Some(Material {
        hash: hash.clone(),
        ..render::tls::published(live.config_map.as_ref()?)?
    })
}
