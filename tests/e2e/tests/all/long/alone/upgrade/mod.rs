//! Replaces the operator of the last release by this one. The test runs alone, because it replaces the CRDs too.

mod shop;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::{Phase, RivvenBackup, RivvenConnectStatus};
use serde_json::{Value, json};

use self::shop::Shop;
use crate::long::installation::{CONNECT, RESYNC, keeps_rows_during};

const OLD: &str = "localhost/rivven-operator:last-release";
const NEW: &str = "localhost/rivven-operator:dev";

/// Two namespaces go through one upgrade. The first has logins, certificates of cert-manager, a pipeline and a
/// continuous backup. The second is the [`Shop`].
#[tokio::test]
async fn an_upgrade_from_the_last_release_loses_nothing_and_restarts_no_broker_unasked()
-> Result<()> {
    operator::install_last_release(&[RESYNC]).await?;
    let place = Place::alone("upgrade").await?;
    let shop = Box::pin(Shop::install()).await?;
    let mut before = Value::Null;
    let upgrade = async {
        workers_and_backup_run(&place, OLD).await?;
        before = broker(&place, "x").await?;

        operator::ensure(&[RESYNC]).await?;
        workers_and_backup_run(&place, NEW).await?;
        new_operator_has_reconciled(&place, "x").await?;
        backup_advances(&place, "x").await
    };
    keeps_rows_during(&place, Box::pin(upgrade)).await?;
    // A worker that could not read the earlier one's state would list its tables as stale.
    let is_in_sync = |status: &RivvenConnectStatus| {
        let mut connectors = status.connectors.iter();
        status.phase == Some(Phase::Ready) && connectors.all(|it| it.stale_tables.is_empty())
    };
    place.pipeline_reports(CONNECT, is_in_sync).await?;
    let after = broker(&place, "x").await?;
    ensure!(
        before == after,
        "the broker has changed from {before:#} to {after:#}"
    );
    place.done().await?;
    Box::pin(shop.finish_upgrade()).await
}

/// Makes an edit that changes no pod, and waits until the cluster's status shows it.
async fn new_operator_has_reconciled(place: &Place, cluster: &str) -> Result<()> {
    let edit = json!({ "storage": { "scaleInPolicy": "Retain" } });
    place.change(cluster, edit).await?;
    place.as_wanted(cluster).await.map(drop)
}

/// Returns what a restart would change, and the template, whose change would cause one later.
async fn broker(place: &Place, cluster: &str) -> Result<Value> {
    let set = place
        .get::<StatefulSet>(&format!("rivven-{cluster}"))
        .await?;
    let template = set.spec.context("the StatefulSet's spec")?.template;
    let pod = place.get::<Pod>(&format!("rivven-{cluster}-0")).await?;
    let status = pod.status.context("the pod's status")?;
    let containers = [status.init_container_statuses, status.container_statuses];
    let containers = containers.into_iter().flatten().flatten();
    let containers: Vec<_> = containers.map(|it| (it.name, it.container_id)).collect();
    Ok(json!({
        "uid": pod.metadata.uid, "deleted": pod.metadata.deletion_timestamp,
        "containers": containers, "template": template,
    }))
}

/// Waits until the workers and the continuous backup are ready, all with this image.
async fn workers_and_backup_run(place: &Place, image: &str) -> Result<()> {
    let runs = |pod: &Pod| {
        let pod = json!(pod);
        pod["spec"]["containers"][0]["image"] == image
            && pod["status"]["containerStatuses"][0]["ready"] == true
    };
    for selector in ["rivven.io/worker", "app.kubernetes.io/component=follower"] {
        wait::patiently(&format!("pods {selector} with {image}"), || async {
            let pods = place.select::<Pod>(selector).await?;
            Ok((!pods.is_empty() && pods.iter().all(runs)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Waits until the archive has records that are written from now on.
async fn backup_advances(place: &Place, name: &str) -> Result<()> {
    let now = chrono::Utc::now().timestamp();
    let has_advanced = |backup: Option<RivvenBackup>| {
        let until = backup?.status?.recoverable_until?;
        (until.0.as_second() > now).then_some(())
    };
    wait::watched(
        "new records in the backup",
        &place.api(),
        name,
        has_advanced,
    )
    .await
}
