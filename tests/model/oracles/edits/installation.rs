//! A cluster, a connect and a topic, in a model that has everything that the examples refer to.

use std::time::Duration;

use rivven_sim::VolumeBehaviour;
use serde_json::{Value, json};

use crate::support::broker::Fleet;
use crate::support::examples::provide;
use crate::support::play::{CLUSTER, CONNECT, Stocked, Subject, TOPIC};
use crate::support::{CLUSTERS, SETS, World, status};

pub const KINDS: [(&str, Subject); 3] =
    [("cluster", CLUSTER), ("connect", CONNECT), ("topic", TOPIC)];

/// Installs these specs, and writes records. Fails if they are not accepted and rolled out.
pub async fn install(specs: &Value) -> Result<World, String> {
    let mut world = World::new(1);
    // Resyncs are rare, so that they hide no missing trigger.
    world.resync = Duration::from_mins(5);
    world.pod_templates = Some(Vec::new());
    provide(&world);
    world.start(|_| {});
    apply(&world, specs);
    rolled_out(&world, 3).await?;
    Fleet::stock(&world).await;
    // A broker without the proxy stops for an expansion.
    world.sim.volumes(VolumeBehaviour::default());
    Ok(world)
}

/// Creates the objects, or replaces their specs.
pub fn apply(world: &World, specs: &Value) {
    for (key, (kind, resource, name)) in KINDS {
        match world.find(resource, name) {
            None => world.change(kind, name, &specs[key]),
            Some(object) if object["spec"] == specs[key] => {}
            Some(_) => world.edit(resource, name, |object| {
                object["spec"] = specs[key].clone();
                let generation = &mut object["metadata"]["generation"];
                *generation = json!(generation.as_i64().unwrap() + 1);
            }),
        }
    }
}

/// Waits until every object reports that its spec is in effect, for at most so many quiet periods.
pub async fn rolled_out(world: &World, periods: u32) -> Result<(), String> {
    let unfinished = |(_, (kind, resource, name)): (&str, Subject)| {
        let object = world.get(resource, name);
        let status = &object["status"];
        let is_current = status["observedGeneration"] == object["metadata"]["generation"];
        let is_done = is_current && status["reason"] == "AsWanted";
        (!is_done).then(|| format!("{kind}: {}: {}", status["reason"], status["message"]))
    };
    let mut waiting = Vec::new();
    for _ in 0..periods {
        world.settle().await?;
        remove_confirmations(world).await?;
        confirm_end_of_logins(world);
        confirm_abandoned_slots(world);
        waiting = KINDS.into_iter().filter_map(unfinished).collect();
        if waiting.is_empty() {
            return Ok(());
        }
    }
    Err(waiting.join("\n"))
}

/// Flux removes what a person has annotated. No confirmed warning may return then.
async fn remove_confirmations(world: &World) -> Result<(), String> {
    for ((_, resource, name), key) in [
        (CLUSTER, "rivven.io/confirm-open"),
        (CONNECT, "rivven.io/confirm-slots"),
    ] {
        if world.get(resource, name)["metadata"]["annotations"][key].is_string() {
            world.annotate(resource, name, key, None);
            world.settle().await?;
        }
    }
    Ok(())
}

/// A person must confirm that a cluster is meant to lose its logins.
fn confirm_end_of_logins(world: &World) {
    if status(world)["reason"] == "LoginsEnded" {
        let set = world.get(SETS, "rivven-x");
        let ended = set["metadata"]["annotations"]["rivven.io/logins-ended"].as_str();
        world.annotate(CLUSTERS, "x", "rivven.io/confirm-open", ended);
    }
}

/// A person must confirm the replication slot of a removed source, with the command in the status.
fn confirm_abandoned_slots(world: &World) {
    const CONFIRM: &str = "rivven.io/confirm-slots";
    let (_, resource, name) = CONNECT;
    let connect = world.get(resource, name);
    let message = connect["status"]["message"].as_str().unwrap_or_default();
    if let Some((_, ids)) = message.split_once(&format!("{CONFIRM}=")) {
        world.annotate(resource, name, CONFIRM, ids.split('`').next());
    }
}
