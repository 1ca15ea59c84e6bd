//! What is done to a cluster at rest, played with something that goes wrong meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rivven_sim::{Behaviour, Entry, Key, Log, Session, Verb, VolumeBehaviour};
use serde_json::{Value, json};

use super::broker::CallFault;
use super::broker::Fleet;
use super::cluster::Clustered;
use super::connects::{CONNECTS, active_twice};
use super::{Served, World, cluster, connect, ready, records, status, topic};

/// The object that something is done to, by its kind, its resource and its name.
pub type Subject = (&'static str, &'static str, &'static str);
pub const CLUSTER: Subject = ("RivvenCluster", "rivvenclusters.rivven.io", "x");
pub const CONNECT: Subject = ("RivvenConnect", CONNECTS, "p");
pub const TOPIC: Subject = ("RivvenTopic", "rivventopics.rivven.io", "orders");

/// One thing that somebody does.
pub struct Operation {
    pub name: &'static str,
    /// To which object.
    pub of: Subject,
    /// The cluster before.
    spec: fn() -> Value,
    /// What there is beside it.
    beside: fn() -> Vec<Value>,
    /// What is changed of the object's spec; nothing: it is deleted.
    pub change: fn() -> Option<Value>,
    /// How many brokers there are before and after.
    brokers: (u32, u32),
}

/// Something that is done to a cluster by itself.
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
    }
}

/// Something that is done to a connect on a released broker.
const fn to_connect(name: &'static str, change: fn() -> Option<Value>) -> Operation {
    Operation {
        name,
        of: CONNECT,
        spec: one,
        beside: pipeline,
        change,
        brokers: (1, 1),
    }
}

/// Something that is done to a topic of a released broker.
const fn to_topic(name: &'static str, change: fn() -> Option<Value>) -> Operation {
    Operation {
        name,
        of: TOPIC,
        spec: one,
        beside: orders,
        change,
        brokers: (1, 1),
    }
}

/// Three brokers, with records.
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

fn louder() -> Value {
    json!({ "config": { "logLevel": "debug" } })
}

fn larger() -> Value {
    json!({ "storage": { "size": "2Gi" } })
}

/// On two workers: four sources that go on for ever, one that has ended, and a sink with a secret.
fn pipeline() -> Vec<Value> {
    let source =
        |name: &str| json!({ "name": name, "connector": "datagen", "topic": format!("t-{name}") });
    let mut import = source("import");
    import["datagen"] = json!({ "maxEvents": 5 });
    let sources = json!([source("a"), source("b"), source("c"), source("d"), import]);
    let data = json!({ "password": "aHVudGVyMg==" });
    let login = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": data });
    vec![
        login,
        connect(&json!({ "replicas": 2, "sources": sources, "sinks": [sink(true)] })),
    ]
}

fn sink(secret: bool) -> Value {
    let mut sink =
        json!({ "name": "out", "connector": "stdout", "topics": ["t-a"], "consumerGroup": "g" });
    if secret {
        sink["configSecretRef"] = json!("login");
    }
    sink
}

fn orders() -> Vec<Value> {
    let spec = json!({
        "clusterRef": { "name": "x" }, "partitions": 2, "deleteOnRemove": true, "config": { "retentionMs": 1000 },
    });
    vec![topic("orders", &spec)]
}

/// Of a connect on a released broker: connectors move, some change and the one that has ended runs
/// again, all goes.
pub const CONNECTS_CHANGE: [Operation; 3] = [
    to_connect("more workers", || Some(json!({ "replicas": 3 }))),
    to_connect("other connectors", || {
        let sources = [
            ("a", None),
            ("b", None),
            ("e", None),
            ("import", Some(json!({ "maxEvents": 7 }))),
        ];
        let source = |(name, datagen)| json!({ "name": name, "connector": "datagen", "topic": format!("t-{name}"), "datagen": datagen });
        Some(json!({ "sources": sources.map(source), "sinks": [sink(false)] }))
    }),
    to_connect("deletion of a connect", || None),
];

/// Of a topic on a released broker.
pub const TOPICS_CHANGE: [Operation; 2] = [
    to_topic("a larger topic", || {
        Some(json!({ "partitions": 4, "config": { "retentionMs": 2000 } }))
    }),
    to_topic("deletion of a topic", || None),
];

/// On brokers that are one cluster.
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

/// On a released broker, which runs alone. Its volume grows while it is stopped.
pub const ALONE: [Operation; 4] = [
    to_cluster("rollout", one, || Some(louder()), (1, 1)),
    to_cluster("storage", one, || Some(larger()), (1, 1)),
    to_cluster("deletion", one, || None, (1, 0)),
    to_cluster("deletion of all", one_to_delete, || None, (1, 0)),
];

/// How it ended.
pub struct Played<B: Served> {
    pub world: World<B>,
    pub session: Session,
    pub end: BTreeMap<String, Value>,
    /// Requests to the API server, writes among them, calls that change something at a broker, and
    /// watch events.
    pub requests: u64,
    pub writes: u64,
    pub calls: u64,
    pub events: u64,
    /// The version before.
    pub version: u64,
    /// How often each object was made, changed and deleted; statuses are not counted, as they tell
    /// what happened.
    pub counts: BTreeMap<(Key, Verb), usize>,
}

