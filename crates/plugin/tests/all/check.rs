//! `kubectl rivven check` on a default cluster, and on one that is configured for production.

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{CLUSTERS, SETS, Served, World, change, cluster, connect, released};
use crate::terminal::{Output, Terminal};
use rivven_sim::Behaviour;
use serde_json::{Value, json};

async fn checked<B: Served>(spec: &Value) -> Output {
    let world = World::<B>::started();
    world.apply(cluster(spec));
    crate::support::ready(
        &world,
        u32::try_from(spec["replicas"].as_u64().unwrap()).unwrap(),
    )
    .await
    .unwrap();
    Terminal::at(&world.sim).run("check x")
}

#[tokio::test(start_paused = true)]
async fn failed_checks_show_their_remedy() {
    let alone = checked::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22" })).await;
    insta::assert_snapshot!("a_broker_alone", alone.out);
    assert_eq!(alone.code, 1);
    let resources =
        json!({ "requests": { "cpu": "1", "memory": "1Gi" }, "limits": { "memory": "1Gi" } });
    let policy = json!({ "monitoringFrom": ["monitoring"] });
    let three = checked::<Clustered>(
        &json!({ "replicas": 3, "version": "0.1.0", "resources": resources, "networkPolicy": policy }),
    )
    .await;
    let open: Vec<&str> = three
        .out
        .lines()
        .filter(|line| line.starts_with("[ ]"))
        .collect();
    assert_eq!(
        open,
        ["[ ] All traffic is encrypted", "[ ] Clients log in"],
        "{}",
        three.out
    );
}

#[tokio::test(start_paused = true)]
async fn checks_use_the_spec_in_effect_instead_of_a_refused_one() {
    let world = World::<Fleet>::started();
    let policy = json!({ "enabled": true, "monitoringFrom": ["monitoring"] });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "networkPolicy": policy }),
    ));
    crate::support::ready(&world, 1).await.unwrap();
    let terminal = Terminal::at(&world.sim);
    let before = terminal.run("check x").out;
    assert!(
        before.contains("[x] Prometheus can read the metrics"),
        "{before}"
    );
    let refused = json!({ "networkPolicy": { "monitoringFrom": [] }, "storage": { "storageClassName": "other", "reclaimPolicy": "Delete" } });
    change(&world, &refused);
    world.settle().await.unwrap();
    let output = terminal.run("check x").out;
    assert!(
        output.contains("The newest spec is not in force"),
        "{output}"
    );
    assert!(
        output.contains("[x] Prometheus can read the metrics"),
        "{output}"
    );
    assert!(
        output.contains("[ ] Volumes outlive the cluster"),
        "a deletion goes by the newest spec: {output}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_is_deleted_with_its_namespace_fails_the_check() {
    let world = World::<Fleet>::started();
    world.apply_and_settle(released()).await;
    let claim = world.get("persistentvolumeclaims", "data-rivven-x-0");
    let volume = claim["spec"]["volumeName"].as_str().unwrap();
    let terminal = Terminal::at(&world.sim);
    let check_with = |policy: &str| {
        world.apply(json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": volume },
            "spec": { "persistentVolumeReclaimPolicy": policy },
        }));
        terminal.run("check x")
    };
    check_with("Delete").assert(1, &["[ ] Volumes outlive", volume]);
    check_with("Retain").assert(1, &["[x] Volumes outlive"]);
    terminal.forbid(&["/api/v1/persistentvolumes"]);
    check_with("Retain").assert(1, &["[?] Volumes outlive"]);
}

#[test]
fn checks_of_an_unreconciled_cluster_are_unknown() {
    let sim = crate::status::model();
    sim.apply(released());
    let output = Terminal::at(&sim).run("check x").out;
    for point in [
        "Expired records are deleted",
        "The version is pinned",
        "Clients log in or present a certificate",
    ] {
        assert!(output.contains(&format!("[?] {point}")), "{output}");
    }
}

