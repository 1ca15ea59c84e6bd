//! Compares the TLS settings of the workers with those of their brokers.

use chrono::{DateTime, Utc};
use rivven_broker_client::tls::Identity;
use rivven_fsm::certificate::Validity;

use super::secrets::secret_data;
use super::transport::Transport;
use super::worker_tls::own_ca;
use crate::api::RivvenConnect;
use crate::broker::expiry::Expiry;
use crate::broker::tls::{check_client, disbelief};
use crate::connect::render::tls::WorkerTls;
use crate::connect::render::translate::SecretData;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::names;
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
    if let Some(mismatch) = mismatch(&transport, tls.enabled, secret.is_some()) {
        let name = &connect.spec.cluster_ref.name;
        return Ok(Some(Validity {
            problem: Some(format!("tls.enabled: RivvenCluster {name} {mismatch}")),
            ..Validity::default()
        }));
    }
    let brokers = transport.served.filter(|it| it.certificate.is_some());
    let (Some(brokers), Some(secret)) = (brokers, secret) else {
        return Ok(None);
    };
    // A missing Secret is reported as a prerequisite.
    let Some(data) = secret_data(observer, key.namespace, &secret).await? else {
        return Ok(None);
    };
    let is_issued = tls.cert_secret_name.is_none();
    let (expiry, problem) = match client_expiry(&data, &brokers, now) {
        Err(why) => (Expiry::default(), Some(why)),
        // With an issuer, workers get the brokers' own CA.
        Ok(expiry) if is_issued => (expiry, None),
        Ok(expiry) => (expiry, distrust(&data, &brokers, now)),
    };
    let problem = match problem {
        None => refusal_by_proxy(observer, connect, (&data, &brokers), now).await,
        found => found,
    };
    Ok(Some(Validity {
        is_issued,
        problem: problem.map(|why| format!("Secret {secret}: {why}")),
        begins: expiry.begins,
        expires: expiry.certificate,
        ca_expires: expiry.ca,
        secret,
        ..Validity::default()
    }))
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

/// Checks the client certificate. Only brokers that ask for one need it.
fn client_expiry(
    data: &SecretData,
    brokers: &BrokerTls,
    now: DateTime<Utc>,
) -> Result<Expiry, String> {
    match (data.get("tls.crt"), data.get("tls.key")) {
        (Some(certificate), Some(key)) => {
            let mutual = brokers.presented().filter(|_| brokers.is_mutual());
            check_client(certificate, key, mutual.as_ref(), now)
        }
        (None, None) if !brokers.is_mutual() => Ok(Expiry::default()),
        _ => Err("a client certificate needs both tls.crt and tls.key".to_owned()),
    }
}

/// The cluster's ConfigMap does not tell the clients' CAs from the broker's, so this needs their Secret. The cluster
/// reports it if that cannot be read.
async fn refusal_by_proxy(
    observer: &Observer,
    connect: &RivvenConnect,
    (data, brokers): (&SecretData, &BrokerTls),
    now: DateTime<Utc>,
) -> Option<String> {
    let (secret, (namespace, _)) = (brokers.proxy_client_ca.as_ref()?, connect.target());
    let identity = Identity::of_secret(data.get("tls.crt")?, data.get("tls.key")?).ok()?;
    let clients = secret_data(observer, namespace, secret).await.ok()??;
    identity.refusal_by_proxy(
        clients.get(names::AUTHORITIES_KEY)?,
        &brokers.server_name,
        now,
    )
}

/// Returns why workers would refuse the brokers. Without `ca.crt`, they get the brokers' own CA.
fn distrust(data: &SecretData, brokers: &BrokerTls, now: DateTime<Utc>) -> Option<String> {
    let ca = String::from_utf8_lossy(own_ca(data)?);
    let why = disbelief(
        &ca,
        brokers.certificate.as_ref()?,
        brokers.verified_name(),
        now,
    )?;
    Some(format!(
        "with its ca.crt, workers do not accept the brokers' certificate ({why}); without ca.crt, they follow the cluster"
    ))
}
