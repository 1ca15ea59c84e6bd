//! After a change that cannot work, a single broker keeps running or rolls back to the last working spec.

use rivven_sim::{Behaviour, VolumeBehaviour};
use serde_json::{Value, json};

use crate::one_broker::{close_windows, message, reports, restart_operator, running, unguarded};
use crate::support::{
    CLUSTERS, SETS, World, as_wanted, assert_phase, change, cluster, condition, over, pods, ready,
    restarted, status, until,
};

/// Makes Kubernetes reject, or fail to schedule or start, pods that have one of these mistakes.
pub fn mistakes(pod: &Value) -> Option<Behaviour> {
    let (spec, container) = (&pod["spec"], &pod["spec"]["containers"][0]);
    let amount = |kind: &str, resource: &str| {
        let amount = container["resources"][kind][resource].as_str();
        amount
            .and_then(rivven_operator::api::quantity::nanos)
            .unwrap_or(0)
            / 1_000_000_000
    };
    let text = str::to_owned;
    Some(if spec["priorityClassName"] == "hihg" {
        Behaviour::Forbidden(text("no PriorityClass with name hihg was found"))
    } else if spec["serviceAccountName"] == "rivvn" {
        Behaviour::Forbidden(text("serviceaccount \"rivvn\" not found"))
    } else if amount("limits", "memory") == 3 << 30 {
        Behaviour::Forbidden(text("exceeded quota: q"))
    } else if spec["nodeSelector"]["pool"] == "brokres" {
        Behaviour::Unschedulable(text("no node matches the selector"))
    } else if amount("requests", "cpu") > 32 || amount("requests", "memory") > 64 << 30 {
        Behaviour::Unschedulable(text("Insufficient resources"))
    } else if container["env"].to_string().contains("misspelled") {
        Behaviour::ConfigError(text("secret \"misspelled\" not found"))
    } else {
        return None;
    })
}

/// Returns the field, the wrong value and the expected status reason of each mistake.
pub fn wrong_specs() -> Vec<(&'static str, Value, &'static str)> {
    let from = json!({ "secretKeyRef": { "name": "misspelled", "key": "k" } });
    vec![
        ("priorityClassName", json!("hihg"), "PodCheckFailed"),
        ("serviceAccountName", json!("rivvn"), "PodCheckFailed"),
        (
            "resources",
            json!({ "limits": { "memory": "3Gi" } }),
            "PodCheckFailed",
        ),
        (
            "env",
            json!([{ "name": "A", "valueFrom": from }]),
            "PodCheckFailed",
        ),
        ("nodeSelector", json!({ "pool": "brokres" }), "NoNodeFits"),
        (
            "resources",
            json!({ "requests": { "cpu": "64" } }),
            "NoNodeFits",
        ),
        (
            "resources",
            json!({ "requests": { "memory": "500Gi" } }),
            "NoNodeFits",
        ),
    ]
}

fn template(world: &World) -> Value {
    world.list(SETS)[0]["spec"]["template"].clone()
}

fn broker(world: &World) -> Option<Value> {
    let pod = world.find("pods", "rivven-x-0")?;
    Some(pod["metadata"]["uid"].clone())
}

/// Applies `behaviour` only to a broker pod with `logLevel: debug`, so that the pod checks pass.
pub fn break_only_the_broker(world: &World, behaviour: Behaviour) {
    world.behave(move |pod| {
        let is_changed = pod["spec"]["containers"][0]["env"]
            .to_string()
            .contains("debug");
        (is_changed && pod["metadata"]["name"] == "rivven-x-0").then(|| behaviour.clone())
    });
}

#[tokio::test(start_paused = true)]
async fn a_refused_change_stays_refused_after_pod_loss_and_applies_once_it_is_possible() {
    let world = running().await;
    world.behave(mistakes);
    change(&world, &json!({ "serviceAccountName": "rivvn" }));
    reports(&world, "PodCheckFailed").await;
    world.delete("pods", "rivven-x-0");
    ready(&world, 1).await.unwrap();
    let before = pods(&world);
    world.behave(|_| Some(Behaviour::Ok));
    restarted(&world, &before).await;
    assert_eq!(template(&world)["spec"]["serviceAccountName"], "rivvn");
}

