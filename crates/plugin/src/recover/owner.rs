//! Looks for the owner of a backup's archive in this Kubernetes.

use kube::Resource;
use kube::api::ListParams;
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use serde_json::Value;

use crate::name;
use crate::server::Server;

/// Whether another cluster owns the archive, exists here, and still has a backup to it. An owner that the person may
/// not read is unknown, like one in another Kubernetes.
pub async fn runs_here(server: &Server, backup: &Value) -> Result<bool, kube::Error> {
    match look_up(server, backup).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(false),
        found => found,
    }
}

async fn look_up(server: &Server, backup: &Value) -> Result<bool, kube::Error> {
    let owner = &backup["status"]["archiveOwner"];
    // The name comes from the store, and becomes a part of a URL.
    let place = owner["cluster"].as_str().and_then(|it| it.split_once('/'));
    let Some((namespace, cluster)) =
        place.filter(|it| name::is_valid(it.0) && name::is_valid(it.1))
    else {
        return Ok(false);
    };
    let path = RivvenCluster::url_path(&(), Some(namespace));
    if server.get_at(&path, cluster).await?["metadata"]["uid"] != owner["uid"] {
        return Ok(false);
    }
    let backups = server
        .list::<RivvenBackup>(Some(namespace), &ListParams::default())
        .await?;
    Ok(backups
        .iter()
        .any(|it| it["spec"]["clusterRef"]["name"] == cluster && url(it) == url(backup)))
}

/// Two claims of different names can hold the same folder, so only the URL counts.
fn url(backup: &Value) -> Option<&str> {
    Some(
        backup["spec"]["destination"]["url"]
            .as_str()?
            .trim_end_matches('/'),
    )
}
