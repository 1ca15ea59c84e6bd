//! Reads and changes objects in the namespace `default`, as a user does with `kubectl`.

use k8s_openapi::ByteString;
use rivven_sim::Behaviour;
use serde_json::{Map, Value, json};

use super::{Served, World};

pub const BACKUPS: &str = "rivvenbackups.rivven.io";
pub const CLAIMS: &str = "persistentvolumeclaims";
pub const CLUSTERS: &str = "rivvenclusters.rivven.io";
pub const EVENTS: &str = "events.events.k8s.io";
/// The annotation with the index of a custom resource's records.
pub const INDEX: &str = "rivven.io/annotations";
pub const SETS: &str = "statefulsets.apps";
pub const TOPICS: &str = "rivventopics.rivven.io";

impl<B: Served> World<B> {
    pub fn find(&self, resource: &str, name: &str) -> Option<Value> {
        self.sim.get(resource, "default", name)
    }

    /// Returns an object that must exist.
    #[track_caller]
    pub fn get(&self, resource: &str, name: &str) -> Value {
        let Some(object) = self.find(resource, name) else {
            panic!("{resource}/{name} does not exist");
        };
        object
    }

    pub fn list(&self, resource: &str) -> Vec<Value> {
        self.sim.list(resource)
    }

    pub fn apply(&self, object: Value) {
        self.sim.apply(object);
    }

    /// Merges `spec` into the spec of a custom resource.
    pub fn change(&self, kind: &str, name: &str, spec: &Value) {
        self.apply(json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec,
        }));
    }

    pub fn edit(&self, resource: &str, name: &str, change: impl FnOnce(&mut Value)) {
        self.sim.edit(resource, "default", name, change);
    }

    /// Sets an annotation, or removes it.
    pub fn annotate(&self, resource: &str, name: &str, key: &str, value: Option<&str>) {
        self.edit(resource, name, |object| {
            let annotations = &mut object["metadata"]["annotations"];
            annotations[key] = json!(value);
            let annotations = annotations.as_object_mut().unwrap();
            annotations.retain(|_, value| !value.is_null());
        });
    }

    /// Sets one of the operator's records as an earlier release would have, which wrote no index.
    pub fn record(&self, resource: &str, name: &str, key: &str, value: &str) {
        self.edit(resource, name, |object| {
            object["metadata"]["annotations"][key] = json!(value);
            if let Some(Value::Object(copy)) = object.pointer_mut("/status/remembered") {
                copy.retain(|it, _| it != INDEX && it != key);
            }
        });
    }

    /// Confirms the loss that an object reports with this reason.
    #[track_caller]
    pub fn confirm(&self, resource: &str, name: &str, reason: &str) {
        let status = self.status(resource, name);
        let Some(loss) = items(&status["confirmations"]).find(|it| it["reason"] == reason) else {
            panic!("{reason} is not among the confirmations of {status:#}");
        };
        self.confirm_id(resource, name, &text(&loss["id"]));
    }

    /// Confirms the first id that `report` has, and keeps the earlier confirmations.
    #[track_caller]
    pub fn confirm_id(&self, resource: &str, name: &str, report: &str) {
        const KEY: &str = "rivven.io/confirm-loss";
        let id = &report[report.find("loss-").unwrap()..][.."loss-".len() + 12];
        let earlier = self.get(resource, name)["metadata"]["annotations"][KEY].take();
        let all: Vec<_> = earlier.as_str().into_iter().chain([id]).collect();
        self.annotate(resource, name, KEY, Some(&all.join(",")));
    }

    pub fn delete(&self, resource: &str, name: &str) {
        let deleted = self.sim.delete(resource, "default", name, &json!({}));
        deleted.unwrap();
    }

    /// Deletes an object, but not its dependents.
    pub fn orphan(&self, resource: &str, name: &str) {
        let policy = json!({ "propagationPolicy": "Orphan" });
        self.sim.delete(resource, "default", name, &policy).unwrap();
    }

    pub fn secret(&self, name: &str, data: &[(&str, &str)]) {
        let encode = |(key, text): &(&str, &str)| {
            let bytes = ByteString(text.as_bytes().to_vec());
            ((*key).to_owned(), json!(bytes))
        };
        let data: Map<String, Value> = data.iter().map(encode).collect();
        self.apply(json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": data,
        }));
    }

    /// Decides how pods behave.
    pub fn behave(&self, rule: impl Fn(&Value) -> Option<Behaviour> + Send + Sync + 'static) {
        self.sim.behave(rule);
    }

    /// Returns the status of an object, or null.
    pub fn status(&self, resource: &str, name: &str) -> Value {
        self.sim
            .shared(resource, "default", name)
            .unwrap_or_default()["status"]
            .clone()
    }

    pub fn phase(&self, resource: &str, name: &str) -> String {
        let status = self.status(resource, name);
        status["phase"].as_str().unwrap_or_default().to_owned()
    }

    pub fn uid(&self, resource: &str, name: &str) -> String {
        text(&self.get(resource, name)["metadata"]["uid"])
    }

    /// Returns the value at a JSON pointer in each object of a resource.
    pub fn each(&self, resource: &str, pointer: &str) -> Vec<Value> {
        let at = |object: &Value| object.pointer(pointer).cloned().unwrap_or_default();
        self.list(resource).iter().map(at).collect()
    }

    /// Returns the rows that `kubectl get --watch` has printed for an object, without repetitions.
    pub fn rows(&self, kind: &str, name: &str) -> Vec<String> {
        let history = self.sim.history();
        let versions = history.iter().filter_map(|it| it.after.as_ref());
        let mut rows: Vec<String> = versions
            .filter(|it| it["kind"] == kind && it["metadata"]["name"] == name)
            .map(|it| default_row(it))
            .collect();
        rows.dedup();
        rows
    }

    /// Returns how many Warning Events have this reason.
    pub fn warnings(&self, reason: &str) -> usize {
        let is_match = |event: &&Value| event["type"] == "Warning" && event["reason"] == reason;
        self.list(EVENTS).iter().filter(is_match).count()
    }
}

