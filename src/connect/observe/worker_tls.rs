//! Observes where workers get their CA, their client certificate and the name to verify.

use k8s_openapi::api::core::v1::ConfigMap;
use rivven_fsm::connect::Object;
use rivven_fsm::facts::Prerequisite;

use super::scope::Scope;
use super::secrets::secret_data;
use super::transport::Transport;
use super::view::Objects;
use crate::api::RivvenConnect;
use crate::connect::render::tls::WorkerTls;
use crate::connect::render::translate::SecretData;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::names;
use crate::shared::broker_tls::BrokerTls;

/// Returns `None` for plaintext, and otherwise also the CAs to copy to the workers' ConfigMap.
pub(super) async fn observe(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    prerequisites: &mut Vec<Prerequisite>,
) -> Result<(Option<WorkerTls>, Option<String>), ObserveError> {
    let (observer, key) = (scope.observer, ObjectKey::of(connect));
    let transport = Transport::of(observer, connect).unwrap_or_default();
    let served = transport.served.as_ref();
    let followed =
        (served.is_some() && transport.has_own_client).then(|| WorkerTls::with_broker_ca(None));
    let Some(mut tls) = WorkerTls::of(key.name, &connect.spec.tls).or(followed) else {
        return Ok((None, None));
    };
    // Workers that insist on TLS keep the last CA while their broker serves none.
    let ca = served.map_or_else(|| copied_ca(scope), |it| it.authorities.clone());
    if let Some(name) = tls.secret.clone().filter(|_| !tls.copies_ca) {
        let data = secret_data(observer, key.namespace, &name).await?;
        prerequisites.push(Prerequisite {
            what: format!("tls.certSecretName: Secret {name}"),
            present: Some(data.is_some()),
        });
        let data = data.unwrap_or_default();
        if own_ca(&data).is_none() && (served.is_some() || ca.is_some()) {
            let has_identity = data.contains_key("tls.crt") && data.contains_key("tls.key");
            tls = WorkerTls::with_broker_ca(has_identity.then_some(name));
        } else {
            tls.files = data.keys().cloned().collect();
        }
    }
    tls.server_name = served
        .and_then(BrokerTls::name_for_service)
        .map(str::to_owned);
    if !tls.copies_ca {
        return Ok((Some(tls), None));
    }
    let cluster = &connect.spec.cluster_ref.name;
    prerequisites.push(Prerequisite {
        what: format!("the certificate of RivvenCluster {cluster} (its tls.enabled)"),
        present: Some(ca.is_some()),
    });
    Ok((Some(tls), ca))
}

/// Returns the CAs in the Secret of a connect. Some issuers write an empty `ca.crt`.
pub(super) fn own_ca(data: &SecretData) -> Option<&Vec<u8>> {
    data.get("ca.crt").filter(|ca| !ca.trim_ascii().is_empty())
}

fn copied_ca(scope: &Scope<'_>) -> Option<String> {
    let map: ConfigMap = object::typed(scope.accepted.config_map.as_ref()?);
    map.data?.remove(names::AUTHORITIES_KEY)
}

/// Copies the brokers' CAs to the workers' ConfigMap, because the workers may be in another namespace.
pub(super) fn copy_ca(ca: Option<String>, objects: &mut Objects) {
    if let (Some(ca), Some(map)) = (ca, objects.desired.get_mut(&Object::ConfigMap)) {
        object::edit(map, |map: &mut ConfigMap| {
            let files = map.data.get_or_insert_default();
            files.insert(names::AUTHORITIES_KEY.to_owned(), ca);
        });
    }
}
