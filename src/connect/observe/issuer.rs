//! Observes what workers need for a client certificate from `tls.issuerRef`.

use rivven_fsm::connect::Object;
use rivven_fsm::facts::{Prerequisite, Presence};

use super::scope::Scope;
use super::secrets::secret_data;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::names;

pub(super) enum Issuance {
    /// The spec names no issuer, or its Certificate is written like any other object.
    Unchecked,
    Required(Prerequisite),
    /// Only the Certificate is written, because no worker restarts for a Secret that may never be issued.
    Awaited,
}

/// Requires the issued Secret once the Certificate is up to date. Before that, a missing prerequisite
/// would keep the Certificate from being written.
pub(super) async fn observe(
    scope: &Scope<'_>,
    connect: ObjectKey<'_>,
    compared: &[(Object, Presence)],
) -> Result<Issuance, ObserveError> {
    let Some((_, certificate)) = compared.iter().find(|it| it.0 == Object::Certificate) else {
        return Ok(Issuance::Unchecked);
    };
    let (observer, name) = (
        scope.observer,
        names::connect_certificate_secret(connect.name),
    );
    let secret = secret_data(observer, connect.namespace, &name).await?;
    let is_first_issuer = scope
        .accepted
        .spec
        .as_ref()
        .is_some_and(|it| it.tls.issuer_ref.is_none());
    Ok(if *certificate == Presence::Current {
        Issuance::Required(Prerequisite {
            what: format!(
                "Secret {name}, which cert-manager issues (see kubectl describe certificate),"
            ),
            present: Some(secret.is_some()),
        })
    } else if secret.is_none() && is_first_issuer {
        Issuance::Awaited
    } else {
        Issuance::Unchecked
    })
}
