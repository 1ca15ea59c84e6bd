//! The operator among software that injects containers, rewrites and refuses objects, and resizes pods.

mod campaign;
mod jobs;
mod objects;
mod pod_template;
mod restarts;

use std::time::Duration;

use rivven_operator::api::RivvenBackup;
use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::support::{SETS, Served, World, backup, cluster, over};

const BROKER: &str = "rivven-x-0";
const JOBS: &str = "jobs.batch";
const RESTORES: &str = "rivvenrestores.rivven.io";
const USERS: &str = "rivvenusers.rivven.io";
const BUDGETS: &str = "poddisruptionbudgets.policy";
/// The name of an injected container.
const AGENT: &str = "agent";
const REFUSAL: &str = "the company's policy forbids this";

/// Starts an operator whose Jobs succeed. Resyncs are rare, so that they hide no missing trigger.
fn started(seed: u64) -> World {
    let mut world = World::new(seed);
    world.resync = Duration::from_mins(1);
    jobs_end(&world, Behaviour::Ends);
    world.start(|_| {});
    world
}

fn jobs_end(world: &World, how: Behaviour) {
    world.behave(move |pod| {
        (pod["metadata"]["ownerReferences"][0]["kind"] == "Job").then(|| how.clone())
    });
}

fn one_broker(spec: &Value) -> Value {
    cluster(&over(json!({ "replicas": 1, "version": "0.0.22" }), spec))
}

async fn with_broker(spec: &Value) -> World {
    let world = started(1);
    world.apply_and_settle(one_broker(spec)).await;
    world
}

fn source() -> Value {
    json!({ "sources": [{ "name": "a", "connector": "datagen", "topic": "t" }] })
}

fn resources(memory: &str) -> Value {
    json!({ "requests": { "cpu": "100m", "memory": "64Mi" }, "limits": { "memory": memory } })
}

/// Adds a container to this list of a new pod.
fn inject(object: &mut Value, list: &str, image: &str) {
    if object["kind"] == "Pod" && object["status"].is_null() {
        let mut all = object["spec"][list].as_array().cloned().unwrap_or_default();
        all.push(json!({ "name": AGENT, "image": image }));
        object["spec"][list] = json!(all);
    }
}

/// Has the first container of a workload pulled from a mirror.
fn use_mirror(object: &mut Value) {
    if let Some(Value::String(image)) = object.pointer_mut("/spec/template/spec/containers/0/image")
    {
        *image = image.replace("ghcr.io/", "localhost/");
    }
}

/// Acts like a vertical autoscaler.
fn resize_broker(world: &World, memory: &str) {
    world.edit("pods", BROKER, |pod| {
        pod["spec"]["containers"][0]["resources"] = resources(memory);
        pod["metadata"]["generation"] =
            json!(pod["metadata"]["generation"].as_u64().unwrap_or(1) + 1);
    });
}

fn memory_limit(world: &World) -> Value {
    world.get("pods", BROKER)["spec"]["containers"][0]["resources"]["limits"]["memory"].take()
}

/// Acts like the controller of the backup's CronJob, which skips a run while another is active.
fn schedule_run(world: &World, name: &str) {
    let Some(cron_job) = world.find("cronjobs.batch", "rivven-backup-b") else {
        return;
    };
    let uid = &cron_job["metadata"]["uid"];
    let is_active = |job: &Value| {
        job["metadata"]["ownerReferences"][0]["uid"] == *uid
            && job["status"]["conditions"].is_null()
    };
    if world.list(JOBS).iter().any(is_active) {
        return;
    }
    let mut job = over(
        json!({ "apiVersion": "batch/v1", "kind": "Job" }),
        &cron_job["spec"]["jobTemplate"],
    );
    job["metadata"]["name"] = json!(name);
    job["metadata"]["ownerReferences"] = json!([{ "apiVersion": "batch/v1", "kind": "CronJob", "name": "rivven-backup-b", "uid": uid, "controller": true }]);
    if let Err(refusal) = world.sim.try_apply(job) {
        world.apply(json!({
            "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": { "name": name }, "type": "Warning",
            "regarding": { "kind": "CronJob", "namespace": "default", "uid": uid }, "deprecatedCount": 1,
            "reason": "FailedCreate", "note": format!("Error creating job: {}", refusal.message),
        }));
    }
}

/// Counts the pods that were ever created with a name that starts like this.
fn created(world: &World, start: &str) -> usize {
    let history = world.sim.history();
    history
        .iter()
        .filter(|it| {
            it.key.plural == "pods" && it.before.is_none() && it.key.name.starts_with(start)
        })
        .count()
}

/// Advances time until the message of an object contains `part`, and returns its status.
async fn says(world: &World, resource: &str, name: &str, part: &str) -> Value {
    for _ in 0..300 {
        let status = world.status(resource, name);
        if status["message"]
            .as_str()
            .is_some_and(|it| it.contains(part))
        {
            return status;
        }
        world.pass(1).await;
    }
    panic!("{part:?} is not in {:#}", world.status(resource, name));
}

/// Asserts that no `podTemplate` can use the name of a volume or a container in the operator's workloads.
pub(crate) fn assert_names_are_reserved<B: Served>(world: &World<B>) {
    for pod in [SETS, JOBS, "deployments.apps"]
        .iter()
        .flat_map(|it| world.each(it, "/spec/template/spec"))
    {
        for list in ["volumes", "containers", "initContainers"] {
            for own in pod[list].as_array().into_iter().flatten() {
                let mut entry = json!({ "name": own["name"] });
                if list != "volumes" {
                    entry["image"] = json!("i");
                }
                let added = backup(&json!({ "podTemplate": { "spec": { list: [entry] } } }));
                let added: RivvenBackup = serde_json::from_value(added).unwrap();
                assert!(
                    !added.spec.problems("b").is_empty(),
                    "reserve {entry} in src/names.rs"
                );
            }
        }
    }
}
