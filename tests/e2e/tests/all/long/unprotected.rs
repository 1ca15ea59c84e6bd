//! A broker does not start without its volume check and its proxy.

use anyhow::{Result, ensure};
use rivven_e2e::{Place, wait};
use rivven_operator::api::RivvenCluster;
use serde_json::json;

#[tokio::test]
async fn a_broker_waits_for_the_image_of_its_sidecars_and_starts_when_that_is_corrected()
-> Result<()> {
    let place = Place::with_operator("unprotected", &["backupImage=localhost/missing:1"]).await?;
    place.cluster("x", json!({})).await?;
    let names_image = |cluster: Option<RivvenCluster>| {
        let status = cluster?.status?;
        let is_named = status.message.as_ref()?.contains("localhost/missing");
        is_named.then_some(status)
    };
    let status = wait::watched("the missing image", &place.api(), "x", names_image).await?;
    ensure!(status.ready.as_deref() == Some("0/1"), "{status:?}");

    place.operator()?.set("backupImage=").await?;
    place.ready_topic("orders", 1).await?;
    place.done().await
}
