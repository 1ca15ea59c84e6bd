//! The certificates that Secrets hold for the brokers, compared with what the running brokers trust
//! and show.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use k8s_openapi::api::core::v1::Secret;
use rivven_fsm::cluster::Prerequisite;
use serde_json::Value;

use super::key::ClusterKey;
use super::read_cache::Key;
use super::{Observer, read_named};
use crate::api::{RivvenClusterSpec, TlsSpec};
use crate::broker::{Certificate, Tls, tls};
use crate::{names, render};

/// How long a certificate that was read counts. Then its Secrets are read again, as it may have
/// been renewed.
pub(super) const COUNTS: Duration = Duration::from_secs(50);

/// A certificate that ends sooner is reported.
const SOON: TimeDelta = TimeDelta::days(14);

/// The memory of a private key and its TLS configuration, in bytes.
const KEY_BYTES: usize = 8192;

/// Why there is no certificate.
pub(super) enum Lack {
    /// A Secret is not there.
    Missing(String),
    /// A Secret could not be looked up.
    Unknown(String),
    /// The Secrets hold no certificate.
    Invalid(String),
}

impl Lack {
    /// The same as a prerequisite of the spec.
    pub(super) fn prerequisite(&self) -> Prerequisite {
        match self {
            Self::Missing(what) => Prerequisite {
                what: what.clone(),
                present: Some(false),
            },
            Self::Unknown(what) | Self::Invalid(what) => Prerequisite {
                what: what.clone(),
                present: None,
            },
        }
    }

    pub(super) fn words(&self) -> String {
        match self {
            Self::Missing(what) => format!("{what} does not exist"),
            Self::Unknown(what) => format!("{what} could not be looked up"),
            Self::Invalid(why) => why.clone(),
        }
    }
}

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

/// The certificate that these settings name. `None`: brokers serve none.
pub(super) async fn cached_certificate(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    tls: &TlsSpec,
) -> Option<Result<Arc<Certificate>, Lack>> {
    let secret = tls.secret(cluster.name)?;
    let what = format!(
        "certificate in {secret} and {:?}",
        tls.client_ca_secret_name
    );
    let key = Key::shared(cluster.namespace, what);
    if let Some(certificate) = observer.read_cache.newer_than(&key, COUNTS) {
        return Some(Ok(certificate));
    }
    let read = read_certificate(
        observer,
        cluster.namespace,
        &secret,
        tls.client_ca_secret_name.as_deref(),
    )
    .await;
    if let Ok(certificate) = &read {
        // As PEM, parsed, and in the TLS configuration.
        let bytes = 3 * (certificate.shown.len() + certificate.authorities.len()) + KEY_BYTES;
        observer
            .read_cache
            .insert(key, Arc::clone(certificate), bytes);
    }
    Some(read)
}

async fn read_certificate(
    observer: &Observer,
    namespace: &str,
    secret: &str,
    clients: Option<&str>,
) -> Result<Arc<Certificate>, Lack> {
    let own = read_secret(observer, namespace, secret).await?;
    let clients = match clients {
        Some(name) => Some(read_secret(observer, namespace, name).await?),
        None => None,
    };
    let value =
        |secret: &Secret, key: &str| secret.data.as_ref()?.get(key).map(|value| value.0.clone());
    let needed = |key: &str| {
        value(&own, key).ok_or_else(|| Lack::Invalid(format!("Secret {secret} has no {key}")))
    };
    let clients = match &clients {
        Some(clients) => Some(value(clients, "ca.crt").ok_or_else(|| {
            Lack::Invalid("the Secret tls.clientCaSecretName has no ca.crt".to_owned())
        })?),
        None => None,
    };
    let authority = value(&own, "ca.crt");
    Certificate::read(
        &needed("tls.crt")?,
        &needed("tls.key")?,
        authority.as_deref(),
        clients.as_deref(),
    )
    .map(Arc::new)
    .map_err(|why| Lack::Invalid(format!("Secret {secret}: {why}")))
}

pub(super) async fn read_secret(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Result<Secret, Lack> {
    if observer.trusts {
        return Err(Lack::Unknown(format!("Secret {name}")));
    }
    match read_named::<Secret>(observer, namespace, name).await {
        Ok(Some(secret)) => Ok(secret),
        Ok(None) => Err(Lack::Missing(format!("Secret {name}"))),
        Err(_) => Err(Lack::Unknown(format!("Secret {name}"))),
    }
}

/// How brokers with these settings are connected to. `None`: in plain text.
pub(super) async fn client_tls(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    tls: &TlsSpec,
) -> Option<Tls> {
    Some(match cached_certificate(observer, cluster, tls).await? {
        Ok(certificate) => certificate.tls.clone(),
        Err(lack) => Tls::unavailable(lack.words()),
    })
}

/// Whether brokers may be restarted onto the certificate that a spec names, and what is rendered.
/// `carried`: the certificate that brokers which run were rendered with.
pub(super) fn judge(
    read: Option<&Result<Arc<Certificate>, Lack>>,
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
        Err(Lack::Invalid(why)) => {
            return Verdict {
                material,
                problem: Some(why.clone()),
                ..Verdict::default()
            };
        }
        // The issuer has yet to make it.
        Err(lack) if spec.tls.issuer_ref.is_some() => {
            let awaited = material.is_none().then(|| lack.words());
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
