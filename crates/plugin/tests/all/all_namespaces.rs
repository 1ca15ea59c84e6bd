//! `status -A` and `nodes -A`, and stopped or paused clusters.

use serde_json::{Value, json};

use crate::status::{model, put, three_hours_ago, with_status};
use crate::terminal::Terminal;

fn cluster(place: (&str, &str), phase: &str, ready: &str, why: (&str, &str)) -> Value {
    let mut cluster = with_status("RivvenCluster", place, &json!({}), phase, why);
    cluster["status"]["ready"] = json!(ready);
    cluster["status"]["conditions"][1]["status"] = json!("True");
    cluster
}

fn waiting(kind: &str, (namespace, cluster): (&str, &str), why: (&str, &str)) -> Value {
    with_status(
        kind,
        (namespace, "events"),
        &json!({ "clusterRef": { "name": cluster } }),
        "Pending",
        why,
    )
}

fn resting() -> Vec<Value> {
    let mut all = vec![
        cluster(
            ("dev", "night"),
            "Pending",
            "0/1",
            ("Stopped", "the brokers are stopped"),
        ),
        cluster(
            ("lab", "frozen"),
            "Ready",
            "1/1",
            ("Paused", "reconciliation is paused"),
        ),
    ];
    let kinds = ["RivvenTopic", "RivvenConnect", "RivvenBackup"];
    all.extend(
        kinds.map(|kind| waiting(kind, ("dev", "night"), ("ClusterStopped", "it is stopped"))),
    );
    all
}

#[test]
fn the_least_healthy_cluster_is_listed_first_and_named_in_the_summary() {
    let sim = model();
    let mut refused = cluster(("billing", "small"), "Ready", "1/1", ("AsWanted", ""));
    let refusal = &mut refused["status"]["conditions"][1];
    refusal["status"] = json!("False");
    refusal["reason"] = json!("StorageShrinkRefused");
    refusal["message"] = json!("volumes cannot shrink");
    let full = "broker 0 refuses writes; free space, or run: kubectl rivven restart orders --now";
    put(&sim, resting());
    put(
        &sim,
        vec![
            cluster(("apps", "fine"), "Ready", "1/1", ("AsWanted", "")),
            cluster(
                ("apps", "later"),
                "Upgrading",
                "1/1",
                ("OutsideMaintenanceWindow", "no window is open"),
            ),
            refused,
            cluster(
                ("shop", "orders"),
                "Degraded",
                "1/1",
                ("WritesRefused", full),
            ),
            cluster(
                ("web", "clicks"),
                "Degraded",
                "0/1",
                ("VolumeNotBound", "the claim is not bound"),
            ),
            waiting("RivvenTopic", ("web", "clicks"), ("ClusterNotReady", "")),
            waiting("RivvenConnect", ("web", "clicks"), ("ClusterNotReady", "")),
            waiting(
                "RivvenTopic",
                ("apps", "typo"),
                ("ClusterNotFound", "cluster typo does not exist"),
            ),
        ],
    );
    three_hours_ago(&sim);
    let output = Terminal::at(&sim).run("status -A");
    output.assert(1, &["volumes cannot shrink"]);
    let rows: Vec<_> = output
        .out
        .lines()
        .skip(1)
        .take(7)
        .filter_map(|row| row.split(' ').next())
        .collect();
    assert_eq!(
        rows.join(" "),
        "shop/orders web/clicks billing/small apps/later lab/frozen dev/night apps/fine"
    );
    for command in [
        "kubectl -n web describe pvc",
        "kubectl rivven -n shop restart orders --now",
        "kubectl rivven -n apps restart later --now",
    ] {
        assert!(output.out.contains(command), "{command}: {}", output.out);
    }
    assert!(
        output
            .out
            .ends_with("\n2 clusters take no records: shop/orders, web/clicks\n")
    );
}

#[test]
fn stopped_and_paused_clusters_do_not_count_as_failures() {
    let sim = model();
    put(&sim, resting());
    let terminal = Terminal::at(&sim);
    terminal.run("status -A").assert(
        0,
        &[
            "night Stopped",
            "frozen Paused",
            "No cluster needs attention.",
        ],
    );
    terminal
        .run("status -n dev")
        .assert(0, &["night in dev Stopped"]);
    terminal
        .run("nodes night -A")
        .assert(0, &["kubectl rivven -n dev start night"]);
    terminal.run("backups -n dev").assert(0, &[]);
    terminal
        .run("backup events -n dev")
        .assert(2, &["night is stopped"]);
}

#[test]
fn nodes_command_distinguishes_clusters_with_the_same_name() {
    let sim = model();
    for namespace in ["a", "b"] {
        let error = "cannot pull its image: failed to resolve reference registry.test/rivven:0.0.99: not found";
        let mut object = cluster(
            (namespace, "x"),
            "Degraded",
            "0/1",
            ("ImagePullFailed", error),
        );
        object["status"]["brokers"] = json!([{ "ordinal": 0, "name": "rivven-x-0", "ready": false, "reason": "ImagePullFailed", "message": error }]);
        put(&sim, vec![object]);
        sim.apply(json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": "rivven-x-0", "namespace": namespace, "labels": { "rivven.io/cluster": "x" } },
            "spec": { "nodeName": format!("node-{namespace}"), "containers": [{ "name": "rivven", "image": "i" }] },
        }));
    }
    let terminal = Terminal::at(&sim);
    terminal
        .run("nodes -A")
        .assert(1, &["POD WAITS FOR a/rivven-x-0 cannot pull"]);
    let all: Value = serde_json::from_str(&terminal.run("nodes -A -o json").out).unwrap();
    let of = |field: &str| [0, 1].map(|row| all["brokers"][row][field].clone());
    assert_eq!(
        [of("namespace"), of("node")],
        [["a", "b"], ["node-a", "node-b"]]
    );
    assert_eq!(
        terminal
            .run("status -n a")
            .out
            .matches("cannot pull")
            .count(),
        1
    );
}
