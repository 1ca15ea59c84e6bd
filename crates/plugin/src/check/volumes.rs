//! What Kubernetes does with the brokers' volumes when their claims are deleted.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::Api;
use rivven_operator::names;

use crate::server::Server;

/// Returns the volumes that are deleted with their claims, and so with the namespace. Returns `None` if a
/// claim is not bound, or if the user may not read it or its volume.
pub(super) async fn not_retained(
    server: &Server,
    cluster: &str,
    replicas: u32,
) -> Option<Vec<String>> {
    let claims = server.api::<PersistentVolumeClaim>();
    let volumes = Api::<PersistentVolume>::all(server.client.clone());
    let mut found = Vec::new();
    // A stopped cluster keeps its first volume.
    for ordinal in 0..replicas.max(1) {
        let claim = claims.get(&names::claim(cluster, ordinal)).await.ok()?;
        let name = claim.spec?.volume_name?;
        let volume = volumes.get(&name).await.ok()?;
        if volume.spec?.persistent_volume_reclaim_policy? != "Retain" {
            found.push(name);
        }
    }
    Some(found)
}