/// What brokers of a kind have that others have not.
#[allow(async_fn_in_trait, reason = "tests")]
pub trait Stocked: Served {
    /// Puts something in them.
    async fn stock(world: &World<Self>)
    where
        Self: Sized;
    /// What is missing of it.
    async fn missing(world: &World<Self>) -> usize
    where
        Self: Sized;
    /// How many calls changed something.
    fn changed(&self) -> u64;
    /// Lets the nth of them from now on, counted from 1, go wrong.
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

impl Stocked for Fleet {
    async fn stock(world: &World<Self>) {
        world.sim.volumes(VolumeBehaviour::Offline);
    }

    async fn missing(_: &World<Self>) -> usize {
        0
    }

    fn changed(&self) -> u64 {
        self.writes().len() as u64
    }

    fn on_next(&self, session: &Session, nth: u64, fault: CallFault) {
        self.on_call(session, self.changed() + nth, fault);
    }
}

impl Operation {
    /// Its cluster, at rest.
    pub async fn before<B: Stocked>(&self, seed: u64) -> Result<(World<B>, Session), String> {
        let mut world = World::<B>::new(seed);
        let session = world.start(|_| {});
        // Sources that end by themselves do so.
        world
            .sim
            .behave(|pod| (pod["spec"]["restartPolicy"] == "OnFailure").then_some(Behaviour::Ends));
        world.sim.apply(cluster(&(self.spec)()));
        ready(&world, self.brokers.0).await?;
        B::stock(&world).await;
        for object in (self.beside)() {
            world.sim.apply(object);
        }
        self.rests(&world, false).await?;
        Ok((world, session))
    }

    /// Does it.
    pub fn act<B: Served>(&self, world: &World<B>) {
        let (kind, resource, name) = self.of;
        match (self.change)() {
            None => world.sim.delete(resource, "default", name, &json!({})).unwrap(),
            Some(spec) => drop(world.sim.apply(json!({
                "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec,
            }))),
        }
    }

    /// Until it is done: Ready with so many brokers, or gone, and nothing lost.
    pub async fn done<B: Stocked>(&self, world: &World<B>) -> Result<(), String> {
        let (_, brokers) = self.brokers;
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
            if world
                .sim
                .get("rivvenclusters.rivven.io", "default", "x")
                .is_none()
                && world.sim.list("pods").is_empty()
            {
                return Ok(());
            }
        }
        Err(format!("not gone: {:#}", status(world)))
    }

    /// Until the object, where it is no cluster, does what its spec says, or is `gone`.
    async fn rests<B: Served>(&self, world: &World<B>, gone: bool) -> Result<(), String> {
        let (_, resource, name) = self.of;
        if self.of == CLUSTER {
            return Ok(());
        }
        let mut status = Value::Null;
        for _ in 0..20 {
            world.settle().await?;
            let object = world.sim.get(resource, "default", name);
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

    /// From a cluster at rest to the end, with what `plan` lets go wrong.
    pub async fn play<B: Stocked>(
        &self,
        seed: u64,
        plan: impl FnOnce(&World<B>, &Session),
    ) -> Result<Played<B>, String> {
        let (world, session) = self.before::<B>(seed).await?;
        let (before, calls, events) =
            (world.log().0.len(), world.fleet.changed(), session.events());
        let version = world.sim.version();
        plan(&world, &session);
        self.act(&world);
        self.done(&world).await?;
        // API servers end every watch after some minutes, and what was missed is listed anew.
        session.expire_watches();
        self.done(&world).await?;
        if let Some(twice) = active_twice(&world.sim, version) {
            return Err(twice);
        }
        let log = Log(world.log().0[before..].to_vec());
        // The ledger is written once for all that were seen to have moved, however many that were.
        let counted = |entry: &Entry| {
            entry.subresource != "status" && !entry.key.name.starts_with("rivven-connect-p-config")
        };
        let counts = log.writes().only(counted).counts();
        let (requests, writes) = (log.0.len() as u64, log.writes().0.len() as u64);
        let (calls, events) = (world.fleet.changed() - calls, session.events() - events);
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

    /// Plays it so, and holds it against the run in which nothing went wrong: oracles 5 and the one
    /// that asks.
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
        differ_nowhere(&reference.end, &run.end, &format!("{}, {what}", self.name));
        assert_eq!(
            reference.counts, run.counts,
            "{}, {what}: how often each object was written",
            self.name
        );
        run
    }
}

pub fn differ_nowhere(
    reference: &BTreeMap<String, Value>,
    other: &BTreeMap<String, Value>,
    what: &str,
) {
    let keys: BTreeSet<_> = reference.keys().chain(other.keys()).collect();
    for key in keys {
        let (expected, found) = (reference.get(key), other.get(key));
        assert!(
            expected == found,
            "{what}: {key}\n{:#}\n{:#}",
            json!(expected),
            json!(found)
        );
    }
}

/// Pods are left out, and what depends on how often one was made anew; so is what the StatefulSet
/// controller remembers of revisions.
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

/// About so many of `1..=total`, at a fixed distance, the first of each stretch.
pub fn sample(total: u64, most: u64) -> impl Iterator<Item = u64> {
    (1..=total).step_by(usize::try_from(total.div_ceil(most)).unwrap().max(1))
}
