//! Operations on an idle cluster, which tests run while they inject faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rivven_fsm::cluster::canary;
use rivven_sim::{Behaviour, Change, Entry, Key, Log, Session, Verb, VolumeBehaviour};
use rivven_test_support::commits::FATAL_VARIABLE;
use serde_json::{Value, json};

use super::broker::CallFault;
use super::broker::Fleet;
use super::cluster::Clustered;
use super::connects::{CONNECTS, active_twice};
use super::{
    BACKUPS, CLUSTERS, Served, TOPICS, World, backup, budget, cluster, connect, over, ready,
    records, status, topic,
};

/// The kind, resource and name of the object that an operation changes.
pub type Subject = (&'static str, &'static str, &'static str);
pub const CLUSTER: Subject = ("RivvenCluster", CLUSTERS, "x");
pub const CONNECT: Subject = ("RivvenConnect", CONNECTS, "p");
pub const TOPIC: Subject = ("RivvenTopic", TOPICS, "orders");
const BACKUP: Subject = ("RivvenBackup", BACKUPS, "b");
const USER: Subject = ("RivvenUser", "rivvenusers.rivven.io", "app");

/// One user action.
pub struct Operation {
    pub name: &'static str,
    /// The object that is changed.
    pub of: Subject,
    /// The cluster's initial spec.
    spec: fn() -> Value,
    /// The other objects that exist initially.
    beside: fn() -> Vec<Value>,
    /// The change of the object's spec. `None` deletes the object.
    pub change: fn() -> Option<Value>,
    /// How many brokers there are before and after.
    brokers: (u32, u32),
    /// How volumes grow, if not as [`Stocked::stock`] sets it.
    driver: Option<VolumeBehaviour>,
    /// How the changed pod crashes. The operation then ends with the earlier spec.
    crash: Option<fn(&Value) -> Option<Behaviour>>,
}

/// Returns an operation on a cluster without other objects.
const fn to_cluster(
    name: &'static str,
    spec: fn() -> Value,
    change: fn() -> Option<Value>,
    brokers: (u32, u32),
) -> Operation {
    Operation {
        name,
        of: CLUSTER,
        spec,
        beside: Vec::new,
        change,
        brokers,
        driver: None,
        crash: None,
    }
}

/// Returns an operation on a RivvenConnect that uses a released broker.
const fn to_connect(name: &'static str, change: fn() -> Option<Value>) -> Operation {
    Operation {
        of: CONNECT,
        beside: pipeline,
        ..to_cluster(name, one, change, (1, 1))
    }
}

/// Returns an operation on a topic of a released broker.
const fn to_topic(name: &'static str, change: fn() -> Option<Value>) -> Operation {
    Operation {
        of: TOPIC,
        beside: orders,
        ..to_cluster(name, one, change, (1, 1))
    }
}

const fn to_backup(name: &'static str, change: fn() -> Option<Value>) -> Operation {
    Operation {
        of: BACKUP,
        beside: nightly_backup,
        ..to_cluster(name, one, change, (1, 1))
    }
}

const fn to_user(name: &'static str, change: fn() -> Option<Value>) -> Operation {
    Operation {
        of: USER,
        beside: user_with_own_password,
        ..to_cluster(name, one_with_logins, change, (1, 1))
    }
}

/// Returns an operation on three brokers with records.
const fn of_three(
    name: &'static str,
    change: fn() -> Option<Value>,
    brokers: (u32, u32),
) -> Operation {
    to_cluster(name, three, change, brokers)
}

fn three() -> Value {
    json!({ "replicas": 3, "version": "0.1.0", "rebalance": true, "storage": { "size": "1Gi" } })
}

fn four() -> Value {
    json!({ "replicas": 4, "version": "0.1.0", "rebalance": true, "storage": { "size": "1Gi" } })
}

fn one() -> Value {
    json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi" } })
}

fn one_to_delete() -> Value {
    json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi", "reclaimPolicy": "Delete" } })
}

fn one_without_proxy() -> Value {
    over(one(), &json!({ "sidecars": { "proxyDisabled": true } }))
}

fn one_with_logins() -> Value {
    let auth = json!({ "enabled": true, "mechanism": "scram", "rbac": { "enabled": true } });
    over(one(), &json!({ "auth": auth }))
}

fn fatal() -> Value {
    json!({ "env": [{ "name": FATAL_VARIABLE, "value": "0" }] })
}

/// A pod with [`FATAL_VARIABLE`] passes its check, and then its first container crashes.
pub fn crashes_if_fatal(pod: &Value) -> Option<Behaviour> {
    let container = &pod["spec"]["containers"][0];
    let is_fatal = container["env"]
        .as_array()?
        .iter()
        .any(|it| it["name"] == FATAL_VARIABLE);
    let is_check = container["args"][0] == "--version" || container["args"][2] == "validate";
    (is_fatal && !is_check).then(|| Behaviour::FirstCrashes("no worker threads".to_owned()))
}

fn louder() -> Value {
    json!({ "config": { "logLevel": "debug" } })
}

fn larger() -> Value {
    json!({ "storage": { "size": "2Gi" } })
}

/// Returns a two-worker RivvenConnect: four endless sources, a finite source, and a sink with a Secret.
fn pipeline() -> Vec<Value> {
    let source =
        |name: &str| json!({ "name": name, "connector": "datagen", "topic": format!("t-{name}") });
    let mut import = source("import");
    import["datagen"] = json!({ "maxEvents": 5 });
    let sources = json!([source("a"), source("b"), source("c"), source("d"), import]);
    vec![
        login(),
        connect(&json!({ "replicas": 2, "sources": sources, "sinks": [sink(true)] })),
    ]
}

fn login() -> Value {
    let data = json!({ "password": "aHVudGVyMg==" });
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": data })
}

fn nightly_backup() -> Vec<Value> {
    let destination = json!({ "url": "s3://archive/x", "secretName": "login" });
    let spec = json!({ "schedule": "0 3 * * *", "destination": destination });
    vec![login(), backup(&spec)]
}

fn user_with_own_password() -> Vec<Value> {
    let user = json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenUser", "metadata": { "name": "app" },
        "spec": { "clusterRef": { "name": "x" }, "passwordSecretRef": { "name": "login" } },
    });
    vec![login(), user]
}

