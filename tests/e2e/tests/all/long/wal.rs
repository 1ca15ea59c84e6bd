//! The write-ahead log of the released broker, with and without the sidecar that trims it.

use anyhow::{Result, ensure};
use rivven_e2e::{Place, broker};
use rivven_operator::api::Phase;
use serde_json::json;

/// Reading a log of this size takes more memory than the broker has.
const MEGABYTES: u64 = 80;

async fn write(place: &Place) -> Result<()> {
    let records = (0..MEGABYTES).map(|_| vec![b'x'; 1_000_000]);
    place.publish("rivven-x-0", "orders", records).await
}

#[tokio::test]
async fn a_broker_serves_without_a_wal_trimmer_and_is_repaired_if_it_cannot_start() -> Result<()> {
    let place = Place::with_operator("wal", &["backupImage=localhost/missing:1"]).await?;
    let resources = json!({ "limits": { "memory": "96Mi" } });
    place
        .cluster("x", json!({ "resources": resources }))
        .await?;
    place.ready_topic("orders", 1).await?;
    let status = place.cluster_reports("x", "WalNotTrimmed").await?;
    ensure!(status.phase == Some(Phase::Ready), "{status:?}");
    let operator = place.operator()?;
    let exchange = format!(
        "\"$RIVVEN_BIN/kubectl\" --namespace {} exec deployment/rivven-operator -- /rivven-operator exchange --broker rivven-x.$NAMESPACE.svc:9292",
        operator.namespace
    );
    place.shell(&exchange).await?;

    // The TLS proxy uses the trimmer's image, and the broker cannot serve without the proxy.
    let before = place.pods("x").await?["rivven-x-0"].clone();
    let tls = json!({ "enabled": true, "issuerRef": { "name": "any" } });
    place.change("x", json!({ "tls": tls })).await?;
    let message = place
        .cluster_reports("x", "PodCheckFailed")
        .await?
        .message
        .unwrap_or_default();
    ensure!(
        message.starts_with("tls: ") && message.contains("localhost/missing"),
        "{message}"
    );
    place.change("x", json!({ "tls": null })).await?;
    place.cluster_reports("x", "WalNotTrimmed").await?;
    ensure!(place.pods("x").await?["rivven-x-0"] == before);

    write(&place).await?;
    broker::kill(&place, "rivven-x-0").await?;
    place.cluster_reports("x", "OutOfMemory").await?;
    operator.set("backupImage=").await?;
    place.as_wanted("x").await?;

    write(&place).await?;
    let restarts = place.status("x").await?.brokers[0].restarts;
    broker::kill(&place, "rivven-x-0").await?;
    place.shell(&format!(
        "kubectl wait pod/rivven-x-0 --timeout=3m --for=jsonpath='{{.status.containerStatuses[0].restartCount}}'={}
        kubectl wait pod/rivven-x-0 --timeout=3m --for=condition=Ready",
        restarts + 1
    )).await?;
    ensure!(place.as_wanted("x").await?.brokers[0].restarts == restarts + 1);
    let bounds = place.bounds("rivven-x-0", "orders").await?;
    ensure!(bounds == (0, 2 * MEGABYTES), "{bounds:?}");
    place.done().await
}
