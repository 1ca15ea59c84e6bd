//! After an upgrade of the operator, a broker's sidecars have the earlier image until the broker restarts.

use rivven_sim::Behaviour;
use rivven_test_support::commits::FATAL_VARIABLE;
use serde_json::{Value, json};

use crate::one_broker::{reports, restart_operator, running};
use crate::support::play::crashes_if_fatal;
use crate::support::{
    CLUSTERS, World, assert_message, assert_phase, change, condition, items, pods, restarted,
    status, text,
};

const OLD: &str = "operator:test";
const NEW: &str = "operator:next";

fn sidecar_images(pod: &Value) -> Vec<String> {
    let init = pod["spec"]["initContainers"]
        .as_array()
        .into_iter()
        .flatten();
    let sidecars = init.chain(items(&pod["spec"]["containers"]).skip(1));
    sidecars.map(|it| text(&it["image"])).collect()
}

async fn upgrade(world: &mut World) {
    let before = pods(world);
    world.image = NEW;
    restart_operator(world).await;
    assert_eq!(pods(world), before);
}

#[tokio::test(start_paused = true)]
async fn a_restart_is_advised_until_the_sidecars_have_the_operators_image() {
    let mut world = running().await;
    upgrade(&mut world).await;
    let advice = condition(&status(&world), "RestartAdvised");
    assert_eq!(advice["reason"], "PodsOutdated");
    assert_message(&advice, OLD);

    let before = pods(&world);
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    restarted(&world, &before).await;
    assert!(condition(&status(&world), "RestartAdvised").is_null());
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_cannot_pull_its_old_sidecars_gets_the_current_ones() {
    let logins = json!({ "auth": { "enabled": true, "mechanism": "scram", "mode": "Enforce" } });
    let fatal = json!({ "env": [{ "name": FATAL_VARIABLE, "value": "0" }] });
    for (edit, reason) in [
        (json!({}), "AsWanted"),
        (logins, "AsWanted"),
        (
            json!({ "storage": { "size": "1Mi" } }),
            "StorageShrinkRefused",
        ),
        (fatal, "RolloutHalted"),
    ] {
        let mut world = running().await;
        world.behave(crashes_if_fatal);
        change(&world, &edit);
        reports(&world, reason).await;
        world.pass(60).await;
        upgrade(&mut world).await;

        world.behave(|pod| {
            let is_old = sidecar_images(pod).iter().any(|it| it == OLD);
            is_old.then_some(Behaviour::Waits("check-volume", "ImagePullBackOff"))
        });
        world.delete("pods", "rivven-x-0");
        world.pass(90).await;
        assert_phase(&status(&world), "Ready", reason);
        let pod = world.get("pods", "rivven-x-0");
        assert_eq!(sidecar_images(&pod), [NEW; 3], "{edit}");
        assert!(!pod.to_string().contains(FATAL_VARIABLE));
    }
}