/// Returns the cells that plain `kubectl get` prints for one of our objects, without its name and its times.
pub fn default_row(object: &Value) -> String {
    let mut crds = crate::definitions().iter();
    let crd = crds.find(|it| it["spec"]["names"]["kind"] == object["kind"]);
    let columns = items(&crd.unwrap()["spec"]["versions"][0]["additionalPrinterColumns"]);
    let cells = columns
        .filter(|it| it["priority"].as_i64().unwrap_or(0) == 0 && it["type"] != "date")
        .filter_map(|it| object.pointer(&text(&it["jsonPath"]).replace('.', "/")))
        .map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned));
    cells.collect::<Vec<_>>().join(" ")
}

/// Returns `value` as a string. Panics on any other type.
#[track_caller]
pub fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Returns the items of an array. Panics on any other type.
#[track_caller]
pub fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    value.as_array().unwrap().iter()
}

/// Returns the condition of this type, or null.
pub fn condition(status: &Value, kind: &str) -> Value {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let found = conditions.find(|condition| condition["type"] == kind);
    found.cloned().unwrap_or_default()
}

/// Asserts the phase and the reason of a status.
#[track_caller]
pub fn assert_phase(status: &Value, phase: &str, reason: &str) {
    let found = [&status["phase"], &status["reason"]];
    assert_eq!(found, [phase, reason], "{status:#}");
}

/// Asserts the status and the reason of a condition.
#[track_caller]
pub fn assert_condition(condition: &Value, status: &str, reason: &str) {
    let found = [&condition["status"], &condition["reason"]];
    assert_eq!(found, [status, reason], "{condition:#}");
}

/// Asserts that the message of a status or condition contains `part`.
#[track_caller]
pub fn assert_message(object: &Value, part: &str) {
    let message = text(&object["message"]);
    assert!(message.contains(part), "{part:?} is not in {object:#}");
}

/// Asserts the reason of a status or condition.
#[track_caller]
pub fn assert_reason(object: &Value, reason: &str) {
    assert_eq!(object["reason"], reason, "{object:#}");
}

/// Asserts the phase of a status, whatever its reason.
#[track_caller]
pub fn assert_in_phase(status: &Value, phase: &str) {
    assert_eq!(status["phase"], phase, "{status:#}");
}
