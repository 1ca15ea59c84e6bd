//! The node of the only broker fails. The tests do what the scheduler and the pod garbage collector
//! would, because the model knows neither local volumes nor taints.

use rivven_sim::{Behaviour, Fault};
use serde_json::{Value, json};

use crate::full_disk::minutes_later;
use crate::level::cases;
use crate::one_broker::{message, prunes, reports, restart_operator, running};
use crate::rebuild::{CLAIM, protected, rebuilt};
use crate::support::{
    CLAIMS, World, assert_message, assert_phase, changed, condition, status, text, until,
};

const VOLUMES: &str = "persistentvolumes";
const HOSTNAME: &str = "kubernetes.io/hostname";

struct Scene {
    world: World,
    node: String,
    volume: String,
    claim: String,
}

impl Scene {
    /// The volume requires this label, whose value is not the node's name.
    async fn new(label: &str, on_node_loss: bool) -> Self {
        let mut world = protected(if on_node_loss {
            "OnRequest"
        } else {
            "Automatic"
        })
        .await;
        world.node_recovery = true;
        restart_operator(&mut world).await;
        changed(
            &world,
            json!({ "storage": { "rebuild": { "onNodeLoss": on_node_loss, "delaySeconds": 40 } } }),
        )
        .await;
        let (node, volume) = (
            node_of(&world),
            text(&world.get(CLAIMS, CLAIM)["spec"]["volumeName"]),
        );
        world.sim.edit("nodes", "", &node, |it| {
            it["metadata"]["labels"][label] = json!("a");
        });
        let term =
            json!({ "matchExpressions": [{ "key": label, "operator": "In", "values": ["a"] }] });
        world.apply(json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": volume },
            "spec": { "persistentVolumeReclaimPolicy": "Delete", "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } },
        }));
        let claim = world.uid(CLAIMS, CLAIM);
        Self {
            world,
            node,
            volume,
            claim,
        }
    }

    fn declare_dead(&self, by_deletion: bool) {
        let sim = &self.world.sim;
        set_ready(&self.world, &self.node, "Unknown");
        let taints = json!([{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }]);
        sim.edit("nodes", "", &self.node, |it| it["spec"]["taints"] = taints);
        if by_deletion {
            sim.delete("nodes", "", &self.node, &json!({})).unwrap();
        }
        sim.behave_pod(
            "rivven-x-0",
            Behaviour::Unschedulable("volume node affinity conflict".to_owned()),
        );
        for pod in sim.select("pods", |pod| pod["spec"]["nodeName"] == self.node) {
            sim.delete(
                "pods",
                "default",
                &text(&pod["metadata"]["name"]),
                &json!({ "gracePeriodSeconds": 0 }),
            )
            .unwrap();
        }
    }

    fn policy(&self) -> Value {
        self.world.sim.get(VOLUMES, "", &self.volume).unwrap()["spec"]["persistentVolumeReclaimPolicy"].take()
    }

    fn has_claim(&self) -> bool {
        self.world.find(CLAIMS, CLAIM).is_some_and(|it| {
            it["metadata"]["uid"] == self.claim && it["metadata"]["deletionTimestamp"].is_null()
        })
    }
}

fn node_of(world: &World) -> String {
    text(&world.get("pods", "rivven-x-0")["spec"]["nodeName"])
}

fn set_ready(world: &World, node: &str, ready: &str) {
    world.sim.edit("nodes", "", node, |it| {
        it["status"]["conditions"] = json!([{ "type": "Ready", "status": ready }]);
    });
}

