//! Checks that backups and restores can use their archive.

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};
use rivven_fsm::cluster::Prerequisite;

use crate::api::backup::Destination;
use crate::k8s::error::ObserveError;
use crate::k8s::read_cache::Key;
use crate::names;
use crate::observer::Observer;

/// What stands in the way of any backup of the cluster, and of any restore.
pub(crate) fn archive_unsupported(
    observer: &Observer,
    namespace: &str,
    cluster: &str,
) -> Vec<String> {
    let mut lacks = Vec::new();
    if observer.backup_image.is_none() {
        lacks.push("this operator does not know the image of its backups: start it with --backup-image, as its chart does".to_owned());
    }
    let cluster = observer.caches.clusters.get(namespace, cluster);
    let asks = cluster.is_some_and(|cluster| {
        let spec = cluster.0.as_ref().map(|cluster| &cluster.spec);
        spec.is_ok_and(|spec| spec.tls.enabled || spec.auth.enabled)
    });
    if asks {
        lacks.push("clusterRef: the brokers ask for TLS or a login (tls.enabled, auth.enabled), and backups and restores have neither; refer to a cluster that asks for none".to_owned());
    }
    lacks
}

/// The Secret with the credentials of the archive.
pub(crate) async fn archive_prerequisites(
    observer: &Observer,
    namespace: &str,
    archive: &Destination,
) -> Result<Vec<Prerequisite>, ObserveError> {
    let Some(name) = &archive.secret_name else {
        return Ok(Vec::new());
    };
    Ok(vec![Prerequisite {
        what: format!("Secret {name}"),
        present: Some(secret_exists(observer, namespace, name).await?),
    }])
}

async fn secret_exists(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Result<bool, ObserveError> {
    let key = Key::shared(namespace, format!("metadata of {name}"));
    if observer.read_cache.get::<()>(&key).is_some() {
        return Ok(true);
    }
    let api = Api::<Secret>::namespaced(observer.client.clone(), namespace);
    let found = api
        .get_metadata_opt(name)
        .await
        .map_err(ObserveError::reading("Secret", namespace, name))?;
    Ok(found
        .inspect(|_| observer.read_cache.insert(key, (), 0))
        .is_some())
}

/// Says so if the archive is on the volume of a broker.
pub(crate) fn archive_on_broker_volume(
    observer: &Observer,
    namespace: &str,
    archive: &Destination,
) -> Option<String> {
    let name = archive.claim_name.as_ref()?;
    let claim = observer.caches.claims.get(namespace, name)?;
    let is_a_brokers = claim.labels().contains_key(names::CLUSTER_UID);
    is_a_brokers.then(|| format!("claimName: {name} is the volume of a broker"))
}
