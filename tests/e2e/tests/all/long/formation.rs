//! Cluster formation, on the test broker.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use serde_json::json;

/// How often the operator has sent a bootstrap request, according to its Events.
pub(crate) async fn bootstraps(place: &Place) -> Result<usize> {
    let events = place.api::<Event>().list(&ListParams::default()).await?;
    let reported = events
        .items
        .iter()
        .filter(|event| event.reason.as_deref() == Some("Bootstrap"));
    Ok(reported
        .map(|event| {
            event
                .series
                .as_ref()
                .map_or(1, |series| series.count.unsigned_abs() as usize)
        })
        .sum())
}

/// Waits until a cluster of three is Ready, and checks its status.
pub(crate) async fn is_whole(place: &Place, name: &str) -> Result<()> {
    let status = place
        .cluster_is(name, Phase::Ready)
        .await?
        .status
        .context("a status")?;
    ensure!(
        status.ready.as_deref() == Some("3/3") && status.brokers.iter().all(|broker| broker.ready),
        "{status:?}"
    );
    ensure!(
        status.brokers.iter().filter(|broker| broker.leader).count() == 1,
        "one leads: {:?}",
        status.brokers
    );
    ensure!(
        status.version.as_deref() == Some("0.1.0"),
        "{:?}",
        status.version
    );
    Ok(())
}

#[tokio::test]
async fn a_volume_of_another_cluster_is_never_merged() -> Result<()> {
    let place = Place::new("stale").await?;
    let claim = json!({
        "metadata": { "name": "data-rivven-x-1", "labels": { "rivven.io/cluster": "x", "rivven.io/cluster-uid": "another" } },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "320Mi" } } },
    });
    place.create::<PersistentVolumeClaim>(claim).await?;
    place.clustered("x", json!({})).await?;

    let message = wait::until("StaleVolume", || async {
        let status = place.get::<RivvenCluster>("x").await?.status;
        Ok(status
            .filter(|status| status.reason.as_deref() == Some("StaleVolume"))
            .and_then(|status| status.message))
    })
    .await?;
    ensure!(
        message.contains("data-rivven-x-1"),
        "it names the volume: {message}"
    );
    ensure!(
        place.list::<StatefulSet>().await?.is_empty(),
        "nothing is created"
    );
    place
        .delete::<PersistentVolumeClaim>("data-rivven-x-1")
        .await?;
    is_whole(&place, "x").await?;
    place.done().await
}

#[tokio::test]
async fn a_single_broker_with_clustering_forms_a_one_member_cluster() -> Result<()> {
    let place = Place::new("single").await?;
    let config = json!({ "defaultReplicationFactor": 1, "minInsyncReplicas": 1 });
    place
        .clustered("x", json!({ "replicas": 1, "config": config }))
        .await?;
    let status = place
        .cluster_is("x", Phase::Ready)
        .await?
        .status
        .context("a status")?;
    ensure!(
        status.brokers.len() == 1 && status.brokers[0].leader,
        "{:?}",
        status.brokers
    );
    ensure!(bootstraps(&place).await? == 1, "it was told of itself");
    place
        .topic("t", "x", json!({ "replicationFactor": 2 }))
        .await?;
    let topics = place.api::<rivven_operator::api::RivvenTopic>();
    wait::until("NotEnoughBrokers", || async {
        let reason = topics
            .get("t")
            .await?
            .status
            .and_then(|status| status.reason);
        Ok((reason.as_deref() == Some("NotEnoughBrokers")).then_some(()))
    })
    .await?;
    place.done().await
}
