//! A newer operator does not restart pods with an older template format (generation). It reports
//! what the pods lack, and upgrades them at the next restart that a user requests.
//!
//! `tests/data/format-1-*.json` hold the objects of idle clusters, as the operator wrote them before
//! pod templates had generations.

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{
    CLUSTERS, SETS, Served, TOPICS, World, assert_in_phase, assert_message, assert_reason, change,
    changed, cluster, condition, items, pods, restarted, status, text, topic_of_x, until_reason,
};
use rivven_sim::{Behaviour, Verb};
use serde_json::{Value, json};

/// One released broker.
pub const ALONE: &str = include_str!("../data/format-1-alone.json");
/// Three brokers of 0.1.0.
const CLUSTER: &str = include_str!("../data/format-1-cluster.json");
/// Three brokers of a custom build, which differs from the release only by its capabilities annotation.
const OWN_BUILD: &str = include_str!("../data/format-1-own-build.json");

/// The budget of several brokers changes to `minAvailable`.
const BUDGET_UPDATE: &str = "Update poddisruptionbudgets rivven-x-pdb";

/// Loads these objects into the model, and starts the current operator.
pub async fn upgraded<B: Served>(objects: &str) -> World<B> {
    let mut world = World::<B>::new(1);
    let objects: Vec<Value> = serde_json::from_str(objects).unwrap();
    for object in &objects {
        let mut object = object.clone();
        object["metadata"]
            .as_object_mut()
            .unwrap()
            .remove("resourceVersion");
        // These brokers have empty volumes, so they must be allowed to form a cluster.
        if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
            annotations.remove("rivven.io/formed");
        }
        world.apply(object);
    }
    let recorded = objects
        .iter()
        .find(|object| object["kind"] == "RivvenCluster")
        .unwrap();
    world.edit(CLUSTERS, "x", |x| {
        x["status"] = recorded["status"].clone();
    });
    assert_eq!(
        world.get(CLUSTERS, "x")["metadata"]["uid"],
        recorded["metadata"]["uid"]
    );
    world.sim.settle();
    world.start(|_| {});
    world
        .settle()
        .await
        .unwrap_or_else(|why| panic!("{why}\n{:#}", status(&world)));
    assert_in_phase(&status(&world), "Ready");
    world
}

fn set<B: Served>(world: &World<B>) -> Value {
    world.get(SETS, "rivven-x")
}

/// Returns the operator's effective writes, except those to the RivvenCluster and the one that closes its
/// `NetworkPolicy`, which `clients` tests.
fn written<B: Served>(world: &World<B>) -> Vec<String> {
    let writes =
        world.log().effective().writes().only(|entry| {
            !["rivvenclusters", "networkpolicies"].contains(&entry.key.plural.as_str())
        });
    writes
        .0
        .iter()
        .map(|entry| format!("{:?} {} {}", entry.verb, entry.key.plural, entry.key.name))
        .collect()
}

/// Returns the message of the `RestartAdvised` condition.
fn advice<B: Served>(world: &World<B>) -> Option<String> {
    let status = status(world);
    let found = items(&status["conditions"]).find(|c| c["type"] == "RestartAdvised")?;
    assert_eq!(found["status"], "True");
    Some(text(&found["message"]))
}

/// Returns true if the pods have the volume that makes it safe to kill a released broker.
fn is_safe<B: Served>(world: &World<B>) -> bool {
    let safe =
        |pod: &Value| items(&pod["spec"]["volumes"]).any(|volume| volume["name"] == "replayed");
    let pods = world.list("pods");
    assert!(
        pods.iter().all(safe) || !pods.iter().any(safe),
        "all or none"
    );
    pods.iter().all(safe)
}

fn annotate<B: Served>(world: &World<B>, key: &str, value: &str) {
    world.edit(CLUSTERS, "x", |x| {
        x["metadata"]["annotations"][key] = json!(value);
    });
}

