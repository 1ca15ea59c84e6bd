//! Compares two runs whose connectors are on different workers. An edit moves as few connectors as possible,
//! so the placement depends on the earlier specs.

use serde_json::{Value, json};

use crate::support::play::differences;
use crate::support::{items, text};

const CONFIG_MAP: &str = "configmaps default/rivven-connect-p-config";
const PLACEMENT: &str = "rivven.io/placement";

/// Returns the differences between two end states, apart from which worker runs which connector.
pub fn differences_but_for_placement(expected: &Value, found: &Value) -> Vec<String> {
    let placement = |end: &Value| end[CONFIG_MAP]["metadata"]["annotations"][PLACEMENT].clone();
    if placement(expected) == placement(found) {
        differences("", expected, found)
    } else {
        differences("", &by_connector(expected), &by_connector(found))
    }
}

/// Replaces what depends on the placement by what all workers have together.
fn by_connector(end: &Value) -> Value {
    let mut end = end.as_object().unwrap().clone();
    let config_map = &mut end[CONFIG_MAP];
    for annotation in [PLACEMENT, "rivven.io/desired-hash", "rivven.io/unwatched"] {
        config_map["metadata"]["annotations"][annotation].take();
    }
    let mut files = config_map["data"].take();
    let (mut together, mut loads, mut secrets) = (json!({}), Vec::new(), Vec::new());
    for worker in end.values_mut().filter(|it| it["kind"] == "Deployment") {
        secrets.push(format!(
            "secrets default/{}",
            text(&worker["metadata"]["name"])
        ));
        loads.push(take_connectors(
            &mut worker["spec"]["template"],
            &mut files,
            &mut together,
        ));
    }
    for secret in secrets.iter().filter_map(|key| end.remove(key)) {
        for (key, length) in secret["data"].as_object().unwrap() {
            together["secrets"][key] = length.clone();
        }
    }
    loads.sort_unstable();
    together["loads"] = json!(loads);
    together["other files"] = files;
    end.insert("workers".to_owned(), together);
    json!(end)
}

/// Moves the configuration, ports and variables of a pod's connectors to `together`, and counts the connectors.
fn take_connectors(pod: &mut Value, files: &mut Value, together: &mut Value) -> usize {
    let ids = text(&pod["metadata"]["annotations"]["rivven.io/connectors"].take());
    let key = text(&pod["spec"]["volumes"][0]["configMap"]["items"][0]["key"].take());
    let file = files.as_object_mut().unwrap().remove(&key).unwrap();
    let file: Value = text(&file).parse().unwrap();
    for id in ids.split(',') {
        let (role, name) = id.split_once('/').unwrap();
        together[id] = json!([
            file["broker"],
            file["settings"],
            file[format!("{role}s")][name]
        ]);
    }
    for list in ["ports", "env"] {
        for mut entry in items(&pod["spec"]["containers"][0][list].take()).cloned() {
            // Each worker has its own Secret.
            entry
                .pointer_mut("/valueFrom/secretKeyRef/name")
                .map(Value::take);
            let name = text(&entry["name"]);
            together[list][name] = entry;
        }
    }
    ids.split(',').count()
}
