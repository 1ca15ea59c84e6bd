//! Reads the brokers' TLS certificates from Secrets.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use rivven_contract::proxy::ProxyStatus;
use rivven_fsm::facts::Prerequisite;

use crate::annotations::{self, Annotations};
use crate::api::{TlsSpec, security};
use crate::broker::{Certificate, Tls};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::Key;
use crate::names;
use crate::observer::Observer;

/// A cached certificate or login expires at this age, because it may have been rotated.
pub(crate) const SECRET_MAX_AGE: Duration = Duration::from_secs(50);

/// The memory of a private key and its TLS configuration, in bytes.
const KEY_BYTES: usize = 8192;

/// The reason why a Secret cannot be used.
pub(crate) enum SecretError {
    /// The Secret of this name does not exist.
    Missing(String),
    /// A required key does not exist.
    MissingKey(String),
    /// The Secret could not be read.
    Unknown(String),
    /// The Secret holds no valid certificate.
    Invalid(String),
}

impl SecretError {
    /// Converts the error to an unmet prerequisite of this `field` of the spec.
    pub(crate) fn prerequisite(&self, field: &str) -> Prerequisite {
        let (what, present) = match self {
            Self::Missing(name) => (format!("{field}: Secret {name}"), Some(false)),
            Self::MissingKey(what) => (format!("{field}: {what}"), Some(false)),
            Self::Unknown(what) | Self::Invalid(what) => (format!("{field}: {what}"), None),
        };
        Prerequisite { what, present }
    }

    pub(crate) fn message(&self) -> String {
        match self {
            Self::Missing(name) => format!("Secret {name} does not exist"),
            Self::MissingKey(what) => format!("{what} does not exist"),
            Self::Unknown(what) => format!("{what} could not be looked up"),
            Self::Invalid(why) => why.clone(),
        }
    }
}

/// Returns the certificate that `tls` names, or `None` if TLS is disabled.
pub(crate) async fn cached_certificate(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    tls: &TlsSpec,
) -> Option<Result<Arc<Certificate>, SecretError>> {
    let secret = tls.secret(cluster.name)?;
    match served(reader, cluster, tls) {
        // To refuse it would hold back the restart that brings the newer proxy.
        Some(ProxyCertificate {
            for_newer_proxy: Some(certificate),
            ..
        }) => return Some(Ok(certificate)),
        Some(ProxyCertificate {
            status: ProxyStatus {
                error: Some(why), ..
            },
            ..
        }) => {
            return Some(Err(SecretError::Invalid(format!(
                "Secret {secret}: {why}; the proxy keeps the previous certificate"
            ))));
        }
        Some(ProxyCertificate {
            certificate: Some(certificate),
            ..
        }) => {
            // The kubelet keeps the files of a deleted Secret, so the proxy does not notice.
            for name in [Some(&secret), tls.client_ca_secret_name.as_ref()]
                .into_iter()
                .flatten()
            {
                let version = reader.secret_version(cluster.namespace, name, SECRET_MAX_AGE);
                if matches!(version.await, Ok(None)) {
                    return Some(Err(SecretError::Missing(name.to_owned())));
                }
            }
            return Some(Ok(certificate));
        }
        _ => {}
    }
    let key = Key::shared(cluster.namespace, cache_name(cluster, tls));
    if let Some(certificate) = reader.cache.newer_than(&key, SECRET_MAX_AGE) {
        return Some(Ok(certificate));
    }
    let read = read_certificate(
        reader,
        cluster.namespace,
        &secret,
        tls.client_ca_secret_name.as_deref(),
    )
    .await;
    if let Ok(certificate) = &read {
        reader
            .cache
            .insert(key, Arc::clone(certificate), memory_of(certificate));
    }
    Some(read)
}

