//! The objects and annotations of every pod generation. A running cluster keeps its generation, so any
//! change of a recorded one would restart brokers when the operator is upgraded.
//!
//! Each snapshot has all fields of the first generation, and then what each later one changes.

use std::collections::BTreeSet;
use std::fmt::Write;

use rivven_operator::cluster::render::Generation;
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{SETS, Served, World, cluster, text};

const KINDS: [&str; 5] = [
    SETS,
    "configmaps",
    "services",
    "networkpolicies.networking.k8s.io",
    "poddisruptionbudgets.policy",
];

/// Adds one line for each field. An annotation that holds JSON has fields too.
fn flatten(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) if !fields.is_empty() && path.matches(' ').count() < 6 => {
            for (name, field) in fields {
                flatten(&format!("{path} {name}"), field, lines);
            }
        }
        Value::Array(items) if items.iter().any(|it| it["name"].is_string()) => {
            for (index, item) in items.iter().enumerate() {
                flatten(&format!("{path}[{index}]"), item, lines);
            }
        }
        Value::String(json) if json.starts_with("{\"") => {
            flatten(path, &serde_json::from_str(json).unwrap(), lines);
        }
        Value::String(pem) if pem.starts_with("-----") => {
            lines.insert(format!("{path}: PEM"));
        }
        _ => {
            lines.insert(format!("{path}: {value}"));
        }
    }
}

fn fields<B: Served>(world: &World<B>) -> BTreeSet<String> {
    crate::platform::assert_names_are_reserved(world);
    let mut lines = BTreeSet::new();
    for mut object in KINDS.iter().flat_map(|kind| world.list(kind)) {
        let name = format!(
            "{}/{}",
            text(&object["kind"]),
            text(&object["metadata"]["name"])
        );
        if object["data"]["tls.crt"].is_string() {
            // The certificate is random.
            object["metadata"]["annotations"]["rivven.io/desired-hash"].take();
        }
        for part in ["labels", "annotations"] {
            flatten(
                &format!("{name} {part}"),
                &object["metadata"][part],
                &mut lines,
            );
        }
        for part in ["spec", "data"]
            .into_iter()
            .filter(|it| !object[it].is_null())
        {
            flatten(&format!("{name} {part}"), &object[part], &mut lines);
        }
    }
    lines
}

/// Makes the operator find a running cluster of each generation.
async fn generations<B: Served>(spec: Value) -> String {
    let mut world = World::<B>::new(1);
    if spec["version"].is_null() {
        // The tag then stays unresolved, as in the pods of earlier operators.
        world.allowed.images = vec!["ghcr.io/hupe1980/rivvend:latest".to_owned()];
    }
    world.start(|_| {});
    let ca = Ca::new("brokers");
    let certificate = ca.issue(&["*.rivven-x-headless.default.svc.cluster.local"]);
    world.secret("brokers", &certificate.trusting(&ca.pem()).data());
    // With its finalizer, the cluster counts as one that an earlier operator has created.
    let mut file = cluster(&spec);
    file["metadata"]["finalizers"] = json!(["rivven.io/finalizer"]);
    world.apply_and_settle(file).await;
    // The pods then stay as they are, which saves time.
    let never = json!([{ "schedule": "0 0 29 2 *", "durationMinutes": 1 }]);
    world.change(
        "RivvenCluster",
        "x",
        &json!({ "maintenanceWindows": never }),
    );
    world.pass(2).await;

    let (mut record, mut before) = (String::new(), BTreeSet::new());
    for generation in Generation::all() {
        world.stop();
        world.edit(SETS, "rivven-x", |set| {
            let annotations = &mut set["metadata"]["annotations"];
            let accepted = text(&annotations["rivven.io/accepted-spec"]);
            let mut revision: Value = serde_json::from_str(&accepted).unwrap();
            revision["podGeneration"] = json!(generation);
            for key in ["rivven.io/accepted-spec", "rivven.io/proven-spec"] {
                annotations[key] = json!(revision.to_string());
            }
        });
        world.start(|_| {});
        world.pass(2).await;
        let mut after = fields(&world);
        // It equals the accepted spec, and the hashes cover it.
        after.retain(|line| !line.contains("proven-spec"));
        writeln!(record, "# {generation:?}").unwrap();
        for (sign, these, those) in [('-', &before, &after), ('+', &after, &before)] {
            for line in these.difference(those) {
                writeln!(record, "{sign} {line}").unwrap();
            }
        }
        before = after;
    }
    record
}

#[tokio::test(start_paused = true)]
async fn a_default_broker() {
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    insta::assert_snapshot!(generations::<Fleet>(spec).await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_with_tls_logins_and_placement() {
    let spec = json!({
        "replicas": 1, "version": "0.0.22",
        "tls": { "enabled": true, "certSecretName": "brokers" },
        "auth": { "enabled": true, "mechanism": "scram", "rbac": { "enabled": true } },
        "resources": { "limits": { "cpu": "1", "memory": "1Gi" } },
        "affinity": { "nodeAffinity": {} },
        "topologySpreadConstraints": [{ "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway" }],
        "inheritedMetadata": { "labels": { "team": "a" } },
    });
    insta::assert_snapshot!(generations::<Fleet>(spec).await);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_of_an_unknown_version_that_asks_for_the_proxy() {
        let spec = json!({ "replicas": 1, "sidecars": { "proxyEnabled": true } });
        insta::assert_snapshot!(generations::<Fleet>(spec).await);
    }

    #[tokio::test(start_paused = true)]
    async fn three_brokers() {
        let spec = json!({ "replicas": 3, "version": "0.1.0", "affinity": { "nodeAffinity": {} } });
        insta::assert_snapshot!(generations::<Clustered>(spec).await);
    }
}