#[tokio::test(start_paused = true)]
async fn an_operator_upgrade_changes_no_pod_and_reports_why_a_restart_is_advised() {
    let world = upgraded::<Fleet>(ALONE).await;
    // The claim is protected against Argo CD, the client Service selects the one pod, and the new StatefulSet
    // creates only placeholder claims.
    let mut written_to_one = written(&world);
    written_to_one.retain(|it| !it.contains("configmaps"));
    assert_eq!(
        written_to_one,
        [
            "Patch persistentvolumeclaims data-rivven-x-0",
            "Update services rivven-x",
            "Delete statefulsets rivven-x",
            "Create statefulsets rivven-x"
        ]
    );
    let advice = advice(&world).expect("it is said");
    assert!(
        advice.contains("records can be lost")
            && advice.contains("kubectl annotate rivvencluster x"),
        "{advice}"
    );
    let world = upgraded::<Clustered>(CLUSTER).await;
    let claims = (0..3).map(|nth| format!("Patch persistentvolumeclaims data-rivven-x-{nth}"));
    // The ConfigMap records that the cluster is an older one.
    let updates = ["Update configmaps rivven-x-config", BUDGET_UPDATE];
    let expected = claims.chain(updates.map(str::to_owned)).collect();
    assert_eq!(
        (written(&world), self::advice(&world)),
        (expected, None),
        "nothing is missing there"
    );
    let budget = world.get("poddisruptionbudgets.policy", "rivven-x-pdb");
    assert!(budget["spec"]["maxUnavailable"].is_null(), "{budget}");
}

#[tokio::test(start_paused = true)]
async fn a_faster_volume_check_that_refuses_a_blank_disk_comes_with_the_next_restart() {
    let mut world = World::<Fleet>::new(1);
    world.start(|_| {});
    let guaranteed = json!({ "limits": { "cpu": "1", "memory": "1Gi" } });
    let spec = json!({ "replicas": 1, "version": "0.0.22", "resources": guaranteed });
    world.apply_and_settle(cluster(&spec)).await;
    let cpu_of_check = |world: &World<Fleet>| {
        let pod = world.get("pods", "rivven-x-0");
        ["requests", "limits"]
            .map(|it| text(&pod["spec"]["initContainers"][0]["resources"][it]["cpu"]))
    };
    world.stop();
    world.edit(SETS, "rivven-x", |set| {
        let annotations = &mut set["metadata"]["annotations"];
        let accepted = text(&annotations["rivven.io/accepted-spec"]);
        let mut revision: Value = serde_json::from_str(&accepted).unwrap();
        revision["podGeneration"] = json!(11);
        for key in ["rivven.io/accepted-spec", "rivven.io/proven-spec"] {
            annotations[key] = json!(revision.to_string());
        }
    });
    world.start(|_| {});
    world.settle().await.unwrap();
    assert_eq!(cpu_of_check(&world), ["50m"; 2]);
    assert!(advice(&world).is_some_and(|it| it.starts_with("if its disk comes back blank")));

    changed(&world, json!({ "config": { "logLevel": "warn" } })).await;
    assert_eq!(cpu_of_check(&world), ["250m"; 2]);
    let own = json!({ "resources": { "requests": { "cpu": "20m" }, "limits": { "cpu": "30m" } } });
    changed(&world, json!({ "sidecars": { "walTrimmer": own } })).await;
    assert_eq!(cpu_of_check(&world), ["20m", "30m"]);
}

#[tokio::test(start_paused = true)]
async fn change_without_restart_keeps_the_old_pod_template() {
    let world = upgraded::<Fleet>(ALONE).await;
    let (template, before) = (set(&world)["spec"]["template"].clone(), pods(&world));
    changed(&world, json!({ "metrics": { "enabled": false } })).await;
    // The upgrade has replaced the StatefulSet, and the volume grows, while the broker keeps running.
    annotate(
        &world,
        "rivven.io/capabilities",
        "online_growth_when_full=true",
    );
    changed(&world, json!({ "storage": { "size": "2Gi" } })).await;
    assert_eq!(status(&world)["storage"], "2Gi", "{:#}", status(&world));
    assert!(
        written(&world).contains(&format!("{:?} statefulsets rivven-x", Verb::Delete)),
        "{:?}",
        written(&world)
    );
    // The new spec is refused, so the last valid spec stays in effect.
    changed(
        &world,
        json!({ "storage": { "size": "1Gi" }, "config": { "logLevel": "warn" } }),
    )
    .await;
    assert_eq!(status(&world)["reason"], "StorageShrinkRefused");
    assert_eq!(
        (&set(&world)["spec"]["template"], pods(&world)),
        (&template, before)
    );
    assert!(advice(&world).is_some());
}