#[tokio::test(start_paused = true)]
async fn broker_checks_are_unknown_when_no_broker_runs() {
    let world = World::<Fleet>::started();
    world.sim.behave_pod(
        "rivven-x-0",
        Behaviour::Unschedulable("no node is left".to_owned()),
    );
    world.apply(released());
    world.settle().await.ok();
    let output = Terminal::at(&world.sim).run("check x");
    assert_eq!(output.code, 1);
    for point in [
        "Brokers request CPU and memory, and memory has a limit",
        "Kubernetes probes the brokers",
    ] {
        let words = format!("[?] {point}\n    → No broker runs. See why: kubectl rivven status\n");
        assert!(output.out.contains(&words), "{}", output.out);
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_broker_passes_the_checks_until_its_disk_fills() {
    let mut world = World::<Fleet>::started();
    let mut file = cluster(&json!({
        "replicas": 1, "version": "0.0.22", "networkPolicy": { "monitoringFrom": ["monitoring"] },
        "storage": { "size": "100Gi", "deleteExpired": "AllTopics" },
        "resources": { "requests": { "cpu": "1", "memory": "1Gi" }, "limits": { "memory": "1Gi" } },
    }));
    world.apply(file.clone());
    crate::support::ready(&world, 1).await.unwrap();
    world.stop();
    file["spec"]["tls"] =
        json!({ "enabled": true, "certSecretName": "own", "clientCaSecretName": "clients" });
    world.edit(SETS, "rivven-x", |set| {
        set["metadata"]["annotations"]["rivven.io/accepted-spec"] = json!(file["spec"].to_string());
    });
    world.apply(file);
    // This pod has the cluster's label and no probes, but is not a broker.
    world.apply(json!({
        "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [{ "name": "rivven", "image": "i" }] },
        "metadata": { "name": "rivven-x-restore-abcde", "labels": { "rivven.io/cluster": "x" } },
    }));
    let terminal = Terminal::at(&world.sim);
    for (used, open) in [("35%", 0), ("90%", 1)] {
        world.edit(CLUSTERS, "x", |cluster| {
            cluster["status"]["brokers"][0]["volume"]["used"] = json!(used);
        });
        terminal.run("check x").assert(
            open,
            &[&format!("{open} open"), &format!("uses {used} of 100Gi")],
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_workers_of_the_cluster_need_resources_in_every_allowed_namespace() {
    const POINT: &str = "Workers request CPU and memory, and memory has a limit";
    let shared = json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["billing"] });
    let world = World::<Fleet>::with(cluster(&shared)).await;
    let terminal = Terminal::at(&world.sim);
    assert!(!terminal.run("check x").out.contains(POINT));

    let sample = include_str!("../../../../deploy/samples/production.yaml");
    let sample: Vec<Value> = serde_saphyr::from_multiple(sample).unwrap();
    let sources = json!([{ "name": "a", "connector": "datagen", "topic": "t" }]);
    let sized = json!({ "sources": sources, "resources": sample[2]["spec"]["resources"] });
    world.apply_and_settle(connect(&sized)).await;
    terminal
        .run("check x")
        .assert(1, &[&format!("[x] {POINT}")]);

    world.sim.apply(
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "billing" } }),
    );
    let mut other = connect(&json!({ "sources": sources }));
    other["metadata"]["namespace"] = json!("billing");
    other["spec"]["clusterRef"]["namespace"] = json!("default");
    world.apply_and_settle(other).await;
    terminal
        .run("check x")
        .assert(1, &[&format!("[ ] {POINT}"), "RivvenConnect billing/p."]);

    terminal.forbid(&["/apis/rivven.io/v1alpha1/namespaces/billing"]);
    terminal
        .run("check x")
        .assert(1, &[&format!("[?] {POINT}"), "connects of billing"]);
}

#[tokio::test(start_paused = true)]
async fn a_protection_that_is_off_is_open_and_a_topic_that_never_expires_is_not_ticked() {
    const OFF: &str = "[ ] Every requested protection is on";
    let storage = json!({ "size": "100Gi", "deleteExpired": "ManagedTopics" });
    let spec = json!({ "replicas": 1, "version": "0.0.22", "storage": storage, "rebalance": true });
    let world = World::<Fleet>::with(cluster(&spec)).await;
    let terminal = Terminal::at(&world.sim);
    let printed = terminal.run("check x");
    printed.assert(1, &["[x] Expired records are deleted, but only"]);
    assert!(!printed.out.contains(OFF));

    change(
        &world,
        &json!({ "tls": { "clientCaSecretName": "clients" } }),
    );
    let sources = json!([{ "name": "a", "connector": "datagen", "topic": "t" }]);
    world
        .apply_and_settle(connect(&json!({ "sources": sources })))
        .await;
    terminal.run("check x").assert(
        1,
        &[
            OFF,
            "tls.clientCaSecretName",
            "[?] Expired records are deleted",
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_keeps_every_restore_point_is_named() {
    let (world, terminal) = crate::rehearse::backed_up().await;
    for (edit, is_named) in [
        (json!({ "retention": null }), false),
        (json!({ "schedule": "0 3 * * *" }), true),
        (json!({ "retention": { "keepDays": 7 } }), false),
    ] {
        world.change("RivvenBackup", "b", &edit);
        let printed = terminal.run("check x").out;
        assert_eq!(
            printed.contains("[?] Old restore points"),
            is_named,
            "{printed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_backup_fails_the_check_and_a_missing_rebuild_is_left_to_the_owner() {
    let (world, terminal) = crate::rehearse::backed_up().await;
    let of_everything = json!({ "schedule": "0 3 * * *", "topics": null });
    world.change("RivvenBackup", "b", &of_everything);
    let shows = async |points: &[&str]| {
        world.settle().await.unwrap();
        terminal.run("check x").assert(1, points);
    };
    let rebuild = json!({ "backupRef": { "name": "b" } });
    change(&world, &json!({ "storage": { "rebuild": rebuild } }));
    shows(&["[x] Backups succeed", "[x] A lost volume can be rebuilt"]).await;

    change(&world, &json!({ "storage": { "rebuild": null } }));
    shows(&["[?] A lost volume can be rebuilt", "storage.rebuild"]).await;

    world.change("RivvenBackup", "b", &json!({ "suspend": true }));
    shows(&["[ ] Backups succeed", "RivvenBackup b is suspended"]).await;
}

#[tokio::test(start_paused = true)]
async fn the_defaults_that_the_operator_has_resolved_are_no_newer_spec() {
    let auth = json!({ "enabled": true, "mechanism": "scram" });
    let world = World::<Fleet>::with(cluster(&json!({ "auth": auth }))).await;
    let output = Terminal::at(&world.sim).run("check x").out;
    assert!(
        output.contains("[x] Expired records are deleted"),
        "{output}"
    );
    assert!(!output.contains("is not in force"), "{output}");
}
