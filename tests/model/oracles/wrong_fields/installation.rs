//! A working installation of all kinds, and what runs in it.

use std::collections::BTreeMap;
use std::time::Duration;

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use super::mistakes::{CATALOG, TYPO};
use super::visibility::VERDICT;
use crate::changes::mistakes;
use crate::support::play::{CLUSTER, CONNECT, Subject, TOPIC};
use crate::support::{BACKUPS, World, condition, text};

pub const USER: Subject = ("RivvenUser", "rivvenusers.rivven.io", "app");
pub const BACKUP: Subject = ("RivvenBackup", BACKUPS, "b");
pub const RESTORE: Subject = ("RivvenRestore", "rivvenrestores.rivven.io", "r");
pub const KINDS: [Subject; 6] = [CLUSTER, TOPIC, USER, CONNECT, BACKUP, RESTORE];

/// Longer than a pod may take to start before its change is rolled back.
const PATIENCE: Duration = Duration::from_mins(15);

/// What is at work, by name. Each value changes if that thing is restarted or altered.
pub type Work = BTreeMap<String, Value>;

/// Installs an object of this kind with the cluster. All other kinds depend on a cluster, so it gets them all.
pub async fn install(subject: Subject) -> World {
    // Resyncs are rare, so that they hide no missing trigger.
    let world: World = World::with_resync(Duration::from_mins(5));
    world.secret(
        "database",
        &["host", "database", "user", "password"].map(|key| (key, "shop")),
    );
    world.behave(behaviour);
    world.fleet.report(
        "follower",
        json!({ "recoverableUntil": world.sim.now(), "behindSeconds": 1 }),
    );
    for each @ (kind, _, name) in KINDS {
        if subject == CLUSTER || [CLUSTER, USER, subject].contains(&each) {
            world.change(kind, name, &CATALOG["specs"][kind]);
        }
    }
    wait(&world, "the installation", || unready(&world))
        .await
        .unwrap();
    world
}

/// A restore runs without end, so that an edit finds it at work.
fn behaviour(pod: &Value) -> Option<Behaviour> {
    let container = &pod["spec"]["containers"][0];
    let arguments = container["args"].as_array();
    let runs = |command: &str| arguments.is_some_and(|all| all.iter().any(|it| it == command));
    if runs("validate") && container["env"].to_string().contains(TYPO) {
        let result = json!({ "sources": {}, "sinks": {}, "error": VERDICT });
        return Some(Behaviour::EndsWith(0, result.to_string()));
    }
    let mut fields = pod["spec"].as_object()?.iter();
    if let Some((field, _)) = fields.find(|(_, value)| value.to_string().contains(TYPO)) {
        let why = format!("{field} is {TYPO}");
        return Some(match field.as_str() {
            "priorityClassName" | "serviceAccount" | "serviceAccountName" => {
                Behaviour::Forbidden(why)
            }
            "affinity" | "nodeSelector" | "tolerations" | "topologySpreadConstraints" => {
                Behaviour::Unschedulable(why)
            }
            _ => Behaviour::ConfigError(why),
        });
    }
    mistakes(pod).or_else(|| runs("create").then_some(Behaviour::Ends))
}

pub fn set_spec(world: &World, (_, resource, name): Subject, spec: &Value) {
    world.edit(resource, name, |object| {
        object["spec"] = spec.clone();
        let generation = &mut object["metadata"]["generation"];
        *generation = json!(generation.as_i64().unwrap() + 1);
    });
}

/// Waits until the operator is idle and no `problems` are left.
pub async fn wait(
    world: &World,
    what: &str,
    problems: impl Fn() -> Vec<String>,
) -> Result<(), String> {
    let deadline = world.sim.now() + PATIENCE;
    loop {
        world.settle().await?;
        let left = problems();
        if left.is_empty() {
            return Ok(());
        }
        if world.sim.now() > deadline {
            return Err(format!("{what}: {}", left.join("; ")));
        }
    }
}

/// Describes the objects whose spec is not in effect, and the pods that cannot start.
pub fn unready(world: &World) -> Vec<String> {
    let describe = |(kind, resource, name): Subject| {
        let object = world.find(resource, name)?;
        let status = &object["status"];
        let is_current = status["observedGeneration"] == object["metadata"]["generation"];
        let works = status["reason"] == "AsWanted" || status["reason"] == "Restoring";
        (!is_current || !works)
            .then(|| format!("{kind} is {}: {}", status["reason"], status["message"]))
    };
    let pods = world.list("pods").into_iter();
    let pending = pods.filter(|pod| pod["status"]["phase"] == "Pending");
    let pending = pending.map(|pod| format!("{} is pending", pod["metadata"]["name"]));
    KINDS
        .into_iter()
        .filter_map(describe)
        .chain(pending)
        .collect()
}

pub fn work(world: &World) -> Work {
    let mut work = Work::new();
    for pod in world.list("pods") {
        let metadata = &pod["metadata"];
        if condition(&pod["status"], "Ready")["status"] != "True" {
            continue;
        }
        let connectors = metadata["annotations"].get("rivven.io/connectors");
        let names = text(connectors.unwrap_or(&metadata["ownerReferences"][0]["name"]));
        work.extend(
            names
                .split(',')
                .map(|it| (format!("pod of {it}"), metadata["uid"].clone())),
        );
    }
    let schedules = world.each("cronjobs.batch", "/spec").into_iter();
    work.extend(
        schedules
            .filter(|it| it["suspend"] != true)
            .map(|it| ("schedule".to_owned(), it)),
    );
    for (name, topic) in world.fleet.topics() {
        work.insert(
            format!("topic {name}"),
            json!([topic.partitions, topic.config]),
        );
    }
    if let Some((policy, ..)) = world.fleet.proxy().policy(&world.sim) {
        let mut grants = Vec::new();
        for (login, user) in &policy.users {
            work.insert(format!("login {login}"), json!(user.passwords));
            let own = user.topics.iter().chain(&user.groups);
            grants.extend(own.map(|(name, rights)| (login, name, rights)));
        }
        for (name, rules) in &policy.topics {
            grants.extend(rules.iter().map(|(login, rights)| (login, name, rights)));
        }
        for (login, name, rights) in grants {
            let describe = |right| (format!("right of {login} to {right:?} {name}"), Value::Null);
            work.extend(rights.iter().map(describe));
        }
    }
    if let Some(secret) = world.find("secrets", "rivven-app-user") {
        work.insert(
            "Secret of app".to_owned(),
            json!([secret["data"], secret["metadata"]["labels"]]),
        );
    }
    work
}
