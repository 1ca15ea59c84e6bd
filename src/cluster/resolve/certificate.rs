//! Compares the certificate that a spec names with the one that the running brokers use.

use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use rivven_fsm::certificate::Validity;
use rivven_fsm::cluster::Prerequisite;

use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::broker::expiry::Expiry;
use crate::broker::{Certificate, tls};
use crate::cluster::render;
use crate::k8s::stateful_set;
use crate::names;
use crate::shared::certificate::SecretError;

/// A certificate that expires within this time is reported.
const EXPIRY_WARNING: TimeDelta = TimeDelta::days(14);

/// The certificate of a spec, and whether brokers may be restarted onto it.
#[derive(Default)]
pub(crate) struct Verdict {
    /// The certificate to render. `None`: there is no usable or previous one.
    pub(crate) material: Option<render::Material>,
    /// The Secret that the issuer has yet to provide, and the reason.
    pub(crate) awaited: Option<String>,
    /// The certificate expires soon, and the spec names no issuer to renew it.
    pub(crate) ends_soon: bool,
    /// The reason why the certificate is unusable.
    pub(crate) problem: Option<String>,
    /// The reason why brokers with the old and the new certificate would not trust each other.
    pub(crate) trust_error: Option<String>,
    /// A Secret that is missing or unreadable.
    pub(crate) missing: Option<Prerequisite>,
    /// The dates of `material`, and whether its Secret still exists.
    pub(crate) validity: Option<Validity>,
}

/// Validates the certificate of a spec. On failure, the one `in_use` by the brokers stays rendered.
pub(crate) fn validate(
    read: Option<&Result<Arc<Certificate>, SecretError>>,
    (cluster, spec): (&str, &RivvenClusterSpec),
    host: impl Fn(u32) -> String,
    in_use: Option<&render::Material>,
    now: DateTime<Utc>,
) -> Verdict {
    let mut verdict = judge(read, spec, host, in_use, now);
    let (Some(material), Some(secret)) = (&verdict.material, spec.tls.secret(cluster)) else {
        return verdict;
    };
    let mut validity = Validity::default();
    (validity.secret, validity.is_issued) = (secret, spec.tls.issuer_ref.is_some());
    match read {
        Some(Ok(certificate)) if certificate.shown == material.shown => {
            let expiry = certificate.expiry;
            validity.expires = expiry.certificate;
            (validity.ca_expires, validity.client_ca_expires) = (expiry.ca, expiry.client_ca);
        }
        _ => validity.expires = Expiry::of_pem(&material.shown),
    }
    if let Some(Err(SecretError::Missing(what))) = read {
        // It may be the Secret of the clients' CA.
        what.trim_start_matches("Secret ")
            .clone_into(&mut validity.secret);
        validity.deleted = true;
    }
    verdict.validity = Some(validity);
    verdict
}

fn judge(
    read: Option<&Result<Arc<Certificate>, SecretError>>,
    spec: &RivvenClusterSpec,
    host: impl Fn(u32) -> String,
    in_use: Option<&render::Material>,
    now: DateTime<Utc>,
) -> Verdict {
    let Some(read) = read else {
        return Verdict::default();
    };
    let material = in_use.cloned();
    let certificate = match read {
        Ok(certificate) => certificate,
        Err(SecretError::Invalid(why)) => {
            return Verdict {
                material,
                problem: Some(why.clone()),
                ..Verdict::default()
            };
        }
        // The issuer has not issued it yet.
        Err(error) if spec.tls.issuer_ref.is_some() => {
            let awaited = material.is_none().then(|| error.message());
            return Verdict {
                material,
                awaited,
                ..Verdict::default()
            };
        }
        Err(error) => {
            return Verdict {
                material,
                missing: Some(error.prerequisite()),
                ..Verdict::default()
            };
        }
    };
    let problem = (0..spec.replicas).map(&host).find_map(|host| {
        certificate
            .problem(&host, now)
            .map(|why| format!("the certificate cannot be used for {host}: {why}"))
    });
    let replaced = in_use.filter(|in_use| spec.replicas > 1 && in_use.hash != certificate.hash);
    let trust_error = replaced.and_then(|in_use| trust_error(in_use, certificate, &host(0), now));
    if problem.is_some() || trust_error.is_some() {
        return Verdict {
            material,
            problem,
            trust_error,
            ..Verdict::default()
        };
    }
    let (hash, authorities) = (certificate.hash.clone(), certificate.authorities.clone());
    let material = Some(render::Material {
        hash,
        authorities,
        shown: certificate.shown.clone(),
    });
    let ends_soon = spec.tls.issuer_ref.is_none()
        && certificate
            .problem(&host(0), now + EXPIRY_WARNING)
            .is_some();
    Verdict {
        material,
        ends_soon,
        ..Verdict::default()
    }
}

/// Returns the reason, if any, why brokers with the old and the new certificate could not connect.
fn trust_error(
    old: &render::Material,
    new: &Certificate,
    host: &str,
    now: DateTime<Utc>,
) -> Option<String> {
    let refused = tls::disbelief(&old.authorities, &new.shown, host, now)
        .map(|why| format!("running brokers do not trust the new certificate ({why})"));
    refused.or_else(|| {
        tls::disbelief(&new.authorities, &old.shown, host, now).map(|why| {
            format!("brokers would not trust those that still run with the old one ({why})")
        })
    })
}

/// Returns the certificate of the running brokers, from the live StatefulSet and ConfigMap.
pub(crate) fn in_use(
    set: Option<&StatefulSet>,
    map: Option<&ConfigMap>,
) -> Option<render::Material> {
    let annotations = stateful_set::pod_annotations(set?);
    let text = |key: &str| map?.data.as_ref()?.get(key).cloned();
    Some(render::Material {
        // Behind a proxy, the certificate is not part of the pod template.
        hash: annotations
            .load(annotations::CERTIFICATE_HASH)
            .or(annotations.text(annotations::TLS_PROXY.key))?
            .clone(),
        authorities: text(names::AUTHORITIES_KEY)?,
        shown: text(names::CERTIFICATE_KEY)?,
    })
}
