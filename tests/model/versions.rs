//! No version takes the safeguards from a broker unannounced.

use serde_json::json;

use crate::one_broker::{force_version, reports, running};
use crate::support::{
    World, assert_message, assert_phase, changed, cluster, condition, pods, status,
};

#[tokio::test(start_paused = true)]
async fn an_untested_version_waits_until_it_is_forced_and_then_warns() {
    let world = running().await;
    let before = pods(&world);
    changed(&world, json!({ "version": "0.0.99" })).await;
    assert_phase(&status(&world), "Ready", "VersionUntested");
    assert_message(&status(&world), "rivven.io/force-version=0.0.99");
    assert_eq!(pods(&world), before);
    force_version(&world, "0.0.99");
    reports(&world, "ClientsUnprotected").await;
    assert_eq!(status(&world)["version"], "0.0.99");
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_of_an_untested_version_runs_and_warns() {
    let world: World = World::with(cluster(&json!({ "replicas": 1, "version": "0.0.99" }))).await;
    assert_phase(&status(&world), "Ready", "ClientsUnprotected");
    assert_message(
        &condition(&status(&world), "ClientsProtected"),
        "0.0.99 is untested",
    );
    changed(&world, json!({ "sidecars": { "proxyDisabled": true } })).await;
    assert_phase(&status(&world), "Ready", "VolumeUnchecked");
}
