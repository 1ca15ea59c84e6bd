//! Resizing, pausing and stopping the released broker.

use anyhow::{Result, ensure};
use rivven_e2e::Place;
use rivven_operator::api::Phase;
use serde_json::json;

#[tokio::test]
async fn a_broker_is_resized_paused_and_stopped_and_keeps_its_records() -> Result<()> {
    let place = Place::new("daily").await?;
    let memory = |request: &str, limit: &str| json!({ "resources": { "requests": { "memory": request }, "limits": { "memory": limit } } });
    let mut spec = memory("64Mi", "256Mi");
    spec["maintenanceWindows"] = json!([{ "schedule": "0 3 29 2 *", "durationMinutes": 5 }]);
    place.cluster("x", spec).await?;
    place.topic("orders", "x", json!({})).await?;
    place.topic_is("orders", Phase::Ready).await?;
    place.publish("rivven-x-0", "orders", ["kept"]).await?;
    let before = place.pods("x").await?;

    place.change("x", memory("900Ti", "900Ti")).await?;
    place.cluster_reports("x", "NoNodeFits").await?;
    place.change("x", memory("96Mi", "512Mi")).await?;
    place.as_wanted("x").await?;
    place.shell("kubectl wait pod/rivven-x-0 --timeout=3m --for=jsonpath='{.status.containerStatuses[0].resources.limits.memory}=512Mi'").await?;
    place
        .change(
            "x",
            json!({ "storage": { "storageClassName": "rivven-local" } }),
        )
        .await?;
    let status = place.as_wanted("x").await?;
    ensure!(
        place.pods("x").await? == before && status.brokers[0].restarts == 0,
        "{status:?}"
    );

    place.shell("kubectl rivven pause x").await?;
    ensure!(place.cluster_reports("x", "Paused").await?.phase == Some(Phase::Ready));
    place.shell("kubectl rivven resume x; kubectl rivven stop x; kubectl wait pod/rivven-x-0 --for=delete --timeout=3m").await?;
    ensure!(place.cluster_reports("x", "Stopped").await?.phase == Some(Phase::Pending));
    place.topic_is("orders", Phase::Pending).await?;
    place.shell("kubectl rivven start x").await?;
    place.topic_is("orders", Phase::Ready).await?;
    ensure!(place.records("rivven-x-0", "orders").await? == ["kept"]);
    place.done().await
}
