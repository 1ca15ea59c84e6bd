//! Each of our samples shows no refusal and ends without a warning, if it has what `deploy/samples/README.md` says that it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use rivven_fsm::Kind;
use rivven_fsm::status::{ConditionType, Reason, Severity};
use rivven_sim::Behaviour;
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use crate::support::kubelet::Kubelet;
use crate::support::{
    EVENTS, World, change, cluster, condition, items, pods, released, restarted, text,
};
use crate::tls::install_certificate_kind;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/samples");

pub(super) fn read(file: &str) -> String {
    fs::read_to_string(format!("{FOLDER}/{file}")).unwrap()
}

/// Returns every sample that is not listed as one of Rivven's, so a new one is tested without an entry here.
fn our_samples() -> Vec<String> {
    let readme = read("README.md");
    let (_, of_rivven) = readme
        .split_once("examples of Rivven's documentation")
        .unwrap();
    let entries = fs::read_dir(FOLDER).unwrap();
    let files = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    files
        .filter(|it| it != "README.md" && !of_rivven.contains(&format!("\n| `{it}` |")))
        .collect()
}

/// Returns the objects of a sample, after those of the quick start unless it has a cluster of its own.
fn objects(file: &str) -> Vec<Value> {
    let own: Vec<Value> = serde_saphyr::from_multiple(&read(file)).unwrap();
    if own.iter().any(|it| it["kind"] == "RivvenCluster") {
        own
    } else {
        [objects("quickstart.yaml"), own].concat()
    }
}

pub(super) fn apply(world: &World, mut object: Value) {
    // The model's proxy serves only a cluster of this name.
    if object["kind"] == "RivvenCluster" {
        object["metadata"]["name"] = json!("x");
    } else if let Some(name) = object.pointer_mut("/spec/clusterRef/name") {
        *name = json!("x");
    }
    // The model has neither autoscalers nor cert-manager.
    if !["autoscaling/v2", "cert-manager.io/v1"].contains(&text(&object["apiVersion"]).as_str()) {
        world.apply(object);
    }
}

fn with_prerequisites(file: &str) -> World {
    let mut world: World = World::new(1);
    if file == "production.yaml" {
        world.kubelet = Some(Kubelet::new(&world.sim));
        install_certificate_kind(&world);
        let issued = Ca::new("ca").issue(&["*.rivven-x-headless.default.svc.cluster.local"]);
        for name in ["rivven-ca", "rivven-x-tls", "rivven-connect-payments-tls"] {
            world.secret(name, &issued.data());
        }
    }
    world.sim.apply(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "retained" },
        "provisioner": "model", "reclaimPolicy": "Retain",
    }));
    for (name, keys) in [
        ("postgres-credentials", "host database user password"),
        ("s3-credentials", "access_key_id secret_access_key"),
        ("main-backup", "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY"),
        ("webhook-token", "token"),
    ] {
        let data: Vec<_> = keys
            .split(' ')
            .map(|key| (key, "0123456789abcdef"))
            .collect();
        world.secret(name, &data);
    }
    let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        let is_backup = pod["spec"]["containers"][0]["args"][0] == "create";
        is_backup.then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    let caught_up = json!({ "recoverableUntil": world.sim.now(), "behindSeconds": 1 });
    world.fleet.report("follower", caught_up);
    world.start(|_| {});
    world
}

fn is_unhealthy(condition: &Value) -> bool {
    let kind = ConditionType::ALL
        .iter()
        .find(|it| condition["type"] == it.as_str());
    kind.unwrap()
        .healthy()
        .is_some_and(|it| condition["status"] != it.as_str())
}

/// Returns the statuses, conditions and Events that would worry a user.
fn warnings(world: &World) -> Vec<Value> {
    let mut warnings = world.list(EVENTS);
    warnings.retain(|event| event["type"] == "Warning");
    for kind in Kind::ALL {
        let resource = format!("{kind}s.rivven.io").to_lowercase();
        for status in world.each(&resource, "/status") {
            warnings.extend(
                items(&status["conditions"])
                    .filter(|it| is_unhealthy(it))
                    .cloned(),
            );
            if status["phase"] != "Ready" || status["reason"] != "AsWanted" {
                warnings.push(status);
            }
        }
    }
    warnings
}

