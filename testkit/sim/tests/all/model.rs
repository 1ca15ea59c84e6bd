//! Runs the conformance checks against the simulated cluster.

use std::time::Duration;

use rivven_sim::Sim;
use serde_json::json;

use crate::conformance;

#[tokio::test(start_paused = true)]
async fn the_simulator_behaves_like_an_api_server() {
    let sim = Sim::new(1);
    sim.apply(conformance::crd());
    let client = sim.client("test");
    conformance::api(&client, "default").await.unwrap();
    conformance::claims(&client, "default").await.unwrap();
    conformance::evictions(&client, "default").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_simulator_behaves_like_a_control_plane() {
    for seed in 1..=5 {
        let sim = Sim::new(seed);
        let ticker = sim.clone();
        let steps = tokio::spawn(async move {
            loop {
                ticker.step();
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        conformance::controllers(&sim.client("test"), "default")
            .await
            .unwrap();
        steps.abort();
    }
}

#[test]
fn quantities_are_stored_canonically() {
    let sim = Sim::new(1);
    for (given, stored) in [
        ("1024Mi", "1Gi"),
        ("0.5", "500m"),
        ("1000m", "1"),
        ("1.5Gi", "1536Mi"),
        ("2000", "2k"),
        ("1Gi", "1Gi"),
    ] {
        let requests = json!({ "resources": { "requests": { "storage": given } }, "accessModes": ["ReadWriteOnce"] });
        let claim = json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": format!("c{given}").to_lowercase(), "namespace": "default" }, "spec": requests });
        let kept = sim.apply(claim);
        assert_eq!(
            kept.pointer("/spec/resources/requests/storage"),
            Some(&json!(stored)),
            "{given}"
        );
    }
}
