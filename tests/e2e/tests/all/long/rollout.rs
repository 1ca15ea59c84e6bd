//! Brokers restart one at a time while records are written. No record is lost, and a broken change
//! affects only one broker.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use rivven_e2e::commands::on_call;
use rivven_e2e::load::Load;
use rivven_e2e::{Place, wait};
use rivven_operator::annotations;
use rivven_operator::api::{Phase, RivvenCluster};
use serde_json::json;

const PARTITIONS: u32 = 6;

#[tokio::test]
async fn a_broken_image_affects_one_broker_and_reverting_it_recovers() -> Result<()> {
    let place = Place::new("broken").await?;
    let load = Load::on_three(&place, 3, PARTITIONS, json!({})).await?;
    let (before, sets) = (place.pods("x").await?, place.api::<StatefulSet>());
    let template = sets.get("rivven-x").await?.spec.context("a spec")?.template;
    place
        .change("x", json!({ "image": "localhost/no-such-image" }))
        .await?;
    let halted = wait::until("the rollout is halted", || async {
        let status = place.status("x").await?;
        let halted = status
            .conditions
            .iter()
            .any(|c| c.type_ == "SpecAccepted" && c.reason == "RolloutHalted");
        let back = sets
            .get("rivven-x")
            .await?
            .spec
            .is_some_and(|spec| spec.template == template);
        Ok((halted && back).then_some(status))
    })
    .await?;
    ensure!(halted.phase == Some(Phase::Degraded), "{halted:?}");
    ensure!(
        halted.reason.as_deref() == Some("ImagePullFailed"),
        "{halted:?}"
    );
    let now = place.pods("x").await?;
    let touched: Vec<&String> = before
        .iter()
        .filter(|(pod, uid)| now.get(*pod) != Some(*uid))
        .map(|(pod, _)| pod)
        .collect();
    ensure!(touched.len() == 1, "one broker, not {touched:?}");

    // A pod that is recreated outside of the rollout gets the last working template.
    place.delete::<Pod>(touched[0]).await?;
    let served = place
        .cluster_is("x", Phase::Ready)
        .await?
        .status
        .context("a status")?;
    ensure!(
        served.reason.as_deref() == Some("RolloutHalted"),
        "it is still said: {:?} {:?}",
        served.reason,
        served.message
    );
    let [look, revert] = on_call("A rollout has stopped")?;
    let printed = place.shell(&look).await?;
    ensure!(printed.contains("RolloutHalted"), "{printed}");
    place
        .shell(
            &revert
                .replace("IMAGE", "localhost/rivven-test-broker")
                .replace("VERSION", "0.1.0"),
        )
        .await?;
    place.as_wanted("x").await?;
    load.finish("a rollout halted by a broken image, and healed")
        .await?;
    let after = place.pods("x").await?;
    ensure!(
        before
            .iter()
            .filter(|(pod, uid)| after.get(*pod) == Some(*uid))
            .count()
            == 2,
        "two were never touched"
    );
    place.done().await
}

#[tokio::test]
async fn a_rollout_completes_whenever_the_operator_is_killed() -> Result<()> {
    let place = Place::new("killed").await?;
    let load = Load::on_three(&place, 3, PARTITIONS, json!({})).await?;
    let before = place.pods("x").await?;
    place
        .change("x", json!({ "podAnnotations": { "a": "1" } }))
        .await?;
    for restarted in 0..3 {
        place.restarted_at_least(restarted, "x", &before).await?;
        place.operator()?.kill().await?;
    }
    place.operator()?.leading().await?;
    place.restarted("x", &before).await?;
    load.finish("a rollout with the operator killed three times")
        .await?;
    place.done().await
}

#[tokio::test]
async fn an_annotation_requests_a_restart() -> Result<()> {
    let place = Place::new("asked").await?;
    let load = Load::on_three(&place, 3, PARTITIONS, json!({})).await?;
    let before = place.pods("x").await?;
    place
        .annotate::<Pod>("rivven-x-1", "rivven.io/restart", "true")
        .await?;
    let only = wait::until("broker 1 restarted, Ready", || async {
        let now = place.pods("x").await?;
        let is_new = now
            .get("rivven-x-1")
            .is_some_and(|uid| before.get("rivven-x-1") != Some(uid));
        Ok((is_new && place.status("x").await?.phase == Some(Phase::Ready)).then_some(now))
    })
    .await?;
    ensure!(
        ["rivven-x-0", "rivven-x-2"]
            .iter()
            .all(|pod| only.get(*pod) == before.get(*pod)),
        "no other: {only:?}"
    );
    place
        .annotate::<RivvenCluster>("x", annotations::RESTARTED_AT.key, "now")
        .await?;
    place.restarted("x", &only).await?;
    load.finish("restarts that were asked for").await?;
    place.done().await
}
