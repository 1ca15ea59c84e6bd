//! Random commits to a cluster, its connect and its user, which are reverted at random moments.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use rivven_operator::api::RivvenClusterSpec;
use rivven_sim::Behaviour;
use rivven_test_support::certificates::Ca;
use rivven_test_support::seed::seed;
use serde_json::{Value, json};

use super::commits::with_debug_log;
use super::user;
use crate::level::is_long;
use crate::support::connects::CONNECTS;
use crate::support::{CLUSTERS, World, cluster, connect, items, status, text};

/// The settings of an installation. A commit draws each of them again.
struct Files {
    seed: u64,
    is_changed: bool,
}

/// Where a client is, and the least that it needs: 0 for nothing, 1 for a login, 2 for a right.
type Openings = BTreeSet<(&'static str, u64)>;

fn draw(seed: u64, what: impl Hash, choices: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, what).hash(&mut hasher);
    hasher.finish() % choices
}

impl Files {
    fn get(&self, setting: &str, choices: u64) -> u64 {
        draw(self.seed, (setting, self.is_changed), choices)
    }

    fn tls(&self) -> Value {
        [
            json!({}),
            json!({ "enabled": true, "certSecretName": "tls" }),
        ][usize::from(self.get("tls", 2) == 1)]
        .clone()
    }

    fn cluster(&self, window: &Value) -> Value {
        let logins = |mode, rules| json!({ "enabled": true, "mechanism": "scram", "mode": mode, "rbac": { "enabled": rules } });
        let auth = match self.get("auth", 4) {
            0 => json!({}),
            1 => logins("Audit", false),
            level => logins("Enforce", level == 3),
        };
        let has = |setting| self.is_changed && self.get(setting, 3) == 0;
        let network = self.get("network", 4);
        cluster(&json!({
            "replicas": 1, "version": "0.0.22", "tls": self.tls(), "auth": auth, "maintenanceWindows": window,
            "networkPolicy": { "clientsFrom": (network == 1).then_some(["team"]).or((network == 2).then_some(["*"])) },
            "externalAccess": (network == 3).then(|| json!({ "type": "NodePort" })),
            "storage": { "size": if has("storage") { "2Gi" } else { "1Gi" } },
            "resources": { "requests": { "memory": if has("memory") { "2Gi" } else { "1Gi" } } },
            "config": { "logLevel": if has("broken") { "debug" } else { "info" } },
        }))
    }

    fn apply(&self, world: &World, window: &Value) {
        let source = json!({ "name": "a", "connector": "datagen", "topic": format!("t{}", self.get("topic", 2)) });
        let objects = [
            (CLUSTERS, self.cluster(window)),
            (
                CONNECTS,
                connect(&json!({ "image": "bundled", "tls": self.tls(), "sources": [source] })),
            ),
            (
                super::USERS,
                user(
                    "app",
                    &json!({ "rotationGraceSeconds": self.get("grace", 2) }),
                ),
            ),
        ];
        for (resource, mut object) in objects {
            // A merge patch removes only what it sets to null.
            if let Some(live) = world.find(resource, &text(&object["metadata"]["name"])) {
                remove_others(&mut object["spec"], &live["spec"]);
            }
            world.apply(object);
        }
    }

    fn openings(&self) -> Openings {
        openings(
            self.get("network", 4),
            self.get("auth", 4).saturating_sub(1),
        )
    }
}

fn remove_others(new: &mut Value, old: &Value) {
    if let Some((new, old)) = new.as_object_mut().zip(old.as_object()) {
        for (key, old) in old {
            remove_others(new.entry(key).or_insert(Value::Null), old);
        }
    }
}

fn openings(network: u64, needs: u64) -> Openings {
    let places = (0..=network).zip(["namespace", "team", "Kubernetes", "outside"]);
    places
        .flat_map(|(_, place)| (needs..3).map(move |has| (place, has)))
        .collect()
}

/// Reads who can connect now from the policy, the pod and the proxy.
fn observed_openings(world: &World) -> Openings {
    if world
        .find("pods", "rivven-x-0")
        .is_none_or(|pod| pod["status"]["podIP"].is_null())
    {
        return Openings::new();
    }
    let from =
        world.get("networkpolicies.networking.k8s.io", "rivven-x")["spec"]["ingress"][0]["from"]
            .take();
    let network = if from.is_null() || world.find("services", "rivven-x-0-ext").is_some() {
        3
    } else if items(&from).any(|it| *it == json!({ "namespaceSelector": {} })) {
        2
    } else {
        u64::from(from.to_string().contains("team"))
    };
    let policy = world
        .fleet
        .proxy()
        .policy(&world.sim)
        .filter(|(it, _)| json!(it.mode) == "Enforce");
    openings(network, policy.map_or(0, |(it, _)| 1 + u64::from(it.rules)))
}