pub(crate) async fn read_certificate(
    reader: &Reader,
    namespace: &str,
    secret: &str,
    clients: Option<&str>,
) -> Result<Arc<Certificate>, SecretError> {
    let own = read_secret(reader, namespace, secret).await?;
    let clients = match clients {
        Some(name) => Some(read_secret(reader, namespace, name).await?),
        None => None,
    };
    let value =
        |secret: &Secret, key: &str| secret.data.as_ref()?.get(key).map(|value| value.0.clone());
    let needed = |key: &str| {
        value(&own, key)
            .ok_or_else(|| SecretError::Invalid(format!("Secret {secret} has no {key}")))
    };
    let clients = match &clients {
        Some(clients) => Some(value(clients, "ca.crt").ok_or_else(|| {
            SecretError::Invalid("the Secret tls.clientCaSecretName has no ca.crt".to_owned())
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
    .map_err(|why| SecretError::Invalid(format!("Secret {secret}: {why}")))
}

pub(crate) async fn read_secret(
    reader: &Reader,
    namespace: &str,
    name: &str,
) -> Result<Secret, SecretError> {
    if reader.plan_only {
        return Err(SecretError::Unknown(format!("Secret {name}")));
    }
    if let Some(why) = security::named_ca(name) {
        return Err(SecretError::Invalid(why));
    }
    match reader.get::<Secret>(namespace, name).await {
        Ok(Some(secret)) => Ok(secret),
        Ok(None) => Err(SecretError::Missing(name.to_owned())),
        Err(_) => Err(SecretError::Unknown(format!("Secret {name}"))),
    }
}

/// Returns the client TLS configuration for these brokers, or `None` for plaintext.
pub(crate) async fn client_tls(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    tls: &TlsSpec,
) -> Option<Tls> {
    let read = match served(&observer.reader, cluster, tls) {
        Some(ProxyCertificate {
            certificate: Some(loaded),
            ..
        }) => Ok(loaded),
        Some(ProxyCertificate {
            status: ProxyStatus {
                error: Some(why), ..
            },
            ..
        }) => Err(SecretError::Invalid(why)),
        _ => cached_certificate(&observer.reader, cluster, tls).await?,
    };
    let config = match read {
        Ok(certificate) => certificate.tls.clone(),
        Err(error) => published_tls(&observer.caches, cluster)
            .unwrap_or_else(|| Tls::unavailable(error.message())),
    };
    Some(config.with_clock(Arc::clone(&observer.clock)))
}

/// Trusts what clients do. So an operator that starts while the Secret is unusable still gets the answer
/// that a restart onto another Secret waits for.
fn published_tls(caches: &Caches, cluster: ObjectKey<'_>) -> Option<Tls> {
    let map = caches
        .config_maps
        .get(cluster.namespace, &names::config_map(cluster.name))?;
    let text = |key| map.data.as_ref()?.get(key).map(String::as_str);
    Tls::from_pem(
        text(names::AUTHORITIES_KEY)?.as_bytes(),
        None,
        text(names::SERVER_NAME_KEY),
    )
    .ok()
}

/// The last status of a cluster's proxy, and the last valid certificate in its Secret.
#[derive(Clone)]
pub(crate) struct ProxyCertificate {
    pub(crate) status: ProxyStatus,
    pub(crate) certificate: Option<Arc<Certificate>>,
    /// The Secret's certificate, if the proxy refuses it only because it is too old to accept a public name.
    pub(crate) for_newer_proxy: Option<Arc<Certificate>>,
}

fn served(reader: &Reader, cluster: ObjectKey<'_>, tls: &TlsSpec) -> Option<ProxyCertificate> {
    tls.enabled.then(|| {
        reader
            .cache
            .get(&cluster.cache_key(cache_name(cluster, tls)))
    })?
}

/// Reads the certificate again if the proxy has loaded new files. Like the proxy, the operator keeps
/// the previous certificate if the new one is not valid for `host`.
pub(crate) async fn follow_proxy(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    tls: &TlsSpec,
    status: ProxyStatus,
    (host, now): (&str, DateTime<Utc>),
) -> ProxyCertificate {
    let before = served(reader, cluster, tls);
    let is_known = before
        .as_ref()
        .is_some_and(|it| it.status.files == status.files && it.status.error == status.error);
    let mut served = match before {
        Some(before) => ProxyCertificate { status, ..before },
        None => ProxyCertificate {
            status,
            certificate: None,
            for_newer_proxy: None,
        },
    };
    if let Some(secret) = tls.secret(cluster.name).filter(|_| !is_known) {
        let clients = tls.client_ca_secret_name.as_deref();
        let read = read_certificate(reader, cluster.namespace, &secret, clients).await;
        let is_unreadable = matches!(read, Err(SecretError::Unknown(_)));
        let valid = read
            .ok()
            .filter(|it| it.public().problem_alone(host, now).is_none());
        served.for_newer_proxy = None;
        match (&served.status.error, valid) {
            (None, Some(loaded)) => served.certificate = Some(loaded),
            (Some(_), valid) if !is_unreadable => {
                served.for_newer_proxy =
                    valid.filter(|it| !served.status.public_names && !it.public().covers(host));
            }
            // The Secret is unreadable, or has changed since the kubelet copied it. The next poll reads it again.
            _ => return served,
        }
    }
    let held = served.certificate.iter().chain(&served.for_newer_proxy);
    let bytes = held.map(|it| memory_of(it)).sum();
    let key = cluster.cache_key(cache_name(cluster, tls));
    reader.cache.insert(key, served.clone(), bytes);
    served
}

/// Returns the settings of a pod's TLS proxy, if it has one.
pub(crate) fn proxy_tls(pod: &Pod) -> Option<TlsSpec> {
    pod.annotations().load(TlsSpec::OF_PROXY)
}

/// Returns the TLS settings that clients need now. They differ from the `accepted` ones while a
/// restart waits for its maintenance window.
pub(crate) fn served_tls(caches: &Caches, cluster: ObjectKey<'_>, accepted: &TlsSpec) -> TlsSpec {
    match caches
        .pods
        .get(cluster.namespace, &names::pod(cluster.name, 0))
    {
        Some(pod) if !pod.annotations().has(annotations::CERTIFICATE_HASH) => {
            proxy_tls(&pod).unwrap_or_default()
        }
        _ => accepted.resolved(cluster.name),
    }
}

fn cache_name(cluster: ObjectKey<'_>, tls: &TlsSpec) -> String {
    format!(
        "certificate in {:?} and {:?}",
        tls.secret(cluster.name),
        tls.client_ca_secret_name
    )
}

/// A certificate is held three times: as PEM, parsed, and in the TLS configuration.
fn memory_of(certificate: &Certificate) -> usize {
    3 * (certificate.shown.len() + certificate.authorities.len()) + KEY_BYTES
}