/// Finite sources and the runs of backups finish.
fn finishes(pod: &Value) -> Option<Behaviour> {
    if pod["spec"]["containers"][0]["args"][0] == "create" {
        let result = json!({ "point": "20200101T020000Z", "records": 1, "bytes": 7, "gaps": 0 });
        return Some(Behaviour::EndsWith(0, result.to_string()));
    }
    (pod["spec"]["restartPolicy"] == "OnFailure").then_some(Behaviour::Ends)
}

fn sink(secret: bool) -> Value {
    let mut sink =
        json!({ "name": "out", "connector": "stdout", "topics": ["t-a"], "consumerGroup": "g" });
    if secret {
        sink["configSecretRef"] = json!("login");
    }
    sink
}

fn other_connectors() -> Value {
    let sources = [
        ("a", None),
        ("b", None),
        ("e", None),
        ("import", Some(json!({ "maxEvents": 7 }))),
    ];
    let source = |(name, datagen)| json!({ "name": name, "connector": "datagen", "topic": format!("t-{name}"), "datagen": datagen });
    json!({ "sources": sources.map(source), "sinks": [sink(false)] })
}

fn orders() -> Vec<Value> {
    let spec = json!({
        "clusterRef": { "name": "x" }, "partitions": 2, "deleteOnRemove": true, "config": { "retentionMs": 1000 },
    });
    vec![topic("orders", &spec)]
}

/// Operations on a RivvenConnect with a released broker: moving connectors, changing connectors so
/// that the finished source runs again, and deleting the RivvenConnect.
pub const CONNECTS_CHANGE: [Operation; 3] = [
    to_connect("more workers", || Some(json!({ "replicas": 3 }))),
    to_connect("other connectors", || Some(other_connectors())),
    to_connect("deletion of a connect", || None),
];

/// Operations on a topic of a released broker.
pub const TOPICS_CHANGE: [Operation; 2] = [
    to_topic("a larger topic", || {
        Some(json!({ "partitions": 4, "config": { "retentionMs": 2000 } }))
    }),
    to_topic("deletion of a topic", || None),
];

