//! For each edit of the examples, `plan` predicts the refusal, the restart and the wait for a window that follow.

use rivven_operator::api::RivvenClusterSpec;
use rivven_sim::VolumeBehaviour;
use rivven_test_support::depth::is_long;
use rivven_test_support::seed::seed;
use serde_json::{Value, json};

use crate::support::examples::{CATALOG, differing, provide, set};
use crate::support::{CLUSTERS, World, as_wanted, cluster, condition, pods, status};
use crate::terminal::Terminal;

/// The share of the edits that a short run tries.
const SAMPLED: u64 = 24;

/// Only a running pod, the content of a Secret or the storage shows these, and a plan has none of them.
const UNFORESEEABLE: [&str; 4] = [
    "RolloutHalted",
    "ImageCheckFailed",
    "PrerequisiteMissing",
    "PodCheckFailed",
];

#[derive(Debug, PartialEq)]
struct Outcome {
    is_refused: bool,
    waits_for_window: bool,
    restarts: bool,
}

/// Starts a cluster whose next maintenance window is days away, unless its spec has windows.
async fn running(spec: &Value) -> (World, Terminal, Value) {
    let mut world: World = World::new(1);
    world.pod_templates = Some(Vec::new());
    provide(&world);
    world.start(|_| {});
    let mut spec = spec.clone();
    if spec["maintenanceWindows"].is_null() {
        // The plugin has the clock of this machine, and the operator that of the model.
        spec["maintenanceWindows"] = json!([{ "schedule": "0 3 29 2 *", "durationMinutes": 1 }]);
    }
    world.apply(cluster(&spec));
    as_wanted(&world).await;
    world.settle().await.unwrap();
    world.sim.volumes(VolumeBehaviour::default());
    let terminal = Terminal::at(&world.sim);
    // The model has no nodes, and runs a pod with any selector.
    terminal.forbid(&["/api/v1/nodes"]);
    (world, terminal, spec)
}

fn predicted(world: &World, terminal: &Terminal, spec: &Value) -> (Outcome, String) {
    // A field that the file omits is removed only if an earlier `kubectl apply` has set it.
    let applied = json!({ "spec": world.get(CLUSTERS, "x")["spec"] }).to_string();
    world.annotate(
        CLUSTERS,
        "x",
        "kubectl.kubernetes.io/last-applied-configuration",
        Some(&applied),
    );
    terminal.file("x.yaml", &cluster(spec).to_string());
    let output = terminal.run("plan -f x.yaml");
    let text = format!("{}{}", output.out, output.err);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let outcome = Outcome {
        is_refused: output.code != 0,
        waits_for_window: text.contains("wait until"),
        restarts: text.contains("restart broker 0") || text.contains("stop every broker"),
    };
    (outcome, text)
}

/// Applies the spec, and opens the window if the operator waits for it.
async fn actual(world: &World, spec: &Value) -> Outcome {
    let before = pods(world);
    world.edit(CLUSTERS, "x", |it| {
        it["spec"] = cluster(spec)["spec"].take();
    });
    world.pass(60).await;
    let reported = status(world);
    let waits_for_window = reported["blockedBy"]
        .to_string()
        .contains("OutsideMaintenanceWindow");
    if waits_for_window {
        world.edit(CLUSTERS, "x", |it| {
            it["spec"]["maintenanceWindows"] = json!([]);
        });
    }
    world.pass(60).await;
    world.settle().await.unwrap();
    Outcome {
        is_refused: condition(&status(world), "SpecAccepted")["status"] == "False",
        waits_for_window,
        restarts: pods(world) != before,
    }
}

/// Makes the edits one after another, and describes each that the plan gets wrong.
async fn mispredicted(example: &str, edits: &[(String, Value)]) -> Vec<String> {
    let (world, terminal, spec) = running(&CATALOG.examples[example]["cluster"]).await;
    let mut specs = json!({ "cluster": spec });
    let mut wrong = Vec::new();
    for (path, value) in edits {
        set(&mut specs, path, value);
        // The API server would refuse it, for example because a required field is missing.
        if serde_json::from_value::<RivvenClusterSpec>(specs["cluster"].clone()).is_err() {
            break;
        }
        let (predicted, text) = predicted(&world, &terminal, &specs["cluster"]);
        let actual = actual(&world, &specs["cluster"]).await;
        let status = status(&world);
        let is_unforeseeable =
            actual.is_refused && UNFORESEEABLE.iter().any(|it| status["reason"] == *it);
        if predicted != actual && !is_unforeseeable {
            let message = &status["message"];
            wrong.push(format!(
                "{example}, {path} = {value}: {actual:?}, with {message}, but the plan was: {text}"
            ));
        }
    }
    wrong
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_each_edit_is_what_the_operator_then_does() {
    let mut cases = Vec::new();
    for (from, to) in [("least", "most"), ("plain", "other"), ("most", "least")] {
        let wanted = &CATALOG.examples[to];
        let paths = differing("", &CATALOG.examples[from], wanted).into_iter();
        cases.extend(paths.map(|path| {
            let value = wanted.pointer(&path).cloned().unwrap_or_default();
            (from, (path, value))
        }));
    }
    cases.extend(CATALOG.wrong.iter().map(|edit| ("least", edit.clone())));
    cases.retain(|(_, (path, _))| path.starts_with("/cluster/"));
    assert!(cases.len() > 100, "{} edits", cases.len());
    let stride = if is_long() { 1 } else { SAMPLED };
    let first = seed(u32::try_from(cases.len() as u64 / stride).unwrap()) % stride;
    let mut wrong = Vec::new();
    for (_, (example, edit)) in (0..).zip(cases).filter(|(nth, _)| nth % stride == first) {
        wrong.extend(mispredicted(example, &[edit]).await);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn the_plan_tells_a_resize_from_a_restart_and_fails_for_a_smaller_volume() {
    let edits = [
        (
            "/cluster/resources",
            json!({ "requests": { "cpu": "100m" }, "limits": { "memory": "1Gi" } }),
        ),
        ("/cluster/resources/requests/cpu", json!("200m")),
        ("/cluster/resources/limits/memory", json!("2Gi")),
        ("/cluster/resources/requests/memory", json!("512Mi")),
        ("/cluster/resources/requests/memory", Value::Null),
        ("/cluster/minReadySeconds", json!(7)),
        ("/cluster/resources/limits/memory", json!("1Gi")),
        ("/cluster/storage/size", json!("1Gi")),
    ];
    let wrong = mispredicted(
        "least",
        &edits.map(|(path, value)| (path.to_owned(), value)),
    )
    .await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn the_plan_promises_no_resize_before_kubernetes_can_do_that() {
    let mut spec = CATALOG.examples["least"]["cluster"].clone();
    spec["resources"] = json!({ "requests": { "cpu": "100m" } });
    let (world, terminal, mut spec) = running(&spec).await;
    spec["resources"]["requests"]["cpu"] = json!("200m");
    let (outcome, text) = predicted(&world, &terminal, &spec);
    assert!(!outcome.restarts && !text.contains("Downtime"), "{text}");
    terminal.serve_no_resize();
    let (outcome, text) = predicted(&world, &terminal, &spec);
    assert!(outcome.restarts && outcome.waits_for_window, "{text}");
}
