//! Looks for the owner of a backup's archive in this Kubernetes.

use kube::Resource;
use kube::api::ListParams;
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::names;

use crate::facts::archive_owner;
use crate::lenient;
use crate::server::Server;

/// Whether another cluster owns the archive, exists here, and still has a backup to it. An owner that the person may
/// not read is unknown, like one in another Kubernetes.
pub async fn runs_here(server: &Server, backup: &RivvenBackup) -> Result<bool, kube::Error> {
    match look_up(server, backup).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(false),
        found => found,
    }
}

async fn look_up(server: &Server, backup: &RivvenBackup) -> Result<bool, kube::Error> {
    let owner = archive_owner(backup);
    // The name comes from the store, and becomes a part of a URL.
    let place = owner.and_then(|it| it.cluster.as_ref()?.split_once('/'));
    let Some((namespace, cluster)) =
        place.filter(|it| names::is_valid(it.0) && names::is_valid(it.1))
    else {
        return Ok(false);
    };
    let path = RivvenCluster::url_path(&(), Some(namespace));
    let found: RivvenCluster = lenient::read(server.get_at(&path, cluster).await?)?;
    if found.metadata.uid.as_ref() != owner.map(|it| &it.uid) {
        return Ok(false);
    }
    let backups = backups_of(server, namespace, cluster).await?;
    Ok(backups.iter().any(|it| url(it) == url(backup)))
}

/// The backups of a cluster. Those of other clusters are not parsed, so that a malformed one stops no recovery.
pub async fn backups_of(
    server: &Server,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<RivvenBackup>, kube::Error> {
    let params = ListParams::default();
    let mut all = server
        .list::<RivvenBackup>(Some(namespace), &params)
        .await?;
    all.retain(|it| it["spec"]["clusterRef"]["name"] == cluster);
    all.into_iter().map(lenient::read).collect()
}

/// Two claims of different names can hold the same folder, so only the URL counts.
fn url(backup: &RivvenBackup) -> &str {
    backup.spec.destination.url.trim_end_matches('/')
}