/// Operations on a backup and on a user, which both read a Secret.
pub const BACKUPS_AND_USERS_CHANGE: [Operation; 4] = [
    to_backup("another schedule", || {
        Some(json!({ "schedule": "0 4 * * *" }))
    }),
    to_user("another role", || Some(json!({ "roles": ["producer"] }))),
    to_backup("deletion of a backup", || None),
    to_user("deletion of a user", || None),
];

/// Operations on clustered brokers.
pub const CLUSTERED: [Operation; 5] = [
    of_three("rollout", || Some(louder()), (3, 3)),
    of_three("scale out", || Some(json!({ "replicas": 4 })), (3, 4)),
    Operation {
        spec: four,
        ..of_three("scale in", || Some(json!({ "replicas": 3 })), (4, 3))
    },
    of_three("storage", || Some(larger()), (3, 3)),
    of_three("deletion", || None, (3, 0)),
];

pub const ROLLOUT: Operation = to_cluster("rollout", one, || Some(louder()), (1, 1));
pub const EXPANSION: Operation = to_cluster("storage", one, || Some(larger()), (1, 1));
/// Without the proxy, the broker stops for an expansion.
pub const OFFLINE_EXPANSION: Operation = Operation {
    name: "storage, offline",
    spec: one_without_proxy,
    driver: Some(VolumeBehaviour::DetachedOnly),
    ..EXPANSION
};
pub const ROLLBACK: Operation = Operation {
    crash: Some(crashes_if_fatal),
    ..to_cluster("rollback", one, || Some(fatal()), (1, 1))
};
/// The sidecars crash too, so the operator first tries the pod without its proxy.
pub const ROLLBACK_OF_SIDECARS: Operation = Operation {
    name: "rollback, with crashing sidecars",
    crash: Some(|pod| crashes_if_fatal(pod).map(|_| Behaviour::CrashLoop("failed".to_owned()))),
    ..ROLLBACK
};

/// Operations on a released broker, which runs alone.
pub const ALONE: [Operation; 6] = [
    ROLLOUT,
    EXPANSION,
    OFFLINE_EXPANSION,
    ROLLBACK,
    to_cluster("deletion", one, || None, (1, 0)),
    to_cluster("deletion of all", one_to_delete, || None, (1, 0)),
];

/// The outcome of a run.
pub struct Played<B: Served> {
    pub world: World<B>,
    pub session: Session,
    pub end: BTreeMap<String, Value>,
    /// These four fields count API requests, API writes, mutating broker calls and watch events.
    pub requests: u64,
    pub writes: u64,
    pub calls: u64,
    pub events: u64,
    /// The model's resource version before the operation.
    pub version: u64,
    /// How often each object was created, changed and deleted. Status writes are excluded, because they
    /// depend on what happened during the run.
    pub counts: BTreeMap<(Key, Verb), usize>,
}

/// The parts of a run that differ between clustered and released brokers.
#[allow(async_fn_in_trait, reason = "tests")]
pub trait Stocked: Served {
    /// The interval between checks of the brokers, if not the short one of [`World::new`].
    const RESYNC: Option<Duration> = None;

    /// Prepares the brokers: writes records, and sets how their volumes grow.
    async fn stock(world: &World<Self>)
    where
        Self: Sized;
    /// Returns how many of the written records are lost.
    async fn missing(world: &World<Self>) -> usize
    where
        Self: Sized;
    /// Returns the number of mutating calls.
    fn changed(&self) -> u64;
    /// Injects `fault` at the nth mutating call from now, counted from 1.
    fn on_next(&self, session: &Session, nth: u64, fault: CallFault);
}

impl Stocked for Clustered {
    async fn stock(world: &World<Self>) {
        records::fill(world, 2).await;
    }

    async fn missing(world: &World<Self>) -> usize {
        records::lost(world).await
    }

    fn changed(&self) -> u64 {
        self.calls()
    }

    fn on_next(&self, session: &Session, nth: u64, fault: CallFault) {
        self.on_call(session, self.calls() + nth, fault);
    }
}

/// The topic with the records of a released broker. No operation deletes it.
pub const STOCK: &str = "stock";

impl Stocked for Fleet {
    // Frequent checks would hide a missing trigger, and take much of the time.
    const RESYNC: Option<Duration> = Some(Duration::from_mins(1));

    async fn stock(world: &World<Self>) {
        world.sim.volumes(VolumeBehaviour::AttachedOnly);
        world.fleet.create(STOCK, 1);
        world.fleet.publish(STOCK, 0, records::RECORDS.into(), None);
    }

