//! The cluster-wide operator: its speed, and its installation and upgrade with the chart.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Api;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_test_support::bounds;
use serde_json::{Value, json};

fn median(mut all: Vec<Duration>) -> f64 {
    all.sort();
    all[all.len() / 2].as_secs_f64()
}

async fn ready_at(place: &Place, name: &str) -> Result<Instant> {
    wait::closely("Ready", || async {
        let phase = place
            .get::<RivvenCluster>(name)
            .await?
            .status
            .and_then(|s| s.phase);
        Ok((phase == Some(Phase::Ready)).then(Instant::now))
    })
    .await
}

#[tokio::test]
async fn the_chart_passes_helm_test_and_can_be_upgraded_and_uninstalled() -> Result<()> {
    operator::ensure(&[]).await?;
    operator::helm(&[
        "test",
        operator::RELEASE,
        "--namespace",
        operator::NAMESPACE,
        "--timeout",
        "1m",
    ])
    .await?;
    operator::ensure(&["watchNamespaces={default}"]).await?;
    operator::uninstall().await?;
    // The CRDs must outlive the release, because deleting them would delete every cluster.
    let definitions = Api::<CustomResourceDefinition>::all(rivven_e2e::client().await?);
    ensure!(
        definitions
            .get_opt("rivvenclusters.rivven.io")
            .await?
            .is_some(),
        "their definitions are gone"
    );
    operator::ensure(&[]).await.map(drop)
}

mod long {
    use super::*;

    mod benchmark {
        use super::*;

        #[tokio::test]
        async fn a_cluster_becomes_ready_almost_as_fast_as_a_bare_pod() -> Result<()> {
            operator::ensure(&[]).await?;
            let place = Place::alone("quick").await?;
            let (mut with, mut alone) = (Vec::new(), Vec::new());
            for round in 0..bounds::limit(5, 3) {
                let name = format!("r{round}");
                let began = Instant::now();
                place.cluster(&name, json!({})).await?;
                let ready = ready_at(&place, &name).await?;
                with.push(ready.duration_since(began));

                // The baseline: the same StatefulSet under another name, without the operator.
                let set_name = format!("rivven-{name}");
                let set = wait::until("the StatefulSet", || place.find::<StatefulSet>(&set_name));
                let set = set.await?;
                let text = serde_json::to_string(
                    &json!({ "metadata": { "name": format!("rivven-b{name}") }, "spec": set.spec }),
                )?;
                // The operator keeps a second start from getting a new volume, but this is the copy's first start.
                let text = text.replace("RIVVEN_EXPECTS_RECORDS_FILE", "UNUSED");
                let mut bare: Value = serde_json::from_str(&text)?;
                bare["spec"]["volumeClaimTemplates"][0]["spec"]["volumeName"].take();
                for pointer in [
                    "/spec/selector/matchLabels",
                    "/spec/template/metadata/labels",
                ] {
                    bare.pointer_mut(pointer).context("labels")?["app.kubernetes.io/instance"] =
                        json!(format!("b{name}"));
                }
                bare["spec"]["template"]["metadata"]["labels"]["rivven.io/cluster"] =
                    json!(format!("b{name}"));
                let began = Instant::now();
                place.create::<StatefulSet>(bare).await?;

                let pod = format!("rivven-b{name}-0");
                wait::closely("the bare pod ready", || async {
                    let pod = place.find::<Pod>(&pod).await?;
                    let conditions = pod
                        .and_then(|pod| pod.status)
                        .and_then(|status| status.conditions)
                        .unwrap_or_default();
                    Ok(conditions
                        .iter()
                        .any(|c| c.type_ == "Ready" && c.status == "True")
                        .then_some(()))
                })
                .await?;
                alone.push(began.elapsed());
            }
            println!("apply to Ready {with:.2?}, the StatefulSet alone {alone:.2?}");
            // Take each median separately: a readiness probe that narrowly misses adds a second to either time.
            let (with, alone) = (median(with), median(alone));
            let ratio = with / alone;
            println!(
                "medians: apply to Ready {with:.2} s, the StatefulSet alone {alone:.2} s, ratio {ratio:.2}"
            );
            let most = bounds::limit(1.5, 4.0);
            ensure!(ratio <= most, "at most {most} times: {ratio:.2}");
            place.done().await
        }
    }
}
