//! The commands with which the changelog and the manual find the objects that a changed default affects, on objects of 0.1.6.

use rivven_fsm::cluster::Exposure;
use rivven_operator::api::RivvenCluster;
use rivven_test_support::manual::{blocks, section};
use serde_json::{Value, json};

use crate::shell::{edit, run, stored};

const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");
const FROM_0_1: &str = include_str!("../../../docs/run/upgrade-from-0.1.md");
const OTHERS: &str = "Changes that can break clients and scripts";
const LOCKED_OUT: &str = "Changes that can lock clients out";
const RUNNING: &str = "Defaults that change for running clusters";
const CLUSTERS: &str = "Defaults of new clusters";
const TOPICS: &str = "Defaults of new topics";
const CONNECTORS: &str = "Defaults of connectors";
const WORKER: &str = "The default worker";

#[track_caller]
fn assert_finds(heading: &str, objects: &[Value], expected: &[&str]) {
    let page = if [LOCKED_OUT, OTHERS].contains(&heading) {
        CHANGELOG
    } else {
        FROM_0_1
    };
    assert_eq!(run(page, heading, objects), expected);
    let table = section(page, heading).unwrap();
    for line in expected {
        let (_, row) = line.split_once(": ").unwrap();
        assert!(table.contains(&format!("\n| `{row}` |")), "no row: {line}");
    }
}

/// Returns the objects of a fixture after an edit of its cluster's spec.
fn with_cluster(fixture: &str, spec: &Value) -> Vec<Value> {
    let mut objects = stored(fixture);
    edit(&mut objects, "RivvenCluster", "x", &json!({ "spec": spec }));
    objects
}

#[test]
fn every_command_is_tested_and_accepts_a_kubernetes_without_objects() {
    let headings = [
        LOCKED_OUT, OTHERS, RUNNING, CLUSTERS, TOPICS, CONNECTORS, WORKER,
    ];
    let (of_0_1, _rollback) = FROM_0_1
        .split_once("## Return to an earlier operator")
        .unwrap();
    assert_eq!(
        blocks(&[CHANGELOG, of_0_1].concat(), "bash").len(),
        headings.len()
    );
    for heading in headings {
        assert_finds(heading, &[], &[]);
    }
}

#[test]
fn guests_transactions_restores_and_a_short_delay_are_found() {
    let mut objects = stored("default-cluster");
    assert_finds(OTHERS, &objects, &[]);
    let rebuild = json!({ "onNodeLoss": true, "delaySeconds": 60 });
    let patch = json!({
        "metadata": { "annotations": { "rivven.io/new-defaults": "true", "rivven.io/restored": "p" } },
        "spec": { "allowedNamespaces": ["team"], "storage": { "rebuild": rebuild } },
        "status": { "conditions": [{ "type": "TransactionsAtomic", "status": "False" }] },
    });
    edit(&mut objects, "RivvenCluster", "x", &patch);
    let metadata = json!({ "namespace": "default", "name": "p" });
    objects.push(json!({ "kind": "RivvenConnect", "metadata": metadata, "spec": { "sinks": [{ "name": "s" }] } }));
    let found = [
        "p: sinks",
        "x: annotations",
        "x: delaySeconds",
        "x: guests",
        "x: transactions",
    ];
    let found = found.map(|it| format!("default/{it}"));
    assert_finds(OTHERS, &objects, &found.each_ref().map(String::as_str));
}

