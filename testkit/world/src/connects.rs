//! Helpers for RivvenConnect objects in the model: comparing two runs, and finding a connector that ran in
//! two pods at once.

use std::collections::{BTreeMap, BTreeSet};

use rivven_sim::Sim;
use serde_json::{Value, json};

pub const CONNECTS: &str = "rivvenconnects.rivven.io";

/// The connectors that a pod runs. Empty once the pod has ended.
fn runs(pod: &Value) -> BTreeSet<&str> {
    let ended = matches!(
        pod["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    let text = pod["metadata"]["annotations"]["rivven.io/connectors"]
        .as_str()
        .filter(|_| !ended);
    text.unwrap_or_default()
        .split(',')
        .filter(|id| !id.is_empty())
        .collect()
}

/// Returns the first connector that ran in two pods at once after resource version `since`. Ignores
/// two pods of one Deployment, because Kubernetes replaces a deleted pod before it has stopped.
pub fn active_twice(sim: &Sim, since: u64) -> Option<String> {
    let mut pods: BTreeMap<String, Value> = BTreeMap::new();
    let owner = |pod: &Value| pod["metadata"]["ownerReferences"][0]["uid"].clone();
    for change in sim
        .history()
        .into_iter()
        .filter(|change| change.key.plural == "pods")
    {
        let Some(after) = change.after else {
            pods.remove(&change.key.name);
            continue;
        };
        for (name, other) in pods
            .iter()
            .filter(|(name, _)| **name != change.key.name && change.version > since)
        {
            let apart = owner(other) != owner(&after);
            if let Some(twice) = runs(other)
                .intersection(&runs(&after))
                .next()
                .filter(|_| apart)
            {
                return Some(format!(
                    "{twice} is active in {name} and {}",
                    change.key.name
                ));
            }
        }
        pods.insert(change.key.name, (*after).clone());
    }
    None
}

/// Removes random values, and values that depend on how often a worker was recreated.
pub fn compare(world: &mut BTreeMap<String, Value>) {
    let is_workers = |object: &Value| object["metadata"]["labels"]["rivven.io/connect"].is_string();
    // An empty Secret only shows that a worker once needed it.
    let is_empty = |secret: &Value| {
        secret["data"]
            .as_object()
            .is_none_or(|data| data.keys().all(|key| key == "salt"))
    };
    world.retain(|key, object| {
        let leaves_no_trace =
            key.starts_with("pods") || (key.starts_with("secrets") && is_empty(object));
        !(is_workers(object) && leaves_no_trace)
    });
    for object in world.values_mut() {
        // This record has times.
        if let Some(Value::Object(all)) = object.pointer_mut("/metadata/annotations") {
            all.remove("rivven.io/connect-topics");
        }
        if is_workers(object) && object["spec"]["template"].is_object() {
            // These annotations have a salted hash of the secrets.
            for annotations in [
                "/metadata/annotations",
                "/spec/template/metadata/annotations",
            ] {
                let all = object
                    .pointer_mut(annotations)
                    .and_then(Value::as_object_mut);
                let random = |key: &str| {
                    key.ends_with("/desired-hash")
                        || key.ends_with("/template")
                        || key.ends_with("/secrets")
                };
                if let Some(all) = all {
                    all.retain(|key, _| !random(key));
                }
            }
        }
        let connectors = object
            .pointer_mut("/status/connectors")
            .and_then(Value::as_array_mut);
        for connector in connectors.into_iter().flatten() {
            (connector["worker"], connector["restarts"]) = (json!(null), json!(null));
        }
    }
}
