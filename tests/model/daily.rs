//! Routine operations on a single broker: resizing, pausing, stopping, and changes without a restart.

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_sim::{Behaviour, Fault, Matcher};
use serde_json::{Value, json};

use crate::one_broker::{close_windows, lose_volume, message, reports, restart_operator, running};
use crate::support::{
    BACKUPS, CLAIMS, EACH, SETS, TOPICS, World, backup, change, changed, condition, one_of_each,
    pods, ready, restarted, status, topic, topic_of_x,
};

fn memory(limit: &str) -> Value {
    json!({ "resources": { "limits": { "memory": limit }, "requests": { "memory": "64Mi" } } })
}

fn limit(world: &World) -> Value {
    world.list("pods")[0]["spec"]["containers"][0]["resources"]["limits"]["memory"].clone()
}

/// Starts a broker with a memory limit and a topic, outside of its maintenance window.
async fn limited() -> World {
    let world = running().await;
    change(&world, &memory("1Gi"));
    world.apply(topic_of_x("orders", &json!({})));
    ready(&world, 1).await.unwrap();
    close_windows(&world).await;
    world
}

/// Returns the phases other than Ready that an object had after the first `since` changes.
fn other_phases(world: &World, name: &str, since: usize) -> BTreeSet<String> {
    let history = world.sim.history();
    let changes = history[since..]
        .iter()
        .filter(|change| change.key.name == name);
    let phases = changes.filter_map(|change| change.after.as_ref()?["status"]["phase"].as_str());
    phases
        .filter(|phase| *phase != "Ready")
        .map(str::to_owned)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_resized_in_place_outside_the_maintenance_window_and_is_up_to_date() {
    let mut world = limited().await;
    let (before, since) = (pods(&world), world.sim.history().len());
    for size in ["2Gi", "3Gi"] {
        change(&world, &memory(size));
        ready(&world, 1).await.unwrap();
        assert_eq!(limit(&world), size);
    }
    assert_eq!(other_phases(&world, "orders", since), [].into());
    change(&world, &json!({ "maintenanceWindows": null }));
    restart_operator(&mut world).await;
    reports(&world, "AsWanted").await;
    assert_eq!(pods(&world), before);

    world.edit(SETS, "rivven-x", |set| {
        set["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] =
            json!("now");
    });
    ready(&world, 1).await.unwrap();
    assert_ne!(pods(&world), before, "any other change still restarts it");
}

#[tokio::test(start_paused = true)]
async fn the_phase_is_unaffected_by_a_pause_or_by_a_change_that_needs_no_restart() {
    let world = limited().await;
    let (before, since) = (pods(&world), world.sim.history().len());
    change(
        &world,
        &json!({ "networkPolicy": { "clientsFrom": ["shop"] }, "externalAccess": { "type": "NodePort", "withoutLogin": true } }),
    );
    reports(&world, "AsWanted").await;
    assert!(
        json!(world.list("networkpolicies.networking.k8s.io"))
            .to_string()
            .contains("shop")
    );
    // Simulates a newer operator, which renders the objects differently.
    for (resource, name) in [("configmaps", "rivven-x-config"), (SETS, "rivven-x")] {
        world.annotate(resource, name, "rivven.io/desired-hash", Some("older"));
    }
    reports(&world, "AsWanted").await;

    change(&world, &json!({ "paused": true }));
    reports(&world, "Paused").await;
    assert_eq!(
        message(&world),
        "reconciliation is paused; 1 of 1 broker ready"
    );
    change(
        &world,
        &json!({ "storage": { "size": "2Gi" }, "config": { "logLevel": "debug" } }),
    );
    reports(&world, "Paused").await;
    assert!(message(&world).contains("changes are not applied"));
    assert_eq!(condition(&status(&world), "Ready")["status"], "True");
    assert!(
        condition(&status(&world), "Stalled").is_null() && status(&world)["blockedBy"].is_null()
    );
    for name in ["x", "orders"] {
        assert_eq!(other_phases(&world, name, since), [].into(), "{name}");
    }
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_cluster_keeps_its_volume_and_dependent_objects_wait() {
    let world = one_of_each().await;
    close_windows(&world).await;
    let (claims, since) = (world.list(CLAIMS), world.sim.history().len());
    change(&world, &json!({ "stopped": true }));
    reports(&world, "Stopped").await;
    world.sim.advance(Duration::from_hours(60));
    world.pass(30).await;
    assert!(world.find("pods", "rivven-x-0").is_none());
    assert_eq!(world.list("cronjobs.batch")[0]["spec"]["suspend"], true);
    assert!(!world.scrape().contains("rivven_broker_ready{"));
    for (resource, name) in &EACH[1..4] {
        assert_eq!(world.status(resource, name)["reason"], "ClusterStopped");
    }

    change(&world, &json!({ "stopped": false }));
    ready(&world, 1).await.unwrap();
    for (resource, name) in &EACH[..4] {
        assert_eq!(world.phase(resource, name), "Ready", "{name}");
        let phases = other_phases(&world, name, since);
        assert!(
            phases.contains("Pending") && !phases.contains("Degraded"),
            "{name}: {phases:?}"
        );
    }
    assert_eq!(world.list(CLAIMS), claims);
}

#[tokio::test(start_paused = true)]
async fn the_storage_class_in_use_can_be_written_into_the_spec() {
    let world = running().await;
    world.edit(CLAIMS, "data-rivven-x-0", |claim| {
        claim["spec"]["storageClassName"] = json!("standard");
    });
    let before = pods(&world);
    for (class, reason) in [
        ("standard", "AsWanted"),
        ("other", "StorageClassChangeRefused"),
        ("", "AsWanted"),
    ] {
        change(&world, &json!({ "storage": { "storageClassName": class } }));
        reports(&world, reason).await;
    }
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn reaching_the_connection_limit_is_reported_in_a_condition() {
    let world = running().await;
    for (connections, is_reported) in [(99, false), (100, true), (3, false)] {
        world.fleet.report("connections", json!(connections));
        world.pass(310).await;
        let reported = condition(&status(&world), "ConnectionsAvailable");
        assert_eq!(
            reported.to_string().contains("config.maxConnectionsPerIp"),
            is_reported
        );
        assert_eq!(status(&world)["phase"], "Ready");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_connections_are_reported_although_the_broker_counts_few() {
    let world = running().await;
    world.fleet.report("connections", json!(3));
    for (address, is_reported) in [(json!("127.0.0.6"), true), (Value::Null, false)] {
        world
            .fleet
            .report("proxy", json!({ "limitedAddress": address }));
        world.pass(310).await;
        let message = condition(&status(&world), "ConnectionsAvailable").to_string();
        let names = ["from 127.0.0.6", "config.maxConnectionsPerIp"];
        assert_eq!(
            names.map(|it| message.contains(it)),
            [is_reported; 2],
            "{message}"
        );
        assert_eq!(status(&world)["phase"], "Ready");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_operator_is_locked_out_names_the_limit() {
    let world = running().await;
    world.fleet.crowd();
    reports(&world, "BrokerSilent").await;
    world.pass(70).await;
    let message = message(&world);
    assert!(message.contains("config.maxConnectionsPerIp"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_missing_cluster_or_claim_is_reported_in_the_status() {
    let world = running().await;
    world.apply(topic("orders", &json!({ "clusterRef": { "name": "y" } })));
    world.sim.behave_image(
        "operator:test",
        Behaviour::Unschedulable("persistentvolumeclaim \"nope\" not found".to_owned()),
    );
    world.apply(backup(&json!({})));
    world.pass(60).await;
    assert_eq!(
        world.status(TOPICS, "orders")["message"],
        "clusterRef: RivvenCluster default/y does not exist; clusters in default: x"
    );
    assert_eq!(world.status(BACKUPS, "b")["reason"], "PrerequisiteMissing");
}

/// Returns the log of the operator, with its debug lines, until `scenario` has ended on a running broker.
async fn log_of(scenario: impl AsyncFnOnce(&World)) -> String {
    // With only one subscriber, `tracing` would let another thread disable the log event globally.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(file.reopen().unwrap())
        .finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    let world = running().await;
    // Another thread may have cached the log event as disabled while the subscriber was being set.
    tracing::callsite::rebuild_interest_cache();
    scenario(&world).await;
    std::fs::read_to_string(file.path()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_pass_logs_its_basis_and_its_decision() {
    let log = log_of(async |world| {
        close_windows(world).await;
        changed(world, json!({ "config": { "logLevel": "debug" } })).await;
        let before = pods(world);
        change(world, &json!({ "maintenanceWindows": null }));
        restarted(world, &before).await;
    })
    .await;
    let passes: Vec<_> = log.lines().filter(|it| it.contains("next_look=")).collect();
    for parts in [
        [r#"basis="cache""#, "phase=Ready", "reason=AsWanted"],
        [
            r#"basis="cache""#,
            r#"steps="""#,
            r#"blockers="OutsideMaintenanceWindow""#,
        ],
        [
            r#"basis="live read""#,
            "phase=Upgrading",
            r#"steps="RestartPod""#,
        ],
    ] {
        let has_parts =
            |line: &&str| line.contains("DEBUG") && parts.iter().all(|it| line.contains(it));
        assert!(passes.iter().any(has_parts), "{parts:?} in {passes:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transition_to_degraded_is_logged_as_a_warning() {
    let log = log_of(async |world| {
        lose_volume(world, 0);
        reports(world, "VolumeLost").await;
    })
    .await;
    assert!(log.contains(" -> Degraded: "), "{log}");
    for line in log.lines() {
        if line.contains(" -> Degraded: ") {
            assert!(line.contains(" WARN "), "{line}");
        } else if line.contains(" -> Ready: ") {
            assert!(line.contains(" INFO "), "{line}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_proxy_is_told_the_old_memory_limit_until_the_new_one_is_in_force() {
    let world = limited().await;
    let put_in_force = |size| {
        world.edit("pods", "rivven-x-0", |pod| {
            pod["status"]["containerStatuses"][0]["resources"] = memory(size)["resources"].take();
        });
    };
    let told =
        || world.get("pods", "rivven-x-0")["metadata"]["annotations"]["rivven.io/resized"].take();
    put_in_force("1Gi");
    world.edit("pods", "rivven-x-0", |pod| {
        let deferred =
            json!({ "type": "PodResizePending", "status": "True", "reason": "Deferred" });
        pod["status"]["conditions"]
            .as_array_mut()
            .unwrap()
            .push(deferred);
    });
    change(&world, &memory("2Gi"));
    reports(&world, "ResizeDeferred").await;
    assert_eq!(told(), "pending 1073741824");
    put_in_force("2Gi");
    reports(&world, "AsWanted").await;
    assert!(!told().as_str().unwrap().starts_with("pending"));
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_deferred_resize_waits_and_an_infeasible_resize_restarts_the_pod() {
        for (reason, reported) in [
            ("Deferred", "ResizeDeferred"),
            ("Infeasible", "OutsideMaintenanceWindow"),
        ] {
            let world = limited().await;
            let before = pods(&world);
            world.edit("pods", "rivven-x-0", |pod| {
                pod["status"]["containerStatuses"][0]["resources"] =
                    memory("1Gi")["resources"].take();
                pod["status"]["conditions"].as_array_mut().unwrap().push(
                    json!({ "type": "PodResizePending", "status": "True", "reason": reason }),
                );
            });
            change(&world, &memory("2Gi"));
            reports(&world, reported).await;
            assert_eq!(world.phase(TOPICS, "orders"), "Ready");
            changed(&world, json!({ "maintenanceWindows": null })).await;
            assert_eq!(pods(&world) == before, reason == "Deferred");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_resize_restarts_the_pod_on_older_kubernetes_or_for_a_lower_memory_limit() {
        for size in ["2Gi", "512Mi"] {
            let mut world = limited().await;
            world.stop();
            let is_older = size == "2Gi";
            world.start(|session| {
                if is_older {
                    session.on(
                        Matcher {
                            subresource: Some("resize".into()),
                            ..Matcher::writes()
                        },
                        1,
                        Fault::Answer(404),
                    );
                }
            });
            change(&world, &memory(size));
            reports(&world, "OutsideMaintenanceWindow").await;
            assert_eq!(limit(&world), "1Gi");
            assert_eq!(
                status(&world)["plan"],
                json!([{ "step": "RestartPod", "on": "0" }])
            );
        }
    }
}
