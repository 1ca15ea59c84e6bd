//! Only pod settings, and settings that a broker reads at startup, restart the brokers.
//!
//! The tests fail if a spec field is missing here, or if its effect differs from the field reference.

use std::collections::{BTreeMap, BTreeSet};

use kube::CustomResourceExt;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec};
use rivven_operator::broker::capabilities;
use rivven_operator::cluster::render::{Generation, Input, template};
use rivven_operator::k8s::compare::hash;
use serde_json::{Value, json};

#[path = "../generated_files/restarts.rs"]
mod restarts;

use restarts::changes_pod_template;

fn spec(changes: &[(&str, Value)]) -> Result<RivvenClusterSpec, serde_json::Error> {
    let mut spec = json!({
        "replicas": 3,
        "version": "0.1.0",
        "config": { "defaultReplicationFactor": 3, "minInsyncReplicas": 2 },
        "storage": { "size": "10Gi" },
    });
    for (path, value) in changes {
        let mut at = &mut spec;
        for part in path.split('.') {
            at = &mut at[part];
        }
        *at = value.clone();
    }
    serde_json::from_value(spec)
}

fn pods(spec: &RivvenClusterSpec, restarted_at: Option<&str>) -> Value {
    pods_of(Generation::NEWEST, spec, restarted_at)
}

fn pods_of(generation: Generation, spec: &RivvenClusterSpec, restarted_at: Option<&str>) -> Value {
    let capabilities = capabilities(&spec.version);
    let (name, namespace, uid, domain) = ("x", "ns", "uid-1", "cluster.local");
    let input = Input {
        name,
        namespace,
        uid,
        spec,
        has_new_defaults: false,
        capabilities,
        domain,
        restarted_at,
        certificate: None,
        rules: &BTreeMap::new(),
    };
    template(generation, &input)
}

/// Returns each field with a changed value.
fn fields() -> Vec<(&'static str, Value)> {
    vec![
        ("replicas", json!(5)),
        ("version", json!("0.2.0")),
        ("image", json!("registry.example/rivven")),
        ("imagePullPolicy", json!("Always")),
        ("imagePullSecrets", json!([{ "name": "pull" }])),
        ("podDisruptionBudget.enabled", json!(false)),
        ("podTemplate", json!({ "spec": { "hostUsers": false } })),
        ("storage.size", json!("20Gi")),
        ("storage.reclaimPolicy", json!("Delete")),
        ("storage.autoExpand", json!({ "max": "20Gi" })),
        ("storage.scaleInPolicy", json!("Retain")),
        ("resources", json!({ "requests": { "cpu": "1" } })),
        ("config.logLevel", json!("debug")),
        ("config.minInsyncReplicas", json!(1)),
        ("metrics.enabled", json!(false)),
        ("metrics.serviceMonitor", json!(true)),
        (
            "inheritedMetadata",
            json!({ "labels": { "team": "a" }, "annotations": { "a": "b" } }),
        ),
        ("ipFamilyPolicy", json!("PreferDualStack")),
        ("affinity", json!({ "nodeAffinity": {} })),
        (
            "topologySpreadConstraints",
            json!([{ "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule" }]),
        ),
        ("tolerations", json!([{ "key": "k", "operator": "Exists" }])),
        ("nodeSelector", json!({ "disk": "ssd" })),
        ("priorityClassName", json!("high")),
        ("podAnnotations", json!({ "a": "b" })),
        ("podLabels", json!({ "a": "b" })),
        ("serviceAccountName", json!("sa")),
        ("env", json!([{ "name": "TZ", "value": "UTC" }])),
        ("terminationGracePeriodSeconds", json!(90)),
        ("securityContext.runAsUser", json!(1000)),
        ("securityContext.assignedByPlatform", json!(true)),
        ("tls", json!({ "enabled": true, "certSecretName": "x" })),
        ("paused", json!(true)),
        ("stopped", json!(true)),
        ("minReadySeconds", json!(30)),
        (
            "maintenanceWindows",
            json!([{ "schedule": "0 2 * * *", "durationMinutes": 60 }]),
        ),
        ("allowedNamespaces", json!(["*"])),
        (
            "namespaceQuotas",
            json!({ "*": { "produceBytesPerSecond": 1024 } }),
        ),
        ("networkPolicy.enabled", json!(false)),
        ("networkPolicy.clientsFrom", json!(["team-b"])),
        ("networkPolicy.ingressFrom", json!(["ingress-nginx"])),
        (
            "externalAccess",
            json!({ "type": "LoadBalancer", "annotations": { "a": "b" } }),
        ),
        ("ingress", json!({ "host": "x.example" })),
        ("auth", json!({ "enabled": true, "mechanism": "mtls" })),
        (
            "restoreFrom",
            json!({ "source": { "url": "s3://archive/x" } }),
        ),
        ("rebalance", json!(true)),
        (
            "sidecars",
            json!({ "tlsProxy": { "resources": { "limits": { "memory": "1Gi" } } } }),
        ),
    ]
}

