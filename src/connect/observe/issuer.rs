//! Observes what workers need for a client certificate from `tls.issuerRef`.

use rivven_fsm::cluster::{Prerequisite, Presence};
use rivven_fsm::connect::Object;

use super::scope::Scope;
use super::secrets::secret_data;
use super::view::ConnectView;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::names;

/// Requires the issued Secret once the Certificate is up to date. Before that, a missing prerequisite
/// would keep the Certificate from being written.
pub(super) async fn require_secret(
    scope: &Scope<'_>,
    connect: ObjectKey<'_>,
    view: &mut ConnectView,
) -> Result<(), ObserveError> {
    let Some(certificate) = view.observation.presence(Object::Certificate) else {
        return Ok(());
    };
    let (observer, name) = (
        scope.observer,
        names::connect_certificate_secret(connect.name),
    );
    let secret = secret_data(&observer.reader, &observer.limits, connect.namespace, &name).await?;
    let is_first_issuer = scope
        .accepted
        .spec
        .as_ref()
        .is_some_and(|it| it.tls.issuer_ref.is_none());
    if *certificate == Presence::Current {
        view.observation.prerequisites.push(Prerequisite {
            what: format!(
                "Secret {name}, which cert-manager issues (see kubectl describe certificate),"
            ),
            present: Some(secret.is_some()),
        });
    } else if secret.is_none() && is_first_issuer {
        // No worker restarts for a Secret that may never be issued.
        view.observation
            .objects
            .retain(|(object, _)| *object == Object::Certificate);
    }
    Ok(())
}
