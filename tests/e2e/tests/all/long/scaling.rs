//! Brokers that join and leave while records are written.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use rivven_e2e::load::Load;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_operator::names;
use serde_json::json;

const PARTITIONS: u32 = 6;

/// Scales the cluster as `kubectl scale` does.
async fn scale(place: &Place, replicas: u32) -> Result<()> {
    let patch = Patch::Merge(json!({ "spec": { "replicas": replicas } }));
    place
        .api::<RivvenCluster>()
        .patch_scale("x", &PatchParams::default(), &patch)
        .await?;
    Ok(())
}

/// Waits until the cluster matches its spec, and checks that `replicas` brokers serve.
async fn serving(place: &Place, replicas: u32) -> Result<()> {
    let status = place.as_wanted("x").await?;
    ensure!(
        status.ready == Some(format!("{replicas}/{replicas}")),
        "{status:?}"
    );
    ensure!(place.pods("x").await?.len() == replicas as usize);
    Ok(())
}

/// How many replicas of the topic each broker holds, once the first broker reports all in sync. Its
/// metadata may lag behind the leader's.
async fn held(place: &Place) -> Result<BTreeMap<String, u32>> {
    wait::until("three replicas of each partition in sync", || async {
        let held = held_now(place).await;
        Ok(held
            .inspect_err(|error| println!("not yet: {error:#}"))
            .ok())
    })
    .await
}

async fn held_now(place: &Place) -> Result<BTreeMap<String, u32>> {
    let door = place.door("rivven-x-0", names::CLIENT_PORT).await?;
    let mut wire =
        rivven_conformance::wire::Wire::connect(&door.address, Duration::from_secs(5)).await?;
    let mut held = BTreeMap::new();
    for topic in wire.cluster_metadata(&["orders"]).await?.topics {
        for partition in topic.partitions {
            ensure!(
                partition.replicas.len() == 3 && partition.isr.len() == 3,
                "{partition:?}"
            );
            for node in partition.isr {
                *held.entry(node).or_default() += 1;
            }
        }
    }
    Ok(held)
}

#[tokio::test]
async fn scaling_from_three_to_five_and_back_succeeds_under_load() -> Result<()> {
    let place = Place::new("scaled").await?;
    let load = Load::on_three(&place, 5, PARTITIONS, json!({ "rebalance": true })).await?;
    let before = place.pods("x").await?;
    let began = Instant::now();
    scale(&place, 5).await?;
    wait::closely("Scaling", || async {
        Ok((place.status("x").await?.phase == Some(Phase::Scaling)).then_some(()))
    })
    .await?;
    serving(&place, 5).await?;
    let (out, even) = (began.elapsed(), held(&place).await?);
    println!(
        "3 to 5: {:.2} s; replicas in sync: {even:?}",
        out.as_secs_f64()
    );
    ensure!(
        even.len() == 5 && even.values().all(|held| (3..=4).contains(held)),
        "{even:?}"
    );
    let began = Instant::now();
    scale(&place, 3).await?;
    serving(&place, 3).await?;
    println!(
        "5 to 3: {:.2} s; replicas in sync: {:?}",
        began.elapsed().as_secs_f64(),
        held(&place).await?
    );
    ensure!(
        place.pods("x").await? == before,
        "those that stayed were not touched"
    );
    // A deleted claim stays until Kubernetes has removed its finalizer, which Ready does not wait for.
    wait::until("the claims of the removed brokers deleted", || async {
        let claims = place
            .api::<PersistentVolumeClaim>()
            .list(&ListParams::default())
            .await?;
        Ok((claims.items.len() == 3).then_some(()))
    })
    .await?;
    load.finish("three became five and three again").await?;
    place.done().await
}

/// The `HorizontalPodAutoscaler` enforces its bounds via the `scale` subresource, even without metrics.
#[tokio::test]
async fn an_autoscaler_scales_the_cluster() -> Result<()> {
    let place = Place::new("autoscaled").await?;
    let load = Load::on_three(&place, 4, PARTITIONS, json!({})).await?;
    let api = place.api::<HorizontalPodAutoscaler>();
    let target =
        json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "name": "x" });
    let spec = json!({ "scaleTargetRef": target, "minReplicas": 4, "maxReplicas": 5 });
    let scaler = serde_json::from_value(json!({ "metadata": { "name": "x" }, "spec": spec }))?;
    api.create(&PostParams::default(), &scaler).await?;
    wait::until("asked for four", || async {
        Ok((place.get::<RivvenCluster>("x").await?.spec.replicas == 4).then_some(()))
    })
    .await?;
    serving(&place, 4).await?;
    let bounds = Patch::Merge(json!({ "spec": { "minReplicas": 1, "maxReplicas": 3 } }));
    api.patch("x", &PatchParams::default(), &bounds).await?;
    wait::until("asked for three", || async {
        Ok((place.get::<RivvenCluster>("x").await?.spec.replicas == 3).then_some(()))
    })
    .await?;
    serving(&place, 3).await?;
    load.finish("scaled by an autoscaler").await?;
    place.done().await
}