/// A downgraded operator cannot render the pods of a newer one, so it leaves them unchanged.
#[tokio::test(start_paused = true)]
async fn pods_from_a_newer_operator_are_kept_until_a_spec_change_restarts_them() {
    let mut world = upgraded::<Fleet>(ALONE).await;
    world.stop();
    world.edit(SETS, "rivven-x", |set| {
        let accepted = text(&set["metadata"]["annotations"]["rivven.io/accepted-spec"]);
        let mut accepted: Value = serde_json::from_str(&accepted).unwrap();
        accepted["podGeneration"] = json!(99);
        set["metadata"]["annotations"]["rivven.io/accepted-spec"] = json!(accepted.to_string());
        set["spec"]["template"]["spec"]["hostname"] = json!("of-tomorrow");
        set["metadata"]["generation"] = json!(set["metadata"]["generation"].as_i64().unwrap() + 1);
    });
    world.delete("pods", "rivven-x-0");
    world.sim.settle();
    let (template, before) = (set(&world)["spec"]["template"].clone(), pods(&world));
    world.start(|_| {});
    world.settle().await.unwrap();
    assert_eq!(
        (&set(&world)["spec"]["template"], pods(&world)),
        (&template, before)
    );
    assert_eq!(
        (&status(&world)["reason"], advice(&world)),
        (&json!("AsWanted"), None),
        "{:#}",
        status(&world)
    );
    changed(&world, json!({ "config": { "logLevel": "warn" } })).await;
    let template = &set(&world)["spec"]["template"];
    assert!(
        template["spec"].get("hostname").is_none() && is_safe(&world),
        "{template:#}"
    );
}

/// Starts a broker whose pod has an earlier generation.
async fn of_generation(generation: u32, spec: &Value) -> World {
    let mut world: World = World::with(cluster(spec)).await;
    world.stop();
    world.edit(SETS, "rivven-x", |set| {
        let recorded = &mut set["metadata"]["annotations"]["rivven.io/accepted-spec"];
        let mut accepted: Value = serde_json::from_str(&text(recorded)).unwrap();
        accepted["podGeneration"] = json!(generation);
        *recorded = json!(accepted.to_string());
    });
    world.start(|_| {});
    world.pass(30).await;
    assert_in_phase(&status(&world), "Ready");
    world
}

#[tokio::test(start_paused = true)]
async fn a_restart_is_advised_for_the_disk_guard_but_not_for_the_autoscaler() {
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    let advised = advice(&of_generation(8, &spec).await).unwrap();
    assert!(advised.starts_with("a full disk can lose"), "{advised}");
    assert_eq!(
        advice(&of_generation(9, &spec).await),
        advice(&of_generation(10, &spec).await)
    );
}

#[tokio::test(start_paused = true)]
async fn an_older_pod_keeps_compacting_and_is_warned_until_its_restart() {
    let world = of_generation(10, &json!({ "replicas": 1, "version": "0.0.22" })).await;
    let before = pods(&world);
    world.apply(topic_of_x(
        "prices",
        &json!({ "config": { "cleanupPolicy": "compact" } }),
    ));
    world.pass(70).await;
    assert_eq!(world.phase(TOPICS, "prices"), "Ready");
    assert_message(
        &condition(&status(&world), "CompactionSafe"),
        "topic prices can exhaust",
    );
    assert!(advice(&world).unwrap().starts_with("a compaction can lose"));
    assert_eq!(pods(&world), before);

    world.sim.behave_pod("rivven-x-0", Behaviour::OomKilled);
    until_reason(&world, "OutOfMemory").await;
    assert_message(&status(&world), "the largest partition of topic prices");

    world.sim.behave_pod("rivven-x-0", Behaviour::Ok);
    annotate(&world, "rivven.io/restarted-at", "now");
    restarted(&world, &before).await;
    assert!(condition(&status(&world), "CompactionSafe").is_null());
}

#[tokio::test(start_paused = true)]
async fn a_mirror_gets_the_launcher_at_its_next_restart_and_an_autoscaler_may_evict_it() {
    const DISPOSABLE: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    let spec = json!({
        "replicas": 1, "version": "0.0.22", "image": "mirror.example:5000/rivvend",
        "podAnnotations": { DISPOSABLE: "cache" },
    });
    let world = of_generation(9, &spec).await;
    let pod = || world.get("pods", "rivven-x-0");
    assert!(!pod().to_string().contains("launcher"));
    changed(&world, json!({ "config": { "logLevel": "warn" } })).await;
    assert_eq!(pod()["spec"]["containers"][0]["command"][1], "launch");
    assert_eq!(
        pod()["metadata"]["annotations"][DISPOSABLE],
        "cache,launcher"
    );
}

