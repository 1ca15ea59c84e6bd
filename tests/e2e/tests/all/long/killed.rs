//! Kills a released broker during writes, with and without the crash protection in its pod.

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use rivven_conformance::load::Report;
use rivven_e2e::load::Load;
use rivven_e2e::{Place, broker, wait};
use rivven_operator::annotations;
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_operator::names;
use serde_json::json;

/// Waits until the broker is ready, and returns its container ID.
async fn serving(place: &Place, pod: &str, before: Option<&str>) -> Result<String> {
    wait::until(&format!("{pod} serves"), || async {
        let status = place
            .find::<Pod>(pod)
            .await?
            .and_then(|pod| pod.status)
            .unwrap_or_default();
        let container = status
            .container_statuses
            .unwrap_or_default()
            .into_iter()
            .next();
        let id = container
            .filter(|container| container.ready)
            .and_then(|container| container.container_id);
        Ok(id.filter(|id| Some(id.as_str()) != before))
    })
    .await
}

/// Kills the broker `times` times, alternating between SIGKILL and a pod deletion with too short a
/// grace period. The deletion replaces the pod, which resets the kubelet's restart backoff.
async fn kill(place: &Place, cluster: &str, times: u32) -> Result<()> {
    let pod = names::pod(cluster, 0);
    let mut running = serving(place, &pod, None).await?;
    for turn in 0..times {
        // Kill at an arbitrary moment, but only after new writes.
        tokio::time::sleep(Duration::from_millis(
            1500 + u64::from(std::process::id() * (turn + 7) % 1000),
        ))
        .await;
        if turn % 2 == 0 {
            broker::kill(place, &pod).await?;
        } else {
            place
                .api::<Pod>()
                .delete(&pod, &DeleteParams::default().grace_period(1))
                .await?;
        }
        running = serving(place, &pod, Some(&running)).await?;
    }
    Ok(())
}

/// Creates a cluster of one released broker, and starts writing to it.
async fn loaded(place: &Place, name: &str, annotations: serde_json::Value) -> Result<Load> {
    let spec = json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "320Mi" } });
    let metadata = json!({ "name": name, "annotations": annotations });
    let cluster = json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "metadata": metadata, "spec": spec });
    place.create::<RivvenCluster>(cluster).await?;
    place.cluster_is(name, Phase::Ready).await?;
    Load::start(place, name, 1, "orders", 3).await
}

/// Kills a broker with crash protection five times, restarts it, and expands its volume.
async fn as_it_is_run(place: &Place) -> Result<Report> {
    let load = loaded(place, "safe", json!({})).await?;
    kill(place, "safe", 5).await?;
    place.as_wanted("safe").await?;
    let before = place.pods("safe").await?;
    place
        .annotate::<RivvenCluster>("safe", annotations::RESTARTED_AT.key, "now")
        .await?;
    place.restarted("safe", &before).await?;
    place.resize("safe", "640Mi").await?;
    let grown = place.as_wanted("safe").await?;
    ensure!(grown.storage.as_deref() == Some("640Mi"), "{grown:?}");
    load.report().await
}

/// Kills a broker whose crash protection is disabled by an annotation that declares it crash-safe.
async fn by_itself(place: &Place) -> Result<Report> {
    let load = loaded(
        place,
        "unsafe",
        json!({ "rivven.io/capabilities": "crash_safe_records=true" }),
    )
    .await?;
    kill(place, "unsafe", 2).await?;
    load.report().await
}

#[tokio::test]
async fn repeatedly_killing_a_released_broker_loses_no_record() -> Result<()> {
    let place = Place::new("killed").await?;
    let (safe, alone) = futures::try_join!(as_it_is_run(&place), by_itself(&place))?;
    for (what, report) in [
        ("five kills, a restart, a growth", &safe),
        ("two kills without help", &alone),
    ] {
        println!(
            "{what}: {} acknowledged, {} lost, {} moved, {} out of order, {} twice, {} unanswered",
            report.acknowledged,
            report.lost,
            report.moved,
            report.out_of_order,
            report.duplicates,
            report.retries.unanswered,
        );
    }
    ensure!(
        (safe.lost, safe.moved, safe.out_of_order) == (0, 0, 0),
        "{safe:?}"
    );
    ensure!(
        safe.acknowledged > 50 && safe.retries.retries > 0,
        "the load did not notice: {safe:?}"
    );
    let repeated = |report: &Report| report.duplicates as u64 > report.retries.unanswered;
    ensure!(!repeated(&safe), "records were written again: {safe:?}");
    ensure!(
        alone.lost > 0 || repeated(&alone),
        "a broker that is not helped loses records or repeats them, or this test could find nothing: {alone:?}"
    );
    place.done().await
}
