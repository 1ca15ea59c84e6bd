//! Reads the brokers' TLS certificates from Secrets.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use rivven_fsm::cluster::Prerequisite;

use crate::api::TlsSpec;
use crate::broker::{Certificate, Tls};
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::Key;

/// A cached certificate or login expires at this age, because it may have been rotated.
pub(crate) const SECRET_MAX_AGE: Duration = Duration::from_secs(50);

/// The memory of a private key and its TLS configuration, in bytes.
const KEY_BYTES: usize = 8192;

/// The reason why a Secret cannot be used.
pub(crate) enum SecretError {
    /// The Secret or a required key does not exist.
    Missing(String),
    /// The Secret could not be read.
    Unknown(String),
    /// The Secret holds no valid certificate.
    Invalid(String),
}

impl SecretError {
    /// Converts the error to an unmet prerequisite of the spec.
    pub(crate) fn prerequisite(&self) -> Prerequisite {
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

    pub(crate) fn message(&self) -> String {
        match self {
            Self::Missing(what) => format!("{what} does not exist"),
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
    let what = format!(
        "certificate in {secret} and {:?}",
        tls.client_ca_secret_name
    );
    let key = Key::shared(cluster.namespace, what);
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
        // It is held three times: as PEM, parsed, and in the TLS configuration.
        let bytes = 3 * (certificate.shown.len() + certificate.authorities.len()) + KEY_BYTES;
        reader.cache.insert(key, Arc::clone(certificate), bytes);
    }
    Some(read)
}

async fn read_certificate(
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
    match reader.get::<Secret>(namespace, name).await {
        Ok(Some(secret)) => Ok(secret),
        Ok(None) => Err(SecretError::Missing(format!("Secret {name}"))),
        Err(_) => Err(SecretError::Unknown(format!("Secret {name}"))),
    }
}

/// Returns the client TLS configuration for these brokers, or `None` for plaintext.
pub(crate) async fn client_tls(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    tls: &TlsSpec,
) -> Option<Tls> {
    Some(match cached_certificate(reader, cluster, tls).await? {
        Ok(certificate) => certificate.tls.clone(),
        Err(error) => Tls::unavailable(error.message()),
    })
}
