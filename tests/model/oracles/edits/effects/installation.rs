//! A cluster with one other object, and what the operator has made of them.

use std::collections::BTreeMap;
use std::time::Duration;

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::support::examples::provide;
use crate::support::play::{CLUSTER, CONNECT, Subject, TOPIC};
use crate::support::{BACKUPS, World, topic_of_x};

pub const KINDS: [(&str, Subject); 6] = [
    ("cluster", CLUSTER),
    ("topic", TOPIC),
    ("connect", CONNECT),
    ("user", ("RivvenUser", "rivvenusers.rivven.io", "app")),
    ("backup", ("RivvenBackup", BACKUPS, "b")),
    (
        "restore",
        ("RivvenRestore", "rivvenrestores.rivven.io", "r"),
    ),
];

/// What the operator writes. Pods follow from these.
const WRITTEN: [&str; 13] = [
    "certificates.cert-manager.io",
    "configmaps",
    "cronjobs.batch",
    "deployments.apps",
    "ingresses.networking.k8s.io",
    "jobs.batch",
    "networkpolicies.networking.k8s.io",
    "persistentvolumeclaims",
    "poddisruptionbudgets.policy",
    "secrets",
    "servicemonitors.monitoring.coreos.com",
    "services",
    "statefulsets.apps",
];

/// The annotations and files that only store a spec or its hash. The released broker reads no `rivven.yaml`.
const STORED: [&str; 9] = [
    "rivven.io/accepted-spec",
    "rivven.io/desired-hash",
    "rivven.io/logins",
    "rivven.io/proven-spec",
    "rivven.io/replaced",
    "rivven.io/rollout",
    "rivven.io/source",
    "accepted.json",
    "rivven.yaml",
];

pub fn subject(key: &str) -> Subject {
    KINDS.iter().find(|it| it.0 == key).unwrap().1
}

pub struct Installation {
    pub world: World,
    /// The kind that is edited.
    key: &'static str,
    applied: Value,
}

impl Installation {
    pub fn new(key: &'static str) -> Self {
        let mut world: World = World::new(1);
        // Resyncs are rare, so that they hide no missing trigger.
        world.resync = Duration::from_mins(5);
        world.pod_templates = Some(Vec::new());
        provide(&world);
        world.apply(json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "archive" },
            "spec": { "accessModes": ["ReadWriteMany"], "resources": { "requests": { "storage": "1Gi" } } },
        }));
        // A backup succeeds. A restore runs without end, so that an edit finds it at work.
        world.behave(|pod| {
            let arguments = pod["spec"]["containers"][0]["args"].as_array()?;
            arguments
                .contains(&json!("create"))
                .then_some(Behaviour::Ends)
        });
        let progress = json!({ "recoverableUntil": world.sim.now(), "behindSeconds": 1 });
        world.fleet.report("follower", progress);
        world.start(|_| {});
        Self {
            world,
            key,
            applied: Value::Null,
        }
    }

    /// Applies the specs and annotations. Fails unless the operator then writes nothing for the time `idle`.
    pub async fn apply(&mut self, specs: &Value, idle: Duration) -> Result<(), String> {
        let world = &self.world;
        if *specs == self.applied {
            return Ok(());
        }
        for (key, (kind, resource, name)) in KINDS {
            match self.applied.get(key) {
                _ if specs[key] == self.applied[key] => {}
                None => world.change(kind, name, &specs[key]),
                Some(_) => world.edit(resource, name, |object| {
                    object["spec"] = specs[key].clone();
                    let generation = &mut object["metadata"]["generation"];
                    *generation = json!(generation.as_i64().unwrap() + 1);
                }),
            }
        }
        if specs["connect"]["settings"]["topic"]["autoCreate"] == false {
            for name in ["orders", "t"] {
                world.apply(topic_of_x(name, &json!({})));
            }
        }
        let (_, resource, name) = subject(self.key);
        let both = [&self.applied, specs].map(|it| it["annotations"].as_object());
        for (key, _) in both.into_iter().flatten().flatten() {
            world.annotate(resource, name, key, specs["annotations"][key].as_str());
        }
        self.applied = specs.clone();
        let result = world.sim.converge(idle, Duration::from_mins(5)).await;
        result.map_err(|_| "the operator does not become idle".to_owned())
    }

    pub fn object(&self) -> Value {
        let (_, resource, name) = subject(self.key);
        self.world.get(resource, name)
    }

    /// Returns the written objects, which include the proxy's policy, and the broker's topics.
    pub fn effects(&self) -> BTreeMap<String, Value> {
        let mut all = BTreeMap::new();
        for object in WRITTEN.into_iter().flat_map(|it| self.world.list(it)) {
            let metadata = &object["metadata"];
            let selects_no_pod = object["spec"]["podSelector"]
                .to_string()
                .contains("DoesNotExist");
            let component = metadata["labels"]["app.kubernetes.io/component"].as_str();
            if selects_no_pod || component.is_some_and(|it| it.ends_with("-check")) {
                continue;
            }
            let mut content = json!([
                metadata["labels"],
                metadata["annotations"],
                object["spec"],
                object["data"]
            ]);
            remove_stored(&mut content);
            all.insert(format!("{} {}", object["kind"], metadata["name"]), content);
        }
        for (name, topic) in self.world.fleet.topics() {
            all.insert(
                format!("topic {name}"),
                json!([topic.partitions, topic.config]),
            );
        }
        all
    }
}

fn remove_stored(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|key, _| !STORED.contains(&key.as_str()));
            fields.values_mut().for_each(remove_stored);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_stored),
        _ => {}
    }
}