#[tokio::test(start_paused = true)]
async fn the_broker_keeps_running_if_its_new_pod_becomes_forbidden_after_the_check() {
    let reason = "EvictionHeld";
    for spec in [
        json!({ "config": { "logLevel": "debug" } }),
        json!({ "storage": { "size": "2Gi" } }),
    ] {
        let world = unguarded().await;
        close_windows(&world).await;
        change(&world, &spec);
        reports(&world, "OutsideMaintenanceWindow").await;
        let before = pods(&world);
        world.behave(|_| Some(Behaviour::Forbidden("a new policy".to_owned())));
        change(&world, &json!({ "maintenanceWindows": null }));
        until(&world, reason, |status| status["reason"] == reason).await;
        assert!(
            message(&world).contains("a new policy"),
            "{}",
            message(&world)
        );
        assert_eq!(pods(&world), before);
    }
}

#[tokio::test(start_paused = true)]
async fn the_pod_check_can_be_skipped() {
    let world = running().await;
    let is_trial = |pod: &Value| pod["metadata"]["name"] != "rivven-x-0";
    world.behave(move |pod| is_trial(pod).then(|| Behaviour::Forbidden("bare".to_owned())));
    let before = pods(&world);
    change(&world, &json!({ "nodeSelector": { "pool": "brokers" } }));
    reports(&world, "PodCheckFailed").await;
    world.annotate(CLUSTERS, "x", "rivven.io/skip-pod-check", Some("true"));
    restarted(&world, &before).await;
}