    async fn missing(world: &World<Self>) -> usize {
        records::RECORDS as usize - world.fleet.stored(STOCK, 0)
    }

    fn changed(&self) -> u64 {
        self.writes().len() as u64
    }

    fn on_next(&self, session: &Session, nth: u64, fault: CallFault) {
        self.on_call(session, self.changed() + nth, fault);
    }
}

impl Operation {
    /// Returns the idle test environment in which the operation starts.
    pub async fn before<B: Stocked>(&self, seed: u64) -> Result<(World<B>, Session), String> {
        let mut world = World::<B>::new(seed);
        world.resync = B::RESYNC.unwrap_or(world.resync);
        let session = world.start(|_| {});
        world.behave(finishes);
        world.apply(cluster(&(self.spec)()));
        ready(&world, self.brokers.0).await?;
        B::stock(&world).await;
        if let Some(driver) = self.driver {
            world.sim.volumes(driver);
        }
        if let Some(crash) = self.crash {
            world.behave(crash);
        }
        for object in (self.beside)() {
            world.apply(object);
        }
        self.rests(&world, false).await?;
        Ok((world, session))
    }

    /// Applies the change, or deletes the object.
    pub fn act<B: Served>(&self, world: &World<B>) {
        let (kind, resource, name) = self.of;
        match (self.change)() {
            None => world.delete(resource, name),
            Some(spec) => drop(world.sim.apply(json!({
                "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec,
            }))),
        }
    }

    /// Waits until the cluster is Ready with the expected brokers and no lost record, or is deleted.
    pub async fn done<B: Stocked>(&self, world: &World<B>) -> Result<(), String> {
        let (_, brokers) = self.brokers;
        if self.crash.is_some() {
            rolled_back(world).await?;
        }
        if brokers > 0 {
            ready(world, brokers).await?;
            let missing = B::missing(world).await;
            if missing > 0 {
                return Err(format!("{missing} records lost"));
            }
            return self.rests(world, (self.change)().is_none()).await;
        }
        for _ in 0..40 {
            world.settle().await?;
            if world.find(CLUSTERS, "x").is_none() && world.list("pods").is_empty() {
                return Ok(());
            }
        }
        Err(format!("not gone: {:#}", status(world)))
    }

