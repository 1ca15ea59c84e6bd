//! A cluster is protected from its first second, and its first claim can still be replaced while no broker can have
//! used it.

use rivven_sim::{Behaviour, Fault, VolumeBehaviour};
use serde_json::{Value, json};

use crate::one_broker::{lose_volume, reports};
use crate::support::{
    CLAIMS, SETS, World, as_wanted, assert_phase, change, changed, cluster, status,
};

const CLAIM: &str = "data-rivven-x-0";

fn smallest() -> Value {
    cluster(&json!({ "replicas": 1 }))
}

/// Publishes a record each second, and returns the acknowledged offsets.
async fn produce(world: &World, seconds: u64) -> Vec<u64> {
    let mut offsets = Vec::new();
    for _ in 0..seconds {
        world.pass(1).await;
        offsets.extend(world.fleet.produce("orders"));
    }
    offsets
}

/// Returns a creation whose operator is down after this write. `None`: a creation has fewer writes.
async fn killed_after_write(nth: u64) -> Option<World> {
    let mut world: World = World::new(1);
    world.is_restarted = false;
    let session = world.start(|it| it.on_write(nth, Fault::CutAfter));
    world.apply(smallest());
    world.pass(20).await;
    world.stop();
    session.is_cut().then_some(world)
}

#[tokio::test(start_paused = true)]
async fn no_offset_is_acknowledged_twice_wherever_a_creation_is_interrupted() {
    let (mut nth, mut losses) = (1, 0);
    while let Some(mut world) = killed_after_write(nth).await {
        println!("killed after write {nth}");
        let acknowledged = produce(&world, 2).await;
        let had_claim = world.find(CLAIMS, CLAIM).is_some();
        if !acknowledged.is_empty() {
            lose_volume(&world, 0);
        } else if had_claim {
            world.delete(CLAIMS, CLAIM);
        }
        assert_eq!(produce(&world, 10).await, [0; 0]);

        world.start(|_| {});
        let later = produce(&world, 30).await;
        if acknowledged.is_empty() {
            assert_phase(&status(&world), "Ready", "AsWanted");
        } else {
            assert_eq!(later, [0; 0]);
            assert_phase(&status(&world), "Degraded", "VolumeLost");
            losses += 1;
        }
        nth += 1;
    }
    assert!(losses > 1 && nth > 10, "{losses} losses in {nth} writes");
}

#[tokio::test(start_paused = true)]
async fn neither_a_pause_nor_a_stop_nor_another_class_hides_the_loss_of_a_first_volume() {
    let edits = [
        json!({ "paused": false }),
        json!({ "paused": false, "stopped": true }),
        json!({ "paused": false, "storage": { "storageClassName": "fixed" } }),
    ];
    for edit in edits {
        let world: World = World::started();
        world.behave(|_| Some(Behaviour::Creating));
        world.apply(smallest());
        world.pass(1).await;
        change(&world, &json!({ "paused": true }));
        world.behave(|_| Some(Behaviour::Ok));
        assert!(!produce(&world, 10).await.is_empty());
        lose_volume(&world, 0);
        world.pass(10).await;

        changed(&world, edit.clone()).await;
        if edit["stopped"] == true {
            world.delete(CLAIMS, CLAIM);
            change(&world, &json!({ "stopped": false }));
        }
        assert_eq!(produce(&world, 30).await, [0; 0], "{edit}");
        assert_phase(&status(&world), "Degraded", "VolumeLost");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bound_claim_whose_first_pod_has_not_started_is_replaced_after_a_stop() {
    let world: World = World::started();
    world.behave(|_| Some(Behaviour::Creating));
    world.apply_and_settle(smallest()).await;
    assert_eq!(world.get(CLAIMS, CLAIM)["status"]["phase"], "Bound");
    changed(&world, json!({ "stopped": true })).await;
    world.delete(CLAIMS, CLAIM);
    world.behave(|_| Some(Behaviour::Ok));
    change(&world, &json!({ "stopped": false }));
    reports(&world, "AsWanted").await;
    assert_eq!(world.warnings("VolumeLost"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pending_claim_is_replaced_without_a_stop() {
    let world: World = World::started();
    world.sim.volumes(VolumeBehaviour::Unbound);
    world.apply_and_settle(smallest()).await;
    world.delete(CLAIMS, CLAIM);
    world.pass(5).await;
    world.sim.volumes(VolumeBehaviour::Online);
    reports(&world, "AsWanted").await;
    assert_eq!(world.warnings("VolumeLost"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_first_start_keeps_its_claim_and_is_never_upgrading() {
    for kind in ["PersistentVolumeClaim", "StatefulSet", "Pod"] {
        let world: World = World::started();
        world.sim.volumes(VolumeBehaviour::Unbound);
        world
            .sim
            .refuse(move |it| (it["kind"] == kind).then(|| "exceeded quota".to_owned()));
        world.apply(smallest());
        world.pass(90).await;
        assert!(
            status(&world)["message"]
                .to_string()
                .contains("exceeded quota"),
            "{:#}",
            status(&world)
        );
        world.sim.refuse(|_| None);
        world.behave(|_| Some(Behaviour::Ok));
        world.sim.volumes(VolumeBehaviour::Online);
        as_wanted(&world).await;
        world.settle().await.unwrap();

        let rows = world.rows("RivvenCluster", "x");
        assert!(!rows.iter().any(|it| it.contains("Upgrading")), "{rows:#?}");
        let history = world.sim.history();
        let mut deleted = history.iter().filter(|it| it.after.is_none());
        assert!(deleted.next().is_none(), "{kind}");
        assert_eq!(world.list(SETS).len(), 1);
    }
}
