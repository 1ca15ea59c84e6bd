//! The defaults, three brokers of `latest`, work after one edit.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use rivven_e2e::{Place, wait};
use rivven_operator::api::RivvenCluster;
use serde_json::json;

#[tokio::test]
async fn the_released_broker_is_recognized_and_a_crashing_cluster_is_repaired() -> Result<()> {
    const OVERRIDES: &str = "rivven.io/capabilities";
    let place = Place::new("first").await?;
    let spec = json!({ "replicas": 3, "version": "latest", "image": "localhost/rivvend", "imagePullPolicy": "Never" });
    place.cluster("x", spec).await?;
    let refused = place.cluster_reports("x", "BrokerCannotCluster").await?;
    println!("{:?}", refused.message);
    ensure!(place.list::<PersistentVolumeClaim>().await?.is_empty());

    // The brokers now start, as they do when the image gives no answer.
    place
        .annotate::<RivvenCluster>("x", OVERRIDES, "clustering=true")
        .await?;
    println!(
        "{:?}",
        place.cluster_reports("x", "CrashLoop").await?.message
    );
    let edit =
        json!({ "metadata": { "annotations": { OVERRIDES: null } }, "spec": { "replicas": 1 } });
    place.patch::<RivvenCluster>("x", edit).await?;
    place.ready_topic("orders", 1).await?;
    let names_claims = |it: Option<RivvenCluster>| {
        it?.status?
            .message
            .filter(|it| it.contains("data-rivven-x-1 data-rivven-x-2"))
    };
    println!(
        "{}",
        wait::watched("unused claims", &place.api(), "x", names_claims).await?
    );
    place.done().await
}
