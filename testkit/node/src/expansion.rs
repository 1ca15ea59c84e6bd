//! Expands volumes. They are folders without a limit, so only their reported size changes.

use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

/// A driver takes some time, during which the demo's producer writes.
const DURATION: Duration = Duration::from_secs(2);

/// Creates the default storage class.
pub(crate) async fn create_class(client: &Client) -> Result<()> {
    let default = (
        "storageclass.kubernetes.io/is-default-class".into(),
        "true".into(),
    );
    let class = StorageClass {
        metadata: ObjectMeta {
            name: Some("folders".into()),
            annotations: Some([default].into()),
            ..ObjectMeta::default()
        },
        provisioner: "rivven.io/folders".into(),
        allow_volume_expansion: Some(true),
        ..StorageClass::default()
    };
    Api::all(client.clone())
        .create(&PostParams::default(), &class)
        .await?;
    Ok(())
}

/// Gives each bound claim the size that it requests.
pub(crate) async fn run(client: Client) {
    let claims = watcher(Api::all(client.clone()), watcher::Config::default());
    let mut claims = pin!(claims.default_backoff().applied_objects());
    while let Some(claim) = claims.next().await {
        // The watcher tries again after an error.
        if let Ok(claim) = claim
            && let Err(error) = expand(&client, &claim).await
        {
            eprintln!("claim {}: {error:#}", claim.name_any());
        }
    }
}

async fn expand(client: &Client, claim: &PersistentVolumeClaim) -> Result<()> {
    let spec = claim.spec.clone().unwrap_or_default();
    let requested = spec.resources.and_then(|it| it.requests);
    let capacity = claim.status.as_ref().and_then(|it| it.capacity.clone());
    let Some(volume) = spec
        .volume_name
        .filter(|_| capacity.is_some() && capacity != requested)
    else {
        return Ok(());
    };
    tokio::time::sleep(DURATION).await;
    let params = PatchParams::default();
    let size = json!({ "capacity": requested });
    Api::<PersistentVolume>::all(client.clone())
        .patch_metadata(&volume, &params, &Patch::Merge(json!({ "spec": size })))
        .await?;
    Api::<PersistentVolumeClaim>::namespaced(
        client.clone(),
        &claim.namespace().unwrap_or_default(),
    )
    .patch_status(
        &claim.name_any(),
        &params,
        &Patch::Merge(json!({ "status": size })),
    )
    .await?;
    Ok(())
}