#[test]
fn external_access_is_found_exactly_if_the_operator_blocks_it() {
    assert_finds(RUNNING, &stored("every-kind"), &[]);
    let ranges =
        |ranges: Value| json!({ "externalAccess": { "loadBalancerSourceRanges": ranges } });
    let listed = |enabled| json!({ "networkPolicy": { "enabled": enabled, "clientsFrom": ["a"] } });
    for (spec, is_blocked) in [
        (json!({}), true),
        (json!({ "tls": { "enabled": true } }), true),
        (ranges(json!(["192.0.2.0/24", "0.0.0.0/0"])), true),
        (listed(false), true),
        (ranges(json!(["192.0.2.0/24"])), false),
        (listed(true), true),
        (json!({ "auth": { "enabled": true } }), false),
        (
            json!({ "tls": { "enabled": true, "clientCaSecretName": "ca" } }),
            false,
        ),
        (json!({ "externalAccess": { "withoutLogin": true } }), false),
    ] {
        let external = json!({ "externalAccess": { "type": "LoadBalancer" } });
        let mut objects = with_cluster("default-connects", &external);
        edit(&mut objects, "RivvenCluster", "x", &json!({ "spec": spec }));
        let expected = is_blocked.then_some("default/x: externalAccess");
        // Release 0.2.0 took the list of clients for a protection.
        let heading = if spec == listed(true) {
            LOCKED_OUT
        } else {
            RUNNING
        };
        assert_finds(heading, &objects, expected.as_slice());

        let cluster = objects.iter().find(|it| it["kind"] == "RivvenCluster");
        let cluster: RivvenCluster = serde_json::from_value(cluster.unwrap().clone()).unwrap();
        let exposure = cluster.spec.exposure();
        assert_eq!(exposure == Some(Exposure::Blocked), is_blocked, "{spec}");
    }
}

#[test]
fn mutual_tls_is_found_unless_the_broker_has_a_ca_of_its_own() {
    let mut tls = json!({ "enabled": true, "clientCaSecretName": "ca" });
    let with = |tls: &Value| with_cluster("default-cluster", &json!({ "tls": tls }));
    assert_finds(LOCKED_OUT, &with(&tls), &[]);
    tls["issuerRef"] = json!({ "name": "shared" });
    assert_finds(LOCKED_OUT, &with(&tls), &["default/x: clientCaSecretName"]);
}

#[test]
fn a_cluster_that_has_admitted_every_namespace_is_found_until_it_lists_its_clients() {
    let mut objects = stored("default-cluster");
    assert_finds(RUNNING, &objects, &[]);
    let very_old = json!({ "metadata": { "annotations": { "rivven.io/clients": null } } });
    edit(&mut objects, "RivvenCluster", "x", &very_old);
    assert_finds(RUNNING, &objects, &["default/x: clientsFrom"]);
    let listed = json!({ "spec": { "networkPolicy": { "clientsFrom": ["*"] } } });
    edit(&mut objects, "RivvenCluster", "x", &listed);
    assert_finds(RUNNING, &objects, &[]);
}

#[test]
fn the_stored_delay_is_found_only_with_a_rebuild_after_the_loss_of_a_node() {
    let with = |it: Value| with_cluster("every-kind", &json!({ "storage": { "rebuild": it } }));
    assert_finds(RUNNING, &with(json!({})), &[]);
    let found = with(json!({ "onNodeLoss": true }));
    assert_finds(RUNNING, &found, &["default/x: delaySeconds"]);
    let edited = with(json!({ "onNodeLoss": true, "delaySeconds": 61 }));
    assert_finds(RUNNING, &edited, &[]);
}

#[test]
fn a_cluster_is_found_for_each_default_that_it_has() {
    let defaults = [
        "default/x: deleteExpired",
        "default/x: logSegmentBytes",
        "default/x: rbac",
    ];
    assert_finds(CLUSTERS, &stored("default-cluster"), &defaults);
    // It has no logins.
    assert_finds(CLUSTERS, &stored("default-connects"), &defaults[..2]);
    assert_finds(CLUSTERS, &stored("every-kind"), &[]);
    let three = with_cluster("every-kind", &json!({ "replicas": 3 }));
    assert_finds(CLUSTERS, &three, &["default/x: replicas"]);
}

