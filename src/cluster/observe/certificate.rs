//! Compares the certificate that a spec names with the one that the running brokers use.

use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::cluster::Prerequisite;
use serde_json::Value;

use crate::api::RivvenClusterSpec;
use crate::broker::{Certificate, tls};
use crate::cluster::render;
use crate::names;
use crate::shared::certificate::SecretError;

/// A certificate that ends sooner is reported.
const SOON: TimeDelta = TimeDelta::days(14);

/// The certificate of a spec, and whether brokers may be restarted onto it.
#[derive(Default)]
pub(super) struct Verdict {
    /// The certificate that is rendered. `None`: there is none, nor was there one before.
    pub(super) material: Option<render::Material>,
    /// The Secret that a certificate is waited for in, and why it is not there yet.
    pub(super) awaited: Option<String>,
    /// The certificate ends soon, and nobody is known to renew it.
    pub(super) ends_soon: bool,
    /// Why the certificate cannot be used.
    pub(super) problem: Option<String>,
    /// Why the certificate would cut brokers off from each other.
    pub(super) divides: Option<String>,
    /// A Secret that is not there, or could not be looked up.
    pub(super) missing: Option<Prerequisite>,
}

/// Whether brokers may be restarted onto the certificate that a spec names, and what is rendered.
/// `carried`: the certificate that brokers which run were rendered with.
pub(super) fn judge(
    read: Option<&Result<Arc<Certificate>, SecretError>>,
    spec: &RivvenClusterSpec,
    host: impl Fn(u32) -> String,
    carried: Option<&render::Material>,
    now: DateTime<Utc>,
) -> Verdict {
    let Some(read) = read else {
        return Verdict::default();
    };
    let material = carried.cloned();
    let certificate = match read {
        Ok(certificate) => certificate,
        Err(SecretError::Invalid(why)) => {
            return Verdict {
                material,
                problem: Some(why.clone()),
                ..Verdict::default()
            };
        }
        // The issuer has yet to make it.
        Err(lack) if spec.tls.issuer_ref.is_some() => {
            let awaited = material.is_none().then(|| lack.message());
            return Verdict {
                material,
                awaited,
                ..Verdict::default()
            };
        }
        Err(lack) => {
            return Verdict {
                material,
                missing: Some(lack.prerequisite()),
                ..Verdict::default()
            };
        }
    };
    let problem = (0..spec.replicas).map(&host).find_map(|host| {
        certificate
            .problem(&host, now)
            .map(|why| format!("the certificate cannot be used for {host}: {why}"))
    });
    let replaced = carried.filter(|carried| spec.replicas > 1 && carried.hash != certificate.hash);
    let divides = replaced.and_then(|carried| divides(carried, certificate, &host(0), now));
    if problem.is_some() || divides.is_some() {
        return Verdict {
            material,
            problem,
            divides,
            ..Verdict::default()
        };
    }
    let (hash, authorities) = (certificate.hash.clone(), certificate.authorities.clone());
    let material = Some(render::Material {
        hash,
        authorities,
        shown: certificate.shown.clone(),
    });
    let ends_soon =
        spec.tls.issuer_ref.is_none() && certificate.problem(&host(0), now + SOON).is_some();
    Verdict {
        material,
        ends_soon,
        ..Verdict::default()
    }
}

/// Why brokers with the new certificate and brokers with the old one would not connect to each
/// other, if they would not.
fn divides(
    old: &render::Material,
    new: &Certificate,
    host: &str,
    now: DateTime<Utc>,
) -> Option<String> {
    let refused = tls::disbelief(&old.authorities, &new.shown, host, now)
        .map(|why| format!("brokers that run do not believe the new certificate ({why})"));
    refused.or_else(|| {
        tls::disbelief(&new.authorities, &old.shown, host, now).map(|why| {
            format!("brokers would not believe those that still run with the old one ({why})")
        })
    })
}

/// The certificate that the running brokers were rendered with, as the StatefulSet and the
/// ConfigMap say.
pub(super) fn carried(set: Option<&Value>, map: Option<&Value>) -> Option<render::Material> {
    let annotations = set?.pointer("/spec/template/metadata/annotations")?;
    let text = |key: &str| map?["data"].get(key)?.as_str().map(str::to_owned);
    Some(render::Material {
        hash: annotations
            .get(names::CERTIFICATE_HASH)?
            .as_str()?
            .to_owned(),
        authorities: text(names::AUTHORITIES_KEY)?,
        shown: text(names::CERTIFICATE_KEY)?,
    })
}
