//! The sidecar that trims the write-ahead log: the broker never depends on it.

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::generations::{ALONE, upgraded};
use crate::one_broker::{message, reports, restart_operator, running};
use crate::support::broker::Fleet;
use crate::support::{
    CLUSTERS, TOPICS, World, change, condition, pods, released, restarted, status, topic_of_x,
};

fn trimmer(pod: &Value) -> Option<&Value> {
    let mut containers = pod["spec"]["containers"].as_array()?.iter();
    containers.find(|container| container["name"] == "wal-trimmer")
}

fn trimmer_image(world: &World) -> Option<Value> {
    Some(trimmer(&world.list("pods")[0])?["image"].clone())
}

fn with_trimmer(world: &World, behaviour: Behaviour) {
    world.behave(move |pod| trimmer(pod).map(|_| behaviour.clone()));
}

fn new_cluster(behaviour: Behaviour) -> World {
    let mut world = World::new(1);
    with_trimmer(&world, behaviour);
    world.start(|_| {});
    world.apply(released());
    world
}

#[tokio::test(start_paused = true)]
async fn an_operator_upgrade_keeps_the_wal_trimmer_until_the_broker_restarts() {
    let mut world = running().await;
    let before = pods(&world);
    world.image = "operator:next";
    restart_operator(&mut world).await;
    assert_eq!(pods(&world), before);
    assert_eq!(trimmer_image(&world), Some(json!("operator:test")));
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    restarted(&world, &before).await;
    assert_eq!(trimmer_image(&world), Some(json!("operator:next")));
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_wal_trimmer_is_advised_to_restart_and_gets_one_if_it_crashes() {
    for is_spec_refused in [false, true] {
        let world = upgraded::<Fleet>(ALONE).await;
        let advice = condition(&status(&world), "RestartAdvised").to_string();
        assert!(
            advice.contains("write-ahead log") && advice.contains("restarted-at"),
            "{advice}"
        );
        if is_spec_refused {
            change(&world, &json!({ "storage": { "size": "1Mi" } }));
            reports(&world, "StorageShrinkRefused").await;
        }
        let before = pods(&world);
        world.behave(|pod| trimmer(pod).is_none().then_some(Behaviour::OomKilled));
        world.pass(60).await;
        assert_eq!(world.phase(CLUSTERS, "x"), "Ready", "{}", message(&world));
        assert!(pods(&world) != before && trimmer_image(&world).is_some());
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_serves_while_the_wal_trimmer_image_cannot_be_pulled() {
        let world = new_cluster(Behaviour::SidecarPullFails);
        world.apply(topic_of_x("orders", &json!({})));
        reports(&world, "WalNotTrimmed").await;
        let before = pods(&world);
        world.pass(700).await;
        assert_eq!(world.phase(CLUSTERS, "x"), "Ready");
        assert_eq!(world.phase(TOPICS, "orders"), "Ready");
        let service = world.get("services", "rivven-x");
        assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
        let risk = condition(&status(&world), "WalTrimmed").to_string();
        assert!(
            risk.contains("ImagePullBackOff") && risk.contains("out of memory"),
            "{risk}"
        );

        with_trimmer(&world, Behaviour::Ok);
        reports(&world, "AsWanted").await;
        assert_eq!(pods(&world), before);
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_starts_without_the_wal_trimmer_if_admission_rejects_the_trimmer() {
        let refused = || Behaviour::Forbidden("exceeded quota: exact".to_owned());
        let old = upgraded::<Fleet>(ALONE).await;
        with_trimmer(&old, refused());
        old.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
        for world in [old, new_cluster(refused())] {
            reports(&world, "WalNotTrimmed").await;
            assert_eq!(trimmer_image(&world), None);
            let (before, requests) = (pods(&world), world.log().writes().0.len());
            world.pass(400).await;
            assert_eq!(world.log().writes().0.len(), requests);

            with_trimmer(&world, Behaviour::Ok);
            world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("later"));
            restarted(&world, &before).await;
            assert!(trimmer_image(&world).is_some());
        }
    }
}
