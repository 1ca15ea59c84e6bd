//! Which image a cluster gets if its spec names none.

use rivven_operator::api::Allowed;
use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::one_broker::{reports, restart_operator, running};
use crate::support::{World, cluster, pods, ready, released};

const UNPUBLISHED: &str = "ghcr.io/hupe1980/rivven:0.0.22";
const PUBLISHED: &str = "ghcr.io/hupe1980/rivvend:0.0.22";

fn image(world: &World) -> Value {
    world.list("pods")[0]["spec"]["containers"][0]["image"].clone()
}

/// Starts an operator that does not allow the published image, so that it creates the cluster with the
/// unpublished one, as earlier releases did.
fn create_with_unpublished_image(world: &mut World) {
    world.allowed.images = vec![UNPUBLISHED.to_owned()];
    world.start(|_| {});
    world.allowed = Allowed::default();
    world.apply(released());
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_gets_the_published_image() {
    assert_eq!(image(&running().await), PUBLISHED);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_keeps_an_image_that_was_pulled() {
    let mut world: World = World::new(1);
    create_with_unpublished_image(&mut world);
    ready(&world, 1).await.unwrap();
    let before = pods(&world);
    restart_operator(&mut world).await;
    reports(&world, "AsWanted").await;
    assert_eq!((image(&world), pods(&world)), (json!(UNPUBLISHED), before));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_never_pulled_its_image_switches_to_the_published_one() {
    let mut world: World = World::new(1);
    world
        .sim
        .behave_image(UNPUBLISHED, Behaviour::Waits("rivven", "ImagePullBackOff"));
    create_with_unpublished_image(&mut world);
    reports(&world, "ImagePullFailed").await;
    restart_operator(&mut world).await;
    reports(&world, "AsWanted").await;
    assert_eq!(image(&world), PUBLISHED);
}

#[tokio::test(start_paused = true)]
async fn the_status_suggests_one_replica_if_several_brokers_crash_under_an_unknown_tag() {
    for (replicas, is_advised) in [(3, true), (1, false)] {
        let mut world: World = World::new(1);
        world.behave(|_| Some(Behaviour::CrashLoop("Failed to open redb".into())));
        world.start(|_| {});
        world.apply(cluster(&json!({ "replicas": replicas })));
        reports(&world, "CrashLoop").await;
        let message = crate::support::status(&world)["message"].to_string();
        assert_eq!(message.contains("replicas: 1"), is_advised, "{message}");
    }
}