#[cfg(feature = "long")]
mod long {
    use rivven_sim::VolumeBehaviour;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_was_stopped_for_its_volume_does_not_wait_for_the_check_of_a_newer_pod() {
        let world = upgraded::<Fleet>(ALONE).await;
        let is_check = |pod: &Value| text(&pod["metadata"]["name"]).starts_with("rivven-x-image");
        world.behave(move |pod| is_check(pod).then_some(Behaviour::Creating));
        change(&world, &json!({ "storage": { "size": "2Gi" } }));
        world.pass(30).await;
        assert_eq!(status(&world)["storage"], "2Gi");
        assert_in_phase(&status(&world), "Ready");
        assert!(!is_safe(&world) && advice(&world).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_requested_restart_upgrades_the_pods_to_the_newest_pod_template() {
        type Ask = fn(&World<Fleet>);
        let asks: [(&str, Ask); 3] = [
            ("the annotation", |world| {
                annotate(world, "rivven.io/restarted-at", "now");
            }),
            ("a setting", |world| {
                change(world, &json!({ "config": { "logLevel": "warn" } }));
            }),
            ("a volume for which the broker is stopped", |world| {
                change(world, &json!({ "storage": { "size": "2Gi" } }));
            }),
        ];
        for (what, ask) in asks {
            let world = upgraded::<Fleet>(ALONE).await;
            let before = pods(&world);
            // The expansion outlasts the check of the new pod.
            world.sim.volumes(VolumeBehaviour::Stuck);
            ask(&world);
            world.pass(20).await;
            world.sim.volumes(VolumeBehaviour::Online);
            world.settle().await.unwrap();
            assert_eq!(
                status(&world)["reason"],
                "AsWanted",
                "{what}: {:#}",
                status(&world)
            );
            assert!(
                is_safe(&world) && advice(&world).is_none(),
                "{what}: {:#}",
                status(&world)
            );
            let made = world
                .log()
                .0
                .iter()
                .filter(|entry| entry.subresource == "eviction")
                .count();
            assert!(
                pods(&world) != before && made <= 1,
                "{what}: restarted once"
            );
            // The next operator process changes nothing.
            let after = (set(&world), pods(&world));
            let mut world = world;
            world.restart();
            world.settle().await.unwrap();
            assert_eq!((set(&world), pods(&world)), after, "{what}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_halted_rollout_is_reverted_to_the_old_pod_template() {
        let mut world = upgraded::<Clustered>(OWN_BUILD).await;
        // As for any older cluster, the claims are protected against Argo CD, and the ConfigMap records its age.
        let claims = (0..3).map(|nth| format!("Patch persistentvolumeclaims data-rivven-x-{nth}"));
        let updates = ["Update configmaps rivven-x-config", BUDGET_UPDATE];
        let expected: Vec<_> = claims.chain(updates.map(str::to_owned)).collect();
        assert!(
            written(&world) == expected && advice(&world).is_some(),
            "{:?}",
            written(&world)
        );
        let (template, before) = (set(&world)["spec"]["template"].clone(), pods(&world));
        world.sim.behave_image(
            "localhost/broken:0.0.22",
            Behaviour::CrashLoop("no such option".to_owned()),
        );
        change(&world, &json!({ "image": "localhost/broken" }));
        let halted =
            |status: &Value| items(&status["conditions"]).any(|c| c["reason"] == "RolloutHalted");
        for _ in 0..600 {
            if halted(&status(&world)) && set(&world)["spec"]["template"] == template {
                break;
            }
            world.pass(1).await;
        }
        assert_eq!(
            set(&world)["spec"]["template"],
            template,
            "{:#}",
            status(&world)
        );
        // A new operator process does not retry the rollout.
        world.restart();
        world.pass(60).await;
        assert!(
            halted(&status(&world)) && set(&world)["spec"]["template"] == template,
            "{:#}",
            status(&world)
        );
        changed(&world, json!({ "image": "ghcr.io/hupe1980/rivven" })).await;
        assert_reason(&status(&world), "AsWanted");
        assert_eq!(set(&world)["spec"]["template"], template);
        let untouched = pods(&world)
            .iter()
            .filter(|pod| before.contains(pod))
            .count();
        assert!(
            untouched == 2 && !is_safe(&world) && advice(&world).is_some(),
            "only the broken one was made anew"
        );
        annotate(&world, "rivven.io/restarted-at", "now");
        world.settle().await.unwrap();
        assert!(
            is_safe(&world) && advice(&world).is_none(),
            "{:#}",
            status(&world)
        );
    }
}