/// Returns the first operator's number of writes.
async fn rebuild(crash_after_write: Option<u64>) -> u64 {
    let mut scene = Scene::new(HOSTNAME, true).await;
    scene.world.stop();
    scene.declare_dead(crash_after_write.is_some());
    let session = scene.world.start(|session| {
        if let Some(nth) = crash_after_write {
            session.on_write(nth, Fault::CutAfter);
        }
    });
    let world = &scene.world;
    until(world, "the claim deleted", |_| !scene.has_claim()).await;
    assert_eq!(scene.policy(), "Retain");
    world.sim.behave_pod("rivven-x-0", Behaviour::Ok);
    rebuilt(world).await;
    let lost = condition(&status(world), "RecordsLost");
    assert_message(
        &lost,
        &format!(
            "declared dead (its PersistentVolume {} is retained)",
            scene.volume
        ),
    );
    session.writes()
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_node_is_reported_without_the_permission_to_read_it() {
    let world = running().await;
    let node = node_of(&world);
    set_ready(&world, &node, "Unknown");
    world.pass(5).await;
    assert_phase(&status(&world), "Degraded", "NodeUnreachable");
    for words in [
        "machine is off",
        &format!("taint node {node} "),
        &format!("delete node {node}`"),
    ] {
        assert_message(&status(&world), words);
    }
    assert!(
        world
            .log()
            .0
            .iter()
            .all(|request| !format!("{request:?}").contains("\"nodes\""))
    );
    changed(
        &world,
        json!({ "storage": { "rebuild": { "backupRef": { "name": "b" }, "onNodeLoss": true } } }),
    )
    .await;
    assert_message(
        &condition(&status(&world), "RebuildComplete"),
        "nodeRecovery.enabled",
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_only_lacks_the_label_of_its_driver_is_not_dead() {
    let scene = Scene::new("topology.topolvm.io/node", true).await;
    let world = &scene.world;
    scene.declare_dead(false);
    set_ready(world, &scene.node, "True");
    world.sim.edit("nodes", "", &scene.node, |it| {
        it["metadata"]["labels"] = json!({});
    });
    world.pass(50).await;
    assert!(scene.has_claim());
    assert_message(&status(world), "selected-node=NODE");

    world.annotate(
        CLAIMS,
        CLAIM,
        "volume.kubernetes.io/selected-node",
        Some(&scene.node),
    );
    scene.declare_dead(true);
    until(world, "NodeLost", |status| status["reason"] == "NodeLost").await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_volume_of_a_dead_node_is_retained_and_rebuilt_whenever_the_operator_is_killed() {
        for nth in cases(1..=rebuild(None).await) {
            rebuild(Some(nth)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_rebuilds_nothing_and_a_node_that_returns_cancels_the_rebuild() {
        let scene = Scene::new("topology.topolvm.io/node", true).await;
        let world = &scene.world;
        set_ready(world, &scene.node, "Unknown");
        world.pass(60).await;
        assert_phase(&status(world), "Degraded", "NodeUnreachable");
        // The second delay begins from its start.
        for _ in 0..2 {
            scene.declare_dead(false);
            world.pass(25).await;
            assert_phase(&status(world), "Degraded", "NodeLost");
            assert!(message(world).contains(&scene.node) && !prunes(world));
            set_ready(world, &scene.node, "True");
            world.sim.behave_pod("rivven-x-0", Behaviour::Ok);
            reports(world, "AsWanted").await;
        }
        assert!(scene.has_claim() && scene.policy() == "Delete");
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_stays_without_the_setting_with_a_zonal_volume_or_if_the_policy_does_not_change()
     {
        for (label, is_set, reason, words) in [
            (
                HOSTNAME,
                false,
                "NodeLost",
                "set storage.rebuild.onNodeLoss",
            ),
            (
                "topology.kubernetes.io/zone",
                true,
                "Unschedulable",
                "affinity",
            ),
            (HOSTNAME, true, "Rebuilding", "Retain"),
        ] {
            let scene = Scene::new(label, is_set).await;
            scene.world.sim.mutate(|object| {
                if let Some(policy) = object.pointer_mut("/spec/persistentVolumeReclaimPolicy") {
                    *policy = json!("Delete");
                }
            });
            scene.declare_dead(true);
            scene.world.pass(55).await;
            assert_phase(&status(&scene.world), "Degraded", reason);
            assert_message(&status(&scene.world), words);
            assert!(scene.has_claim());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_gets_fifteen_minutes_by_default() {
    for delay in [Value::Null, json!(60)] {
        let scene = Scene::new(HOSTNAME, true).await;
        let world = &scene.world;
        // An older cluster has 60 from the default of an earlier CRD.
        if !delay.is_null() {
            world.edit("configmaps", "rivven-x-config", |it| {
                it["metadata"]["annotations"]["rivven.io/new-defaults"] = json!("false");
            });
        }
        let rebuild = json!({ "rebuild": { "delaySeconds": delay } });
        changed(world, json!({ "storage": rebuild })).await;
        assert!(condition(&status(world), "RebootTolerated").is_null());
        scene.declare_dead(false);
        world.pass(10).await;
        minutes_later(world, 12).await;
        assert!(scene.has_claim());
        minutes_later(world, 2).await;
        assert!(!scene.has_claim());
    }
}

#[tokio::test(start_paused = true)]
async fn sixty_seconds_mean_one_minute_on_a_new_cluster() {
    let scene = Scene::new(HOSTNAME, true).await;
    let rebuild = json!({ "rebuild": { "delaySeconds": 60 } });
    changed(&scene.world, json!({ "storage": rebuild })).await;
    scene.declare_dead(false);
    scene.world.pass(10).await;
    assert!(scene.has_claim());
    minutes_later(&scene.world, 1).await;
    assert!(!scene.has_claim());
}