#[tokio::test(start_paused = true)]
async fn resources_that_admission_rewrites_cause_only_one_restart() {
    let memory = |size: &str| json!({ "resources": { "requests": { "memory": size } } });
    let world = running().await;
    // This mutation also invalidates the Job that checks the new pod, which must not block the change.
    world.sim.mutate(|object| {
        let path = "/spec/template/spec/containers/0/resources/requests/memory";
        if let Some(memory) = object
            .pointer_mut(path)
            .filter(|memory| **memory == "512Mi")
        {
            *memory = json!("1Gi");
        }
    });
    change(&world, &memory("512Mi"));
    world.pass(200).await;
    let evictions = || {
        world
            .log()
            .only(|entry| entry.subresource == "eviction")
            .0
            .len()
    };
    assert_eq!(
        (evictions(), &status(&world)["reason"]),
        (1, &json!("AsWanted"))
    );
    for (size, admitted) in [("2Gi", "2Gi"), ("512Mi", "1Gi")] {
        change(&world, &memory(size));
        world.pass(100).await;
        let pod = world.get("pods", "rivven-x-0");
        assert_eq!(
            pod["spec"]["containers"][0]["resources"],
            memory(admitted)["resources"]
        );
    }
    assert_eq!(
        (evictions(), &status(&world)["reason"]),
        (1, &json!("AsWanted"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_size_without_a_unit_is_reported() {
    let world: World = World::started();
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "10" } }),
    ));
    ready(&world, 1).await.unwrap();
    assert!(
        message(&world).contains("you probably meant 10Gi;"),
        "{}",
        message(&world)
    );
    change(&world, &json!({ "storage": { "size": "10Gi" } }));
    ready(&world, 1).await.unwrap();
    assert!(condition(&status(&world), "SizePlausible").is_null());
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pod_that_cannot_start_is_refused_at_once_and_the_broker_keeps_running() {
        let world = running().await;
        world.behave(mistakes);
        close_windows(&world).await;
        let (before, uid) = (template(&world), broker(&world));
        for (field, value, reason) in wrong_specs() {
            change(&world, &json!({ field: value }));
            world.pass(40).await;
            assert_phase(&status(&world), "Ready", reason);
            assert!(
                message(&world).starts_with(&format!("{field}: ")),
                "{}",
                message(&world)
            );
            assert_eq!((&template(&world), &broker(&world)), (&before, &uid));
            change(&world, &json!({ field: null }));
            reports(&world, "AsWanted").await;
            assert!(world.list("jobs.batch").is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_misses_its_start_deadline_is_rolled_back_to_the_last_working_spec() {
        for behaviour in [
            Behaviour::Unschedulable("volume node affinity conflict".to_owned()),
            Behaviour::Forbidden("only for the controller".to_owned()),
            Behaviour::Creating,
            Behaviour::CrashLoop("no such level".to_owned()),
        ] {
            let mut world = running().await;
            break_only_the_broker(&world, behaviour.clone());
            let before = template(&world);
            change(
                &world,
                &json!({ "config": { "logLevel": "debug", "logRetentionHours": 999 } }),
            );
            world.pass(360).await;
            let reported = status(&world);
            assert_phase(&reported, "Ready", "RolloutHalted");
            assert_eq!(template(&world), before);
            let set = world.list(SETS)[0].to_string();
            assert!(
                set.contains(r#"logRetentionHours\":999"#),
                "a longer retention stays"
            );

            // A new operator process does not retry the change, but a user can request a retry.
            let uid = broker(&world);
            world.image = "operator:next";
            restart_operator(&mut world).await;
            world.pass(60).await;
            assert_eq!(broker(&world), uid);
            world.behave(|_| Some(Behaviour::Ok));
            world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
            as_wanted(&world).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_starts_again_if_its_volume_does_not_grow() {
        for (storage, seconds, cause) in [
            (VolumeBehaviour::NoResizer, 240, "no resizer"),
            (VolumeBehaviour::Stuck, 960, "overdue"),
            (VolumeBehaviour::Failing, 960, "overdue"),
        ] {
            let mut world = unguarded().await;
            world.sim.volumes(storage);
            change(&world, &json!({ "storage": { "size": "2Gi" } }));
            world.pass(seconds - 120).await;
            assert_eq!(broker(&world), None, "{storage:?}");
            world.pass(120).await;
            let reported = status(&world);
            assert_eq!(
                [&reported["ready"], &reported["reason"]],
                ["1/1", "VolumeCannotExpand"]
            );
            assert!(message(&world).contains(cause), "{}", message(&world));

            let uid = broker(&world);
            restart_operator(&mut world).await;
            change(&world, &json!({ "storage": { "size": "1Gi" } }));
            reports(&world, "AsWanted").await;
            assert_eq!(broker(&world), uid);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_with_a_full_disk_stays_stopped_while_its_expansion_is_pending() {
        let world = unguarded().await;
        world.sim.volumes(VolumeBehaviour::Failing);
        change(&world, &json!({ "storage": { "size": "2Gi" } }));
        world.pass(960).await;
        assert!(broker(&world).is_some());
        world.fleet.refuse_writes(Some("No space left on device"));
        world.pass(100).await;
        assert_eq!(broker(&world), None);
        world.pass(1000).await;
        assert_eq!(broker(&world), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_version_is_rolled_back_only_if_it_never_started() {
        for (first, reason) in [
            (Behaviour::ImagePullFails, "RolloutHalted"),
            (
                Behaviour::CrashLoop("migrating".to_owned()),
                "ImagePullFailed",
            ),
        ] {
            const NEXT: &str = "ghcr.io/hupe1980/rivvend:0.0.99";
            let world = running().await;
            world.sim.behave_image(NEXT, first);
            world.annotate(CLUSTERS, "x", "rivven.io/skip-image-check", Some(NEXT));
            crate::one_broker::force_version(&world, "0.0.99");
            world.pass(60).await;
            world.sim.behave_image(NEXT, Behaviour::ImagePullFails);
            world.delete("pods", "rivven-x-0");
            world.pass(400).await;
            assert_eq!(status(&world)["reason"], reason);
            let has_returned = template(&world)["spec"]["containers"][0]["image"] != NEXT;
            assert_eq!(has_returned, reason == "RolloutHalted");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_larger_pod_must_fit_the_node_of_the_broker_or_as_a_whole_another_that_reaches_its_volume()
     {
        let memory = |size| json!({ "resources": { "requests": { "memory": size } } });
        let world = running().await;
        change(&world, &memory("8Gi"));
        ready(&world, 1).await.unwrap();
        // The broker's node is full, another has 10Gi, and the volume cannot leave their zone.
        world.behave(|pod| {
            let spec = &pod["spec"];
            let request = spec["containers"][0]["resources"]["requests"]["memory"].as_str()?;
            let is_too_large = rivven_operator::api::quantity::bytes(request) > Some(10 << 30);
            let is_beside = spec["affinity"]["podAffinity"]
                .to_string()
                .contains("required");
            let leaves_volume = spec["nodeSelector"]["zone"] == "b" && spec["volumes"].is_array();
            (is_too_large || is_beside || leaves_volume)
                .then(|| Behaviour::Unschedulable("no node".to_owned()))
        });
        let before = (template(&world), broker(&world));
        for wrong in [
            memory("12Gi"),
            over(memory("8Gi"), &json!({ "nodeSelector": { "zone": "b" } })),
        ] {
            change(&world, &wrong);
            world.pass(40).await;
            assert_phase(&status(&world), "Ready", "NoNodeFits");
            assert_eq!((template(&world), broker(&world)), before);
        }
        change(
            &world,
            &over(memory("9Gi"), &json!({ "nodeSelector": null })),
        );
        until(&world, "accepted", |_| template(&world) != before.0).await;
    }
}