    /// Waits until an object other than the cluster matches its spec or, with `gone`, is deleted.
    async fn rests<B: Served>(&self, world: &World<B>, gone: bool) -> Result<(), String> {
        let (_, resource, name) = self.of;
        if self.of == CLUSTER {
            return Ok(());
        }
        let mut status = Value::Null;
        for _ in 0..20 {
            world.settle().await?;
            let object = world.find(resource, name);
            if gone == object.is_none() {
                status = object.unwrap_or_default()["status"].take();
                if gone || status["reason"] == "AsWanted" {
                    return Ok(());
                }
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        Err(format!("{name} is not at rest: {status:#}"))
    }

    /// Runs the operation from an idle cluster to its end, with the faults that `plan` injects.
    pub async fn play<B: Stocked>(
        &self,
        seed: u64,
        plan: impl FnOnce(&World<B>, &Session),
    ) -> Result<Played<B>, String> {
        let (world, session) = self.before::<B>(seed).await?;
        // A fault can also hit the renewal of a watch.
        let all_requests = || world.sim.log().of(super::OPERATOR);
        let (before, calls, events) = (
            all_requests().0.len(),
            world.fleet.changed(),
            session.events(),
        );
        let version = world.sim.version();
        plan(&world, &session);
        self.act(&world);
        self.done(&world).await?;
        // API servers close every watch after some minutes, and the relist recovers missed events.
        session.expire_watches();
        self.done(&world).await?;
        if let Some(twice) = active_twice(&world.sim, version) {
            return Err(twice);
        }
        let log = Log(all_requests().0[before..].to_vec());
        let counted = |entry: &Entry| {
            // One write of the RivvenConnect's ConfigMap can record several moves, so its write count varies.
            let is_placement = entry.key.name.starts_with("rivven-connect-p-config");
            let follows_lag = self.brokers.0 > 1 && budget::is_update(entry);
            entry.subresource != "status" && !is_placement && !follows_lag
        };
        let mut counts = log.writes().only(counted).counts();
        // The canary's end is saved from memory, so an operator that has just started has none to save.
        let changes = world.sim.history().into_iter();
        for change in changes.filter(|it| it.version > version && saves_only_canary_end(it)) {
            let writes = counts.entry((change.key, Verb::Update));
            writes.and_modify(|count| *count -= 1);
        }
        counts.retain(|_, count| *count > 0);
        let (requests, writes) = (log.0.len() as u64, log.writes().0.len() as u64);
        let (calls, events) = (world.fleet.changed() - calls, session.events() - events);
        if self.brokers.0 > 1 {
            budget::check_changes(&world.sim, version, calls)?;
        }
        let end = world.end();
        Ok(Played {
            world,
            session,
            end,
            requests,
            writes,
            calls,
            events,
            version,
            counts,
        })
    }

    /// Runs the operation with the faults of `plan`. Its end state and its write counts (oracle 5)
    /// must match those of the run without faults.
    pub async fn same<B: Stocked>(
        &self,
        reference: &Played<B>,
        what: &str,
        plan: impl FnOnce(&World<B>, &Session),
    ) -> Played<B> {
        let run = self
            .play(1, plan)
            .await
            .unwrap_or_else(|why| panic!("{}, {what}: {why}", self.name));
        let what = format!("{}, {what}", self.name);
        differ_nowhere(&reference.end, &run.end, &what);
        assert_eq!(
            reference.counts, run.counts,
            "{what}: how often each object was written"
        );
        run
    }
}

fn saves_only_canary_end(change: &Change) -> bool {
    let state = |object: &Option<Arc<Value>>| {
        let annotation = &object.as_ref()?["metadata"]["annotations"]["rivven.io/canary"];
        serde_json::from_str::<canary::State>(annotation.as_str()?).ok()
    };
    let states = state(&change.before).zip(state(&change.after));
    states.is_some_and(|(before, after)| {
        let end = before.end;
        before != after && before == canary::State { end, ..after }
    })
}

/// Waits until the only broker serves with the earlier spec again.
async fn rolled_back<B: Served>(world: &World<B>) -> Result<(), String> {
    for _ in 0..60 {
        let status = status(world);
        if status["phase"] == "Ready" && status["reason"] == "RolloutHalted" {
            return Ok(());
        }
        world.pass(10).await;
    }
    Err(format!("not rolled back: {:#}", status(world)))
}

#[track_caller]
pub fn differ_nowhere(
    reference: &BTreeMap<String, Value>,
    other: &BTreeMap<String, Value>,
    what: &str,
) {
    assert!(
        reference == other,
        "{what}:\n{}",
        differences("", &json!(reference), &json!(other)).join("\n")
    );
}

/// Describes each field that differs. A description begins with the field's path.
pub fn differences(path: &str, expected: &Value, found: &Value) -> Vec<String> {
    match (expected, found) {
        _ if expected == found => Vec::new(),
        (Value::Object(left), Value::Object(right)) => {
            let keys: BTreeSet<_> = left.keys().chain(right.keys()).collect();
            let below =
                |key: &String| differences(&format!("{path}/{key}"), &expected[key], &found[key]);
            keys.into_iter().flat_map(below).collect()
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            let below = |nth: usize| differences(&format!("{path}/{nth}"), &left[nth], &right[nth]);
            (0..left.len()).flat_map(below).collect()
        }
        _ => vec![format!("{path}: expected {expected}, found {found}")],
    }
}

/// Removes the pods, the fields that depend on how often pods were recreated, and the StatefulSet's
/// status with its revisions.
pub fn but_for_restarts(mut world: BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    world.retain(|key, _| !key.starts_with("pods"));
    for (key, object) in &mut world {
        if key.starts_with("statefulsets") {
            object["status"] = Value::Null;
        }
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("uid");
        }
        let brokers = object
            .pointer_mut("/status/brokers")
            .and_then(Value::as_array_mut);
        brokers
            .into_iter()
            .flatten()
            .for_each(|broker| broker["restarts"] = Value::Null);
    }
    world
}

/// Returns at most `most` evenly spaced numbers from `1..=total`, starting at 1.
pub fn sample(total: u64, most: u64) -> impl Iterator<Item = u64> {
    (1..=total).step_by(usize::try_from(total.div_ceil(most)).unwrap().max(1))
}
