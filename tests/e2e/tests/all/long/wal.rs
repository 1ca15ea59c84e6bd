//! The write-ahead log of the released broker, with and without the sidecar that trims it.

use anyhow::{Result, ensure};
use rivven_e2e::{Place, broker, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use serde_json::json;

/// Reading a log of this size takes more memory than the broker has.
const MEGABYTES: u64 = 80;

async fn write(place: &Place) -> Result<()> {
    let records = (0..MEGABYTES).map(|_| vec![b'x'; 1_000_000]);
    place.publish("rivven-x-0", "orders", records).await
}

async fn serves_without_trimmer(place: &Place) -> Result<()> {
    let is_so = |cluster: Option<RivvenCluster>| {
        let status = cluster?.status?;
        let reports = |reason| status.conditions.iter().any(|it| it.reason == reason);
        let is_ready = status.phase == Some(Phase::Ready);
        (is_ready && reports("WalNotTrimmed") && !reports("PodCheckFailed")).then_some(())
    };
    wait::watched("a broker without a trimmer", &place.api(), "x", is_so).await
}

#[tokio::test]
async fn a_broker_serves_without_a_wal_trimmer_and_is_repaired_if_it_cannot_start() -> Result<()> {
    let place = Place::with_operator("wal", &["backupImage=localhost/missing:1"]).await?;
    let resources = json!({ "limits": { "memory": "96Mi" } });
    // The proxy and the volume check have the trimmer's image, and the broker would wait for them.
    let without_proxy = json!({ "proxyDisabled": true });
    let spec = json!({ "resources": resources, "sidecars": without_proxy });
    place.cluster("x", spec).await?;
    let advice = |cluster: Option<RivvenCluster>| {
        let message = cluster?.status?.message?;
        let mut parts = message.split('`');
        let command = parts.find(|it| it.starts_with("kubectl annotate"));
        command.map(str::to_owned)
    };
    let skip_check = wait::watched("the waiting pod", &place.api(), "x", advice).await?;
    place.shell(&skip_check).await?;
    place.ready_topic("orders", 1).await?;
    serves_without_trimmer(&place).await?;
    let operator = place.operator()?;
    let exchange = format!(
        "\"$RIVVEN_BIN/kubectl\" --namespace {} exec deployment/rivven-operator -- /rivven-operator exchange --broker rivven-x.$NAMESPACE.svc:9292",
        operator.namespace
    );
    place.shell(&exchange).await?;

    // The TLS proxy uses the trimmer's image, and the broker cannot serve without the proxy.
    let before = place.pods("x").await?["rivven-x-0"].clone();
    let tls = json!({ "enabled": true, "issuerRef": { "name": "any" } });
    let with_proxy = json!({ "proxyDisabled": null });
    let spec = json!({ "tls": tls, "sidecars": with_proxy });
    place.change("x", spec).await?;
    let message = place
        .cluster_reports("x", "PodCheckFailed")
        .await?
        .message
        .unwrap_or_default();
    ensure!(
        message.contains("tls: ") && message.contains("localhost/missing"),
        "{message}"
    );
    let spec = json!({ "tls": null, "sidecars": without_proxy });
    place.change("x", spec).await?;
    serves_without_trimmer(&place).await?;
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