/// Returns the objects whose phase has gone back or has been Scaling, each with its phases.
fn detours(world: &World) -> Vec<String> {
    let mut stories = BTreeMap::<_, Vec<_>>::new();
    for object in world
        .sim
        .history()
        .iter()
        .filter_map(|it| it.after.as_ref())
    {
        let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
        if let Some(phase) = object["status"]["phase"]
            .as_str()
            .filter(|_| kind.starts_with("Rivven"))
        {
            let phases = stories.entry((kind, name)).or_default();
            phases.push(phase.to_owned());
            phases.dedup();
        }
    }
    stories.retain(|_, phases| {
        phases[1..]
            .iter()
            .any(|it| it == "Pending" || it == "Scaling")
    });
    stories.iter().map(|it| format!("{it:?}")).collect()
}

/// Returns what any status has ever reported as refused.
fn refusals(world: &World) -> BTreeSet<String> {
    let history = world.sim.history();
    let objects = history.iter().filter_map(|it| it.after.as_ref());
    let statuses = objects
        .filter(|it| text(&it["kind"]).starts_with("Rivven"))
        .map(|it| &it["status"]);
    let is_refused = |status: &&Value| {
        let is_false = |kind| condition(status, kind)["status"] == "False";
        status["conditions"].is_array()
            && (is_false("SpecAccepted")
                || is_false("ConnectorsAccepted")
                || status.to_string().contains("Refused"))
    };
    statuses
        .filter(is_refused)
        .map(|it| text(&it["message"]))
        .collect()
}

/// Returns each row that has shown a risk instead of the reason for its phase.
fn risks(world: &World) -> BTreeSet<String> {
    let history = world.sim.history();
    let objects = history.iter().filter_map(|it| it.after.as_ref());
    let shows_risk = |status: &Value| {
        let reason = status["reason"].as_str().and_then(Reason::from_code);
        reason.is_some_and(|it| it.severity() != Severity::NoAlert)
            && status["reason"] != condition(status, "Ready")["reason"]
    };
    objects
        .filter(|it| text(&it["kind"]).starts_with("Rivven") && shows_risk(&it["status"]))
        .map(|it| format!("{}: {}", it["status"]["reason"], it["status"]["message"]))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn turning_tls_on_and_a_user_without_logins_give_no_warning() {
    let world: World = World::with_ready(released()).await;
    world.change(
        "RivvenUser",
        "app",
        &json!({ "clusterRef": { "name": "x" } }),
    );
    world.settle().await.unwrap();
    let before = pods(&world);
    change(&world, &json!({ "tls": { "enabled": true } }));
    restarted(&world, &before).await;
    world.settle().await.unwrap();
    let mut events = world.list(EVENTS);
    events.retain(|it| it["type"] == "Warning");
    assert!(events.is_empty(), "{events:?}");
}

#[tokio::test(start_paused = true)]
async fn a_certificate_or_a_backup_that_never_comes_gets_one_warning() {
    for (reason, spec) in [
        (
            "CertificateNotIssued",
            json!({ "tls": { "enabled": true, "issuerRef": { "name": "none" } } }),
        ),
        (
            "RebuildImpossible",
            json!({ "storage": { "rebuild": { "backupRef": { "name": "none" } } } }),
        ),
    ] {
        let world: World = World::with_resync(Duration::from_hours(2));
        install_certificate_kind(&world);
        world.apply(cluster(&spec));
        world.pass(9 * 60).await;
        assert_eq!(world.warnings(reason), 0, "{reason}");
        world.pass(4 * 60).await;
        assert_eq!(world.warnings(reason), 1, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_of_our_samples_ends_without_a_warning() {
    let files = our_samples();
    assert!(files.len() >= 9, "{files:?}");
    let mut found = Vec::new();
    for file in files {
        let world = with_prerequisites(&file);
        for object in objects(&file) {
            apply(&world, object);
            // `kubectl apply` sends one object after another, and the operator is faster.
            world.pass(1).await;
        }
        // Retention and the measurement of lag report later than the objects become Ready.
        world.pass(70).await;
        world.settle().await.unwrap();
        found.extend(detours(&world).iter().map(|it| format!("{file}: {it}")));
        found.extend(refusals(&world).iter().map(|it| format!("{file}: {it}")));
        found.extend(risks(&world).iter().map(|it| format!("{file}: {it}")));
        found.extend(warnings(&world).iter().map(|it| format!("{file}: {it}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
