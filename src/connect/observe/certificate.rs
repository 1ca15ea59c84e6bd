//! Compares the TLS settings of the workers with those of their brokers.

use chrono::{DateTime, Utc};
use rivven_broker_client::tls::Presented;
use rivven_fsm::certificate::Validity;

use super::secrets::secret_data;
use crate::api::RivvenConnect;
use crate::broker::tls::{check_client, disbelief};
use crate::connect::render::translate::SecretData;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::names;
use crate::observer::Observer;
use crate::shared::certificate::served_tls;

/// The public TLS files of the brokers, and how workers reach them.
struct Brokers<'a> {
    host: String,
    certificate: &'a str,
    /// The CAs that sign the certificates of clients. `None`: clients need no certificate.
    client_cas: Option<&'a str>,
}

/// Returns `None` if neither side uses TLS, or if there is nothing to compare yet.
pub(super) async fn observe(
    observer: &Observer,
    connect: &RivvenConnect,
    now: DateTime<Utc>,
) -> Result<Option<Validity>, ObserveError> {
    let (key, tls, caches) = (ObjectKey::of(connect), &connect.spec.tls, &observer.caches);
    let (namespace, name) = connect.spec.cluster_ref.target(key.namespace);
    let cluster = caches.clusters.get(namespace, name);
    let Some(cluster) = cluster.as_ref().and_then(|found| found.0.as_ref().ok()) else {
        return Ok(None);
    };
    let served = served_tls(caches, ObjectKey::of(cluster), &cluster.spec.tls);
    let mut validity = Validity::default();
    if served.enabled != tls.enabled {
        validity.problem = Some(if served.enabled {
            format!(
                "tls.enabled: RivvenCluster {name} serves only TLS; set it, with tls.certSecretName or tls.issuerRef"
            )
        } else {
            format!("tls.enabled: RivvenCluster {name} does not serve TLS; remove tls")
        });
        return Ok(Some(validity));
    }
    let map = caches.config_maps.get(namespace, &names::config_map(name));
    let file = |key| map.as_ref()?.data.as_ref()?.get(key).map(String::as_str);
    let Some(certificate) = file(names::CERTIFICATE_KEY).filter(|_| tls.enabled) else {
        return Ok(None);
    };
    let issued = || names::connect_certificate_secret(key.name);
    let secret = tls.cert_secret_name.clone().unwrap_or_else(issued);
    // A missing Secret is reported as a prerequisite.
    let Some(data) =
        secret_data(&observer.reader, &observer.limits, key.namespace, &secret).await?
    else {
        return Ok(None);
    };
    let brokers = Brokers {
        host: format!(
            "{}.{namespace}.svc.{}",
            names::client_service(name),
            observer.settings.domain
        ),
        certificate,
        client_cas: file(names::AUTHORITIES_KEY).filter(|_| served.client_ca_secret_name.is_some()),
    };
    validity.is_issued = tls.cert_secret_name.is_none();
    if let Err(why) = check(&data, &brokers, &mut validity, now) {
        validity.problem = Some(format!("Secret {secret}: {why}"));
    }
    validity.secret = secret;
    Ok(Some(validity))
}

fn check(
    data: &SecretData,
    brokers: &Brokers<'_>,
    validity: &mut Validity,
    now: DateTime<Utc>,
) -> Result<(), String> {
    match (data.get("tls.crt"), data.get("tls.key")) {
        (Some(certificate), Some(key)) => {
            let mutual = brokers
                .client_cas
                .map(|cas| Presented::published(brokers.certificate, cas, true));
            let expiry = check_client(certificate, key, mutual.transpose()?.as_ref(), now)?;
            (validity.expires, validity.ca_expires) = (expiry.certificate, expiry.ca);
        }
        (None, None) if brokers.client_cas.is_none() => {}
        _ => return Err("a client certificate needs both tls.crt and tls.key".to_owned()),
    }
    // With an issuer, workers get the brokers' own CA. Without `ca.crt`, they use the system's.
    let Some(ca) = data.get("ca.crt").filter(|_| !validity.is_issued) else {
        return Ok(());
    };
    let ca = String::from_utf8_lossy(ca);
    disbelief(&ca, brokers.certificate, &brokers.host, now).map_or(Ok(()), |why| {
        Err(format!(
            "with its ca.crt, workers do not accept the brokers' certificate: {why}"
        ))
    })
}