/// Whether a ready broker and the workers disagree about TLS or logins.
fn is_pipeline_cut(world: &World) -> bool {
    let Some(broker) = world
        .find("pods", "rivven-x-0")
        .filter(|_| status(world)["ready"] == "1/1")
    else {
        return false;
    };
    let worker = world.get("deployments.apps", "rivven-connect-p");
    [
        ("rivven.io/tls-proxy", "tls"),
        ("rivven.io/logins", "login"),
    ]
    .iter()
    .any(|(annotation, volume)| {
        let is_used =
            items(&worker["spec"]["template"]["spec"]["volumes"]).any(|it| it["name"] == *volume);
        broker["metadata"]["annotations"][annotation].is_string() != is_used
    })
}

async fn watch(world: &World, allowed: &Openings, seconds: u64) {
    let mut cut_for = 0;
    for _ in 0..seconds {
        world.pass(1).await;
        let seen = observed_openings(world);
        assert!(
            seen.is_subset(allowed),
            "open to {:?}: {}",
            &seen - allowed,
            status(world)["message"]
        );
        cut_for = if is_pipeline_cut(world) {
            cut_for + 1
        } else {
            0
        };
        assert!(
            cut_for < 15,
            "the pipeline has stopped: {}; {}",
            status(world)["message"],
            world.status(CONNECTS, "p")["message"]
        );
    }
}

async fn run(seed: u64) {
    let [before, after] = [false, true].map(|is_changed| Files { seed, is_changed });
    let world: World = World::with_resync(Duration::from_mins(5));
    let ca = Ca::new("ca");
    let names = [
        "*.rivven-x-headless.default.svc.cluster.local",
        "rivven-x.default.svc.cluster.local",
    ];
    world.secret("tls", &ca.issue(&names).trusting(&ca.pem()).data());
    with_debug_log(&world, Behaviour::Creating);
    let schedule = (world.sim.now() + chrono::Duration::days(3))
        .format("0 3 %-d * *")
        .to_string();
    let (open, closed) = (
        json!([]),
        json!([{ "schedule": schedule, "durationMinutes": 60 }]),
    );
    let window = |when| {
        if draw(seed, when, 3) == 0 {
            &closed
        } else {
            &open
        }
    };
    let specs = [&before, &after].map(|it| {
        serde_json::from_value::<RivvenClusterSpec>(it.cluster(&open)["spec"].take()).unwrap()
    });
    println!("seed {seed}");

    before.apply(&world, &open);
    world.settle().await.unwrap();
    assert_eq!(observed_openings(&world), before.openings());
    let pod = || world.get("pods", "rivven-x-0")["spec"]["containers"].take();
    let (first_pod, allowed) = (pod(), &before.openings() | &after.openings());
    let is_predicted = !specs[1].wider_access(&specs[0], true).is_empty();
    assert!(
        is_predicted || allowed == before.openings(),
        "the plan misses a widening"
    );

    after.apply(&world, window("commit"));
    watch(&world, &allowed, 1 + draw(seed, "moment", 25)).await;
    if draw(seed, "deadline", 2) == 0 {
        world.sim.advance(Duration::from_mins(5));
        watch(&world, &allowed, 25).await;
    }
    before.apply(&world, window("revert"));
    watch(&world, &allowed, 25).await;
    before.apply(&world, &open);
    watch(&world, &allowed, 25).await;

    let end = status(&world);
    let expected = if end["storage"] == "1Gi" {
        "AsWanted"
    } else {
        "StorageShrinkRefused"
    };
    assert!(
        end["reason"] == expected || end["reason"] == "LoginsEnded" && !specs[0].auth.enabled,
        "{}: {}",
        end["reason"],
        end["message"]
    );
    assert_eq!(
        (observed_openings(&world), pod()),
        (before.openings(), first_pod)
    );
    assert_eq!(
        world.status(CONNECTS, "p")["reason"],
        "AsWanted",
        "{}",
        world.status(CONNECTS, "p")["message"]
    );
}

#[tokio::test(start_paused = true)]
async fn no_commit_or_revert_opens_the_broker_or_stops_the_pipeline() {
    let given = std::env::var("RIVVEN_COMMITS")
        .ok()
        .map(|it| it.parse().unwrap());
    let runs = given.unwrap_or(if is_long() { 2000 } else { 12 });
    let first = seed(runs);
    for seed in first..first + u64::from(runs) {
        run(seed).await;
    }
}
