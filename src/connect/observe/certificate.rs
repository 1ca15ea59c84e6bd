//! Compares the TLS settings of the workers with those of their brokers.

use chrono::{DateTime, Utc};
use rivven_fsm::certificate::Validity;

use super::secrets::secret_data;
use super::transport::Transport;
use super::worker_tls::own_ca;
use crate::api::RivvenConnect;
use crate::broker::tls::{check_client, disbelief};
use crate::connect::render::tls::WorkerTls;
use crate::connect::render::translate::SecretData;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::broker_tls::BrokerTls;

/// Returns `None` if neither side uses TLS, or if there is nothing to compare yet.
pub(super) async fn observe(
    observer: &Observer,
    connect: &RivvenConnect,
    now: DateTime<Utc>,
) -> Result<Option<Validity>, ObserveError> {
    let (key, tls) = (ObjectKey::of(connect), &connect.spec.tls);
    let Some(transport) = Transport::of(observer, connect) else {
        return Ok(None);
    };
    let secret = WorkerTls::of(key.name, tls).and_then(|it| it.secret);
    let mut validity = Validity::default();
    if let Some(mismatch) = mismatch(&transport, tls.enabled, secret.is_some()) {
        let name = &connect.spec.cluster_ref.name;
        validity.problem = Some(format!("tls.enabled: RivvenCluster {name} {mismatch}"));
        return Ok(Some(validity));
    }
    let brokers = transport.served.filter(|it| it.certificate.is_some());
    let (Some(brokers), Some(secret)) = (brokers, secret) else {
        return Ok(None);
    };
    // A missing Secret is reported as a prerequisite.
    let Some(data) =
        secret_data(&observer.reader, &observer.limits, key.namespace, &secret).await?
    else {
        return Ok(None);
    };
    validity.is_issued = tls.cert_secret_name.is_none();
    if let Err(why) = check(&data, &brokers, &mut validity, now) {
        validity.problem = Some(format!("Secret {secret}: {why}"));
    }
    validity.secret = secret;
    Ok(Some(validity))
}

/// Returns why the spec of a connect does not fit what its cluster serves.
fn mismatch(transport: &Transport, is_enabled: bool, has_secret: bool) -> Option<&'static str> {
    match &transport.served {
        None => is_enabled.then_some("does not serve TLS; turn it on there, or remove tls here"),
        Some(served) if served.is_mutual() => (!has_secret).then_some(
            "serves only TLS, and requires a client certificate; set it, with tls.certSecretName or tls.issuerRef",
        ),
        Some(_) => (!is_enabled && !transport.has_own_client).then_some(
            "serves only TLS; set image to bundled, which needs no setting, or set it if your worker can use TLS",
        ),
    }
}

fn check(
    data: &SecretData,
    brokers: &BrokerTls,
    validity: &mut Validity,
    now: DateTime<Utc>,
) -> Result<(), String> {
    match (data.get("tls.crt"), data.get("tls.key")) {
        (Some(certificate), Some(key)) => {
            let mutual = brokers.presented().filter(|_| brokers.is_mutual());
            let expiry = check_client(certificate, key, mutual.as_ref(), now)?;
            (validity.begins, validity.expires) = (expiry.begins, expiry.certificate);
            validity.ca_expires = expiry.ca;
        }
        (None, None) if !brokers.is_mutual() => {}
        _ => return Err("a client certificate needs both tls.crt and tls.key".to_owned()),
    }
    // With an issuer, or without `ca.crt`, workers get the brokers' own CA.
    let ca = own_ca(data).filter(|_| !validity.is_issued);
    let (Some(ca), Some(certificate)) = (ca, &brokers.certificate) else {
        return Ok(());
    };
    let ca = String::from_utf8_lossy(ca);
    disbelief(&ca, certificate, brokers.verified_name(), now).map_or(Ok(()), |why| {
        Err(format!(
            "with its ca.crt, workers do not accept the brokers' certificate ({why}); without ca.crt, they follow the cluster"
        ))
    })
}
