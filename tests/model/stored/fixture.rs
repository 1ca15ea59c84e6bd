//! Loads what an earlier operator has stored into the model, as it is at the moment of an upgrade.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rivven_sim::Behaviour;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::broker::{self, defaults};
use crate::support::{World, items, replace, text};

/// A file in `tests/data/objects`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fixture {
    /// The model's clock continues from here, so no certificate or password ever gets older.
    time: DateTime<Utc>,
    records_written_at: i64,
    pub topics: Vec<Topic>,
    pub groups: Vec<Group>,
    /// The passwords that clients use.
    pub logins: Vec<Login>,
    /// The custom resources of the namespace `default` as their owner wrote them, without defaults.
    manifests: Vec<Value>,
    pub objects: Vec<Value>,
}

#[derive(Deserialize)]
pub struct Topic {
    pub name: String,
    /// The offsets of each partition's records.
    pub partitions: Vec<std::ops::Range<u64>>,
}

#[derive(Deserialize)]
pub struct Group {
    pub name: String,
    pub topic: String,
    pub offsets: Vec<u64>,
}

#[derive(Deserialize)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl Fixture {
    pub fn read(name: &str) -> Self {
        let path = format!("{}/../data/objects/{name}.json", env!("CARGO_MANIFEST_DIR"));
        serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
    }

    /// Returns a model with today's CRDs, the stored objects and the broker's records. No operator runs yet.
    pub fn load(&self) -> World {
        let world: World = World::new(1);
        world.sim.set_time(self.time);
        let saved = json!({ "point": "20300101T000000Z", "records": 5, "bytes": 7, "gaps": 0 });
        world.behave(move |pod| {
            (pod["spec"]["containers"][0]["args"][0] == "create")
                .then(|| Behaviour::EndsWith(0, saved.to_string()))
        });
        let schemas = schemas(&world);
        for object in &self.objects {
            let mut stored = object.clone();
            let metadata = stored["metadata"].as_object_mut().unwrap();
            metadata.remove("resourceVersion");
            if let Some(schema) = schemas.get(&text(&object["kind"])) {
                read_as_api_server(&mut stored, schema, &text(&object["kind"]));
            }
            // Creating an object resets its uid, its age, its generation and its status.
            world.apply(stored.clone());
            let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
            let name = text(&object["metadata"]["name"]);
            world
                .sim
                .edit(&resource(object), namespace, &name, |it| *it = stored);
        }
        self.fill_broker(&world);
        world
    }

    fn fill_broker(&self, world: &World) {
        for topic in &self.topics {
            let empty = broker::Topic {
                partitions: topic.partitions.len().try_into().unwrap(),
                config: defaults(),
            };
            world.fleet.put("data-rivven-x-0", &topic.name, empty);
            for (partition, offsets) in (0..).zip(&topic.partitions) {
                let publish = |count| {
                    let at = Some(self.records_written_at);
                    world.fleet.publish(&topic.name, partition, count, at);
                };
                // Only a partition that has been written to can skip offsets.
                publish(0);
                world.fleet.skip(&topic.name, partition, offsets.start);
                publish(offsets.end - offsets.start);
            }
        }
        for group in &self.groups {
            for (partition, offset) in (0..).zip(&group.offsets) {
                world
                    .fleet
                    .commit(&group.name, &group.topic, partition, *offset);
            }
        }
    }

    /// Runs `kubectl replace` with the same manifests, which exchanges the stored defaults for today's.
    pub async fn replace_manifests(&self, world: &World) {
        let schemas = schemas(world);
        for mut manifest in self.manifests.clone() {
            let kind = text(&manifest["kind"]);
            read_as_api_server(&mut manifest, &schemas[&kind], &kind);
            replace(world, &manifest).await;
        }
    }

    pub fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(move |it| it["kind"] == kind)
    }
}

/// Returns what has become of a stored object, or null.
pub fn current(world: &World, stored: &Value) -> Value {
    let name = text(&stored["metadata"]["name"]);
    let namespace = stored["metadata"]["namespace"].as_str().unwrap_or_default();
    let object = world.sim.get(&resource(stored), namespace, &name);
    object.unwrap_or_default()
}

fn resource(object: &Value) -> String {
    let kind = text(&object["kind"]).to_lowercase();
    let plural = format!("{kind}s").replace("policys", "policies");
    match text(&object["apiVersion"]).split_once('/') {
        Some((group, _)) => format!("{plural}.{group}"),
        None => plural,
    }
}

/// The schemas of today's CRDs, by kind.
fn schemas(world: &World) -> BTreeMap<String, Value> {
    let crds = world.list("customresourcedefinitions.apiextensions.k8s.io");
    let schema = |crd: &Value| {
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        (text(&crd["spec"]["names"]["kind"]), schema.clone())
    };
    crds.iter().map(schema).collect()
}

/// Adds the schema's defaults, which the model does not do. Panics where the API server would drop a
/// stored field, or refuse a stored value at the next write.
fn read_as_api_server(value: &mut Value, schema: &Value, path: &str) {
    if schema["enum"].is_array() {
        let is_allowed = items(&schema["enum"]).any(|it| it == value);
        assert!(is_allowed, "the CRD no longer allows {value} in {path}");
    }
    if let Value::Array(all) = value {
        for item in all {
            read_as_api_server(item, &schema["items"], path);
        }
    } else if let (Value::Object(fields), Value::Object(known)) = (value, &schema["properties"]) {
        for (name, field) in known {
            if let Some(default) = field.get("default") {
                fields.entry(name).or_insert_with(|| default.clone());
            }
        }
        let keeps_unknown = schema["x-kubernetes-preserve-unknown-fields"] == true;
        for (name, field) in fields {
            match known.get(name) {
                Some(schema) => read_as_api_server(field, schema, &format!("{path}.{name}")),
                None => assert!(
                    keeps_unknown || ["apiVersion", "kind", "metadata"].contains(&name.as_str()),
                    "the CRD no longer has {path}.{name}"
                ),
            }
        }
    }
}
