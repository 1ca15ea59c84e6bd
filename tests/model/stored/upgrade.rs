//! Upgrades a fixture's installation, and checks what every upgrade must keep.

use rivven_broker_client::scram::salted_password;
use rivven_fsm::cluster::canary::is_reserved;
use serde_json::{Value, json};

use super::fixture::{Fixture, current};
use crate::support::proxy::decoded;
use crate::support::{World, text};

/// An installation of an earlier operator that today's operator has taken over.
pub struct Upgrade {
    pub fixture: Fixture,
    pub world: World,
    /// The version of the model at which today's operator started.
    since: u64,
}

impl Upgrade {
    pub async fn of(name: &str) -> Self {
        Self::with(name, |world| drop(world.start(|_| {}))).await
    }

    /// `start` starts today's operator.
    pub async fn with(name: &str, start: impl FnOnce(&mut World)) -> Self {
        let fixture = Fixture::read(name);
        let mut world = fixture.load();
        let since = world.sim.version();
        start(&mut world);
        let upgrade = Self {
            fixture,
            world,
            since,
        };
        upgrade.settle().await;
        upgrade.assert_nothing_is_lost();
        upgrade
    }

    /// Runs `kubectl replace` with the manifests from which the installation was created.
    pub async fn replace_manifests(&self) {
        self.fixture.replace_manifests(&self.world).await;
        self.settle().await;
        self.assert_nothing_is_lost();
    }

    /// Waits until the operator is idle, and retention has had the time to delete records.
    pub async fn settle(&self) {
        let progress = json!({ "recoverableUntil": self.world.sim.now(), "behindSeconds": 1 });
        self.world.fleet.report("follower", progress);
        self.world.pass(60).await;
        self.world.settle().await.unwrap();
    }

    /// The names of the objects of a resource that were created or deleted since the upgrade.
    pub fn created_or_deleted(&self, plural: &str) -> Vec<String> {
        let history = self.world.sim.history().into_iter();
        history
            .filter(|it| it.version > self.since && it.key.plural == plural)
            .filter(|it| it.before.is_none() || it.after.is_none())
            .map(|it| it.key.name)
            .collect()
    }

    /// Whether the proxy accepts this password.
    pub fn accepts(&self, user: &str, password: &str) -> bool {
        let (policy, _) = self.world.fleet.proxy().policy(&self.world.sim).unwrap();
        let mut known = policy
            .users
            .get(user)
            .into_iter()
            .flat_map(|it| &it.passwords);
        known.any(|it| it.matches(&salted_password(password, &it.salt, it.rounds)))
    }

    fn assert_nothing_is_lost(&self) {
        let pods = self.created_or_deleted("pods");
        assert!(
            !pods.iter().any(|it| it == "rivven-x-0"),
            "the broker restarted"
        );
        assert_eq!(self.created_or_deleted("persistentvolumeclaims"), [""; 0]);
        self.assert_records_are_kept();
        self.assert_custom_resources_are_kept();
        self.assert_secrets_are_kept();
        for login in &self.fixture.logins {
            assert!(self.accepts(&login.user, &login.password), "{}", login.user);
        }
    }

    fn assert_records_are_kept(&self) {
        let topics = self.world.fleet.topics();
        for stored in self
            .fixture
            .topics
            .iter()
            .filter(|it| !is_reserved(&it.name))
        {
            let name = &stored.name;
            let partitions = topics[name].partitions as usize;
            assert_eq!(partitions, stored.partitions.len(), "partitions of {name}");
            for (partition, offsets) in (0..).zip(&stored.partitions) {
                let (readable, _) = self.world.fleet.read(name, partition);
                assert_eq!(
                    readable,
                    offsets.clone().collect::<Vec<_>>(),
                    "records of {name}"
                );
            }
        }
    }

    fn assert_custom_resources_are_kept(&self) {
        let objects = self.fixture.objects.iter();
        for stored in objects.filter(|it| it["apiVersion"] == "rivven.io/v1alpha1") {
            let now = current(&self.world, stored);
            let name = format!("{} {}", stored["kind"], stored["metadata"]["name"]);
            let status = &now["status"];
            assert_eq!(
                status["phase"], stored["status"]["phase"],
                "{name}: {status:#}"
            );
            // This copy of the operator's annotations also outlives `kubectl replace`.
            let remembered = stored["status"]["remembered"].as_object();
            // Every cluster now has the closed network that this annotation stood for.
            let is_in_use = |(key, _): &(&String, &Value)| *key != "rivven.io/clients";
            for (key, value) in remembered.into_iter().flatten().filter(is_in_use) {
                let kept = &status["remembered"][key];
                assert_contains(&parsed(kept), &parsed(value), &format!("{key} of {name}"));
            }
        }
    }

    fn assert_secrets_are_kept(&self) {
        // These files may be written in another form. The passwords in them are tried instead.
        const REWRITTEN: [&str; 2] = ["access.json", "rotation.json"];
        for stored in self.fixture.of_kind("Secret") {
            let now = current(&self.world, stored);
            let data = stored["data"].as_object().into_iter().flatten();
            for (key, value) in data.filter(|(key, _)| !REWRITTEN.contains(&key.as_str())) {
                let name = &stored["metadata"]["name"];
                assert_eq!(now["data"][key], *value, "{key} of the Secret {name}");
            }
        }
    }

    /// Returns a value of a Secret.
    pub fn secret(&self, name: &str, key: &str) -> String {
        let value = decoded(&self.world.get("secrets", name)["data"][key]);
        String::from_utf8(value.unwrap()).unwrap()
    }

    /// Asserts that each setting in the files of the workers has kept its value.
    pub fn assert_workers_keep_their_settings(&self) {
        let maps = self.fixture.of_kind("ConfigMap");
        let mut compared = 0;
        for stored in maps.filter(|it| it["metadata"]["labels"]["rivven.io/connect"].is_string()) {
            let now = current(&self.world, stored);
            let files = stored["data"].as_object().unwrap().iter();
            for (name, file) in files.filter(|(name, _)| *name != "accepted.json") {
                let settings = |file| serde_saphyr::from_str::<Value>(&text(file)).unwrap();
                let path = format!("{name} of {}", stored["metadata"]["name"]);
                assert_contains(&settings(&now["data"][name]), &settings(file), &path);
                compared += 1;
            }
        }
        assert!(compared > 0, "the fixture has no worker");
    }
}

/// Returns the JSON in an annotation, or its text.
fn parsed(annotation: &Value) -> Value {
    let json = annotation.as_str().and_then(|it| it.parse().ok());
    json.unwrap_or_else(|| annotation.clone())
}

/// Asserts that `now` has all that was `stored`. It may have more fields.
#[track_caller]
pub fn assert_contains(now: &Value, stored: &Value, path: &str) {
    match (now, stored) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, field) in fields {
                assert_contains(&now[name], field, &format!("{path}: {name}"));
            }
        }
        (Value::Array(items), Value::Array(stored)) if items.len() == stored.len() => {
            for (item, stored) in items.iter().zip(stored) {
                assert_contains(item, stored, path);
            }
        }
        _ => assert_eq!(now, stored, "{path}"),
    }
}