#[test]
fn a_topic_is_found_if_it_would_inherit_another_value() {
    // The topic `payments` has two partitions.
    let partitions = "default/orders: partitions";
    assert_finds(TOPICS, &stored("default-cluster"), &[partitions]);
    let [orders, payments] = [
        "default/orders: retentionMs",
        "default/payments: retentionMs",
    ];
    assert_finds(
        TOPICS,
        &stored("short-limits"),
        &[partitions, orders, payments],
    );

    let config =
        json!({ "defaultPartitions": 1, "defaultReplicationFactor": 3, "minInsyncReplicas": 2 });
    let mut objects = with_cluster("default-cluster", &json!({ "config": config }));
    let own = json!({ "spec": { "replicationFactor": 3, "config": { "minInsyncReplicas": 2 } } });
    edit(&mut objects, "RivvenTopic", "payments", &own);
    let elsewhere = json!({ "metadata": { "namespace": "team" }, "spec": { "clusterRef": { "namespace": "default" } } });
    edit(&mut objects, "RivvenTopic", "orders", &elsewhere);
    let replicas = [
        "team/orders: minInsyncReplicas",
        "team/orders: replicationFactor",
    ];
    assert_finds(TOPICS, &objects, &replicas);
}

#[test]
fn a_topic_is_found_if_it_adopts_or_has_a_limit_without_effect() {
    let one_partition = json!({ "config": { "defaultPartitions": 1 } });
    let mut objects = with_cluster("default-cluster", &one_partition);
    assert_finds(TOPICS, &objects, &[]);
    let patch = json!({
        "metadata": { "annotations": { "rivven.io/adopt": "true" } },
        "spec": { "config": { "maxMessageBytes": 1000 } },
    });
    edit(&mut objects, "RivvenTopic", "orders", &patch);
    let found = ["default/orders: adopt", "default/orders: maxMessageBytes"];
    assert_finds(TOPICS, &objects, &found);
    let enforced = json!({ "spec": { "sidecars": { "proxyEnforcesMaxMessageBytes": true } } });
    edit(&mut objects, "RivvenCluster", "x", &enforced);
    assert_finds(TOPICS, &objects, &found[..1]);
}

#[test]
fn a_connector_is_found_until_it_has_its_own_settings() {
    let mut objects = stored("default-connects");
    let found = [
        "default/p hook: decompress",
        "default/p hook: max_body_bytes",
        "default/p lake: startOffset",
        "default/p mysql: include_types",
        "default/p postgres: include_types",
        "default/p postgres: tables",
        "default/p search: document_id",
        "default/p search: startOffset",
        "default/p web: startOffset",
        "default/released log: startOffset",
    ];
    assert_finds(CONNECTORS, &objects, &found);
    // Its source lists its tables, and its sink starts at `earliest`.
    let listed = stored("every-kind");
    assert_finds(CONNECTORS, &listed, &["default/p db: include_types"]);

    let own = json!({ "spec": {
        "sources": [
            { "name": "hook", "connector": "webhook", "config": { "decompress": false, "max_body_bytes": 1_048_576 } },
            { "name": "postgres", "connector": "postgres-cdc", "config": { "include_types": false }, "tables": [{ "table": "a" }] },
        ],
        "sinks": [{ "name": "search", "connector": "elasticsearch", "startOffset": "earliest", "config": { "document_id": "offset" } }],
    } });
    edit(&mut objects, "RivvenConnect", "p", &own);
    let no_sinks = json!({ "spec": { "sinks": null } });
    edit(&mut objects, "RivvenConnect", "released", &no_sinks);
    assert_finds(CONNECTORS, &objects, &[]);
}

#[test]
fn a_connect_is_found_only_if_its_default_is_the_released_worker() {
    // The connect `p` has the default image too, but runs the bundled worker.
    let mut objects = stored("default-connects");
    assert_finds(WORKER, &objects, &["default/released: image"]);
    let tagged = json!({ "spec": { "image": "ghcr.io/hupe1980/rivven-connect:0.0.22" } });
    edit(&mut objects, "RivvenConnect", "released", &tagged);
    assert_finds(WORKER, &objects, &[]);
}