#[test]
fn each_field_restarts_brokers_only_as_documented() {
    let before = pods(&spec(&[]).unwrap(), None);
    let mut wrong = Vec::new();
    for (path, value) in fields() {
        // Only a released broker has sidecars.
        let proxied = [
            ("version", json!("0.0.22")),
            ("replicas", json!(1)),
            ("tls", json!({ "enabled": true, "certSecretName": "x" })),
        ];
        let base: &[_] = if path == "sidecars" { &proxied } else { &[] };
        let before = pods(&spec(base).unwrap(), None);
        let after = pods(&spec(&[base, &[(path, value)]].concat()).unwrap(), None);
        if (after != before) != changes_pod_template(path) {
            wrong.push(format!("{path}: restarts brokers: {}", after != before));
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
    let total = fields().len();
    let restarts = fields()
        .iter()
        .filter(|(path, _)| changes_pod_template(path))
        .count();
    println!("of {total} changes, {restarts} restart brokers");
    assert_ne!(
        pods(&spec(&[]).unwrap(), Some("now")),
        before,
        "asked for by annotation"
    );
}

#[test]
fn each_numeric_setting_restarts_brokers_only_as_documented() {
    let before = spec(&[]).unwrap();
    for (name, value) in json!(before.config).as_object().unwrap() {
        let Some(number) = value.as_i64() else {
            continue;
        };
        let path = format!("config.{name}");
        let after = spec(&[(&path, json!(number + 1))]).unwrap();
        assert_eq!(
            pods(&after, None) != pods(&before, None),
            changes_pod_template(&path),
            "{path}"
        );
    }
}

/// For an unchanged spec, an upgraded operator renders the same pod template as the previous release
/// (oracle 15).
#[test]
fn an_upgrade_of_the_operator_restarts_no_broker() {
    let alone = json!({ "replicas": 1, "version": "0.0.22" });
    let mut secured = alone.clone();
    secured["tls"] =
        json!({ "enabled": true, "certSecretName": "tls", "clientCaSecretName": "ca" });
    secured["auth"] = json!({ "enabled": true, "mechanism": "mtls" });
    let mutual = serde_json::from_value::<RivvenClusterSpec>(secured.clone()).unwrap();
    secured["auth"]["mechanism"] = json!("scram");
    let logins = serde_json::from_value::<RivvenClusterSpec>(secured).unwrap();
    let alone = serde_json::from_value::<RivvenClusterSpec>(alone).unwrap();
    let (mut lines, mut hashes) = (Vec::new(), BTreeMap::new());
    for (index, generation) in Generation::all().enumerate() {
        let of = if index == 0 {
            String::new()
        } else {
            format!(", generation {}", index + 1)
        };
        let mut line = |what: &str, spec: &RivvenClusterSpec| {
            let hash = hash(&pods_of(generation, spec, None));
            // The file has only what differs from the generation before.
            if hashes.insert(what.to_owned(), hash.clone()).as_ref() != Some(&hash) {
                lines.push(format!("{hash} {what}{of}"));
            }
        };
        line("a released broker", &alone);
        line("a released broker with mutual TLS", &mutual);
        // Earlier generations refused logins.
        if index >= 4 {
            line("a released broker with logins", &logins);
        }
        line("three brokers", &spec(&[]).unwrap());
        for (path, value) in fields() {
            line(path, &spec(&[(path, value)]).unwrap());
        }
    }
    let golden = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/unit/snapshots/pod-templates.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&golden, lines.join("\n") + "\n").unwrap();
    }
    let before = std::fs::read_to_string(golden).unwrap();
    let changed: Vec<&String> = lines
        .iter()
        .filter(|line| before.lines().all(|before| before != *line))
        .collect();
    assert!(
        changed.is_empty() && lines.len() == before.lines().count(),
        "this restarts every broker of every user who upgrades the operator: {changed:#?}\nrender what is there already as \
         it was, and what is better as a new generation (fsm/src/change/generation.rs); then run this test with \
         UPDATE_GOLDEN=1, which may only add lines"
    );
    println!(
        "oracle 15: pod templates that hash as they did: {}",
        lines.len()
    );
}

#[test]
fn every_spec_field_is_covered_by_a_restart_test() {
    let schema = serde_json::to_value(RivvenCluster::crd()).unwrap();
    let properties = schema["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
        .as_object()
        .unwrap();
    let all: BTreeSet<&str> = properties.keys().map(String::as_str).collect();
    let reported = fields()
        .into_iter()
        .map(|(path, ..)| path.split('.').next().unwrap_or(path));
    let reported: BTreeSet<&str> = reported.collect();
    assert_eq!(all, reported);
}
