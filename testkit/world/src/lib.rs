//! The operator's real controllers on the model of the API server, with brokers in the same
//! process. The tests of the operator and of the plugin begin with a [`World`].
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "helpers of tests fail as tests do"
)]

pub mod broker;
pub mod budget;
pub mod cluster;
pub mod connects;
pub mod examples;
pub mod kubelet;
mod objects;
pub mod play;
pub mod proxy;
pub mod records;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kube::api::{DynamicObject, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, ResourceExt};
use rivven_operator::Observer;
use rivven_operator::api::{
    Allowed, RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic,
};
use rivven_operator::broker::{Access, Brokers};
use rivven_operator::controllers::{self, Context, Scope};
use rivven_operator::process::health::Health;
use rivven_operator::process::leader::Rights;
use rivven_operator::process::metrics::Metrics;
use rivven_operator::process::shutdown;
use rivven_operator::{Executor, MayWrite};
use rivven_sim::{Log, Session, Sim, Verb};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use broker::{Fleet, Topic};
use cluster::Clustered;
use kubelet::Kubelet;
pub use objects::*;

/// The operator's client name in the request log.
pub const OPERATOR: &str = "operator";
/// The operator counts as idle after this time without a write.
pub const QUIET: Duration = Duration::from_secs(12);
pub const TIME_LIMIT: Duration = Duration::from_mins(50);

/// Brokers in the pods of a model.
#[allow(async_fn_in_trait, reason = "tests")]
pub trait Served {
    /// Creates the brokers for this model's pods.
    fn of(sim: &Sim) -> Self;
    /// Returns how the operator reaches the brokers.
    fn access(&self) -> Access;
    /// Returns the brokers' topics, for comparing two runs.
    fn topics(&self) -> BTreeMap<String, Topic>;
    /// Waits until the brokers of deleted pods have stopped.
    async fn stopped(&self);
    /// Moves the data from the volume of one claim to that of another.
    fn carry(&self, from: &str, to: &str);
}

impl Served for Fleet {
    fn of(sim: &Sim) -> Self {
        Self::new(sim)
    }

    fn access(&self) -> Access {
        Self::access(self)
    }

    fn topics(&self) -> BTreeMap<String, Topic> {
        Self::topics(self)
    }

    async fn stopped(&self) {}

    fn carry(&self, from: &str, to: &str) {
        Self::carry(self, from, to);
    }
}

impl Served for Clustered {
    fn of(sim: &Sim) -> Self {
        Self::new(sim)
    }

    fn access(&self) -> Access {
        Self::access(self)
    }

    fn topics(&self) -> BTreeMap<String, Topic> {
        BTreeMap::new()
    }

    async fn stopped(&self) {
        Self::stopped(self).await;
    }

    fn carry(&self, from: &str, to: &str) {
        Self::carry(self, from, to);
    }
}

/// The test environment: a Kubernetes model, its brokers, and the operator while it runs.
pub struct World<B: Served = Fleet> {
    pub sim: Sim,
    pub fleet: B,
    pub resync: Duration,
    /// The metrics, which all operator processes of this test share.
    pub metrics: Metrics,
    /// The health of the running operator.
    pub health: Health,
    /// The watched namespaces. Empty means all.
    pub namespaces: Vec<&'static str>,
    /// The kubelet that the operator queries for volume usage, if that is enabled.
    pub kubelet: Option<Kubelet>,
    /// What the operator may write.
    pub may_write: MayWrite,
    /// What the installation allows in specs.
    pub allowed: Allowed,
    /// If specs may have a `podTemplate`: the accounts whose token it may mount.
    pub pod_templates: Option<Vec<String>>,
    /// The operator's own image. If it is empty, the operator does not know it.
    pub image: &'static str,
    /// The operator may read nodes and volumes.
    pub node_recovery: bool,
    /// How long the operator keeps the checkpoints of sources, if not for its default.
    pub checkpoint_period: Option<Duration>,
    /// The operator starts again when its session ends.
    pub is_restarted: bool,
    watchdog: Option<JoinHandle<()>>,
}

impl<B: Served> Drop for World<B> {
    fn drop(&mut self) {
        self.stop();
    }
}

impl<B: Served> World<B> {
    pub fn new(seed: u64) -> Self {
        // The jitter of back-offs decides the order in which watches recover.
        fastrand::seed(seed);
        let sim = Sim::new(seed);
        for crd in definitions() {
            sim.apply(crd.clone());
        }
        let fleet = B::of(&sim);
        Self {
            sim,
            fleet,
            resync: Duration::from_secs(8),
            metrics: Metrics::new("test"),
            health: Health::new(),
            namespaces: Vec::new(),
            kubelet: None,
            may_write: Arc::new(|| Rights::Everything),
            allowed: Allowed::default(),
            pod_templates: None,
            image: "operator:test",
            node_recovery: false,
            checkpoint_period: None,
            is_restarted: true,
            watchdog: None,
        }
    }

    /// Returns a test environment with a running operator.
    pub fn started() -> Self {
        let mut world = Self::new(1);
        world.start(|_| {});
        world
    }

    /// Returns a test environment with this object, once the operator is idle.
    pub async fn with(object: Value) -> Self {
        let world = Self::started();
        world.apply_and_settle(object).await;
        world
    }

    /// Like [`Self::started`], with this interval between checks of the brokers.
    pub fn with_resync(resync: Duration) -> Self {
        let mut world = Self::new(1);
        world.resync = resync;
        world.start(|_| {});
        world
    }

    /// Returns a test environment in which this cluster is Ready with all its brokers.
    pub async fn with_ready(cluster: Value) -> Self {
        let replicas = u32::try_from(cluster["spec"]["replicas"].as_u64().unwrap()).unwrap();
        let world = Self::started();
        world.apply(cluster);
        ready(&world, replicas).await.unwrap();
        world
    }

    /// Applies an object, and waits until the operator is idle.
    pub async fn apply_and_settle(&self, object: Value) {
        self.apply(object);
        self.settle().await.unwrap();
    }

    /// Starts the operator. Whenever its session ends, it restarts without its in-memory state.
    pub fn start(&mut self, plan: impl FnOnce(&Session)) -> Session {
        let session = self.sim.session(OPERATOR);
        plan(&session);
        self.operate(session.clone());
        session
    }

    /// Separate from the generic `start`, so that it is not compiled again for every plan.
    fn operate(&mut self, mut session: Session) {
        let scopes = match &self.namespaces[..] {
            [] => vec![Scope(None)],
            some => some
                .iter()
                .map(|namespace| Scope(Some((*namespace).to_owned())))
                .collect(),
        };
        let operator = Operator {
            access: self.fleet.access(),
            resync: self.resync,
            metrics: self.metrics.clone(),
            health: self.health.clone(),
            scopes,
            kubelet: self.kubelet.clone(),
            may_write: Arc::clone(&self.may_write),
            allowed: self.allowed.clone(),
            pod_templates: self.pod_templates.clone(),
            image: self.image,
            node_recovery: self.node_recovery,
            checkpoint_period: self.checkpoint_period,
        };
        let (sim, is_restarted) = (self.sim.clone(), self.is_restarted);
        self.watchdog = Some(tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = operator.run(&session) => panic!("the controllers ended"),
                    () = session.ended() => {}
                }
                if !is_restarted {
                    return;
                }
                session = sim.session(OPERATOR);
            }
        }));
    }

    /// Kills the operator immediately.
    pub fn stop(&mut self) {
        if let Some(watchdog) = self.watchdog.take() {
            watchdog.abort();
        }
    }

    /// Replaces the operator by a new process.
    pub fn restart(&mut self) {
        self.stop();
        self.start(|_| {});
    }

    pub fn is_running(&self) -> bool {
        self.watchdog
            .as_ref()
            .is_some_and(|operator| !operator.is_finished())
    }

    pub async fn settle(&self) -> Result<(), String> {
        self.sim
            .converge(QUIET, TIME_LIMIT)
            .await
            .map_err(|error| error.to_string())
    }

    /// Returns the objects and the brokers' topics, for comparing two runs. Secret values are replaced by
    /// their lengths, because the token is random.
    pub fn end(&self) -> BTreeMap<String, Value> {
        let mut world = self.sim.world();
        connects::compare(&mut world);
        for (key, object) in &mut world {
            if key.starts_with("secrets")
                && let Some(data) = object["data"].as_object_mut()
            {
                data.values_mut()
                    .for_each(|value| *value = json!(value.as_str().map(str::len)));
            }
            // This time differs between runs, but no run may lose it.
            for records in ["/metadata/annotations", "/status/remembered"] {
                if let Some(time) =
                    object.pointer_mut(&format!("{records}/rivven.io~1topic-claimed-at"))
                {
                    *time = json!("recorded");
                }
                // So does the number of the canary's records at the moment when its end was saved.
                if let Some(canary) = object.pointer_mut(&format!("{records}/rivven.io~1canary")) {
                    let mut state: Value = text(canary).parse().unwrap_or_default();
                    state.as_object_mut().map(|it| it.remove("end"));
                    *canary = state;
                }
                // The index has the time of each record.
                if let Some(Value::Object(all)) = object.pointer_mut(records)
                    && key.starts_with("rivven")
                {
                    all.remove(INDEX);
                }
            }
            // The status depends on whether a broker is ready at this exact moment.
            if key.starts_with("poddisruptionbudgets") {
                object["status"] = Value::Null;
            }
            // The leader depends on the brokers' election.
            if let Some(brokers) = object
                .pointer_mut("/status/brokers")
                .and_then(Value::as_array_mut)
            {
                for broker in brokers {
                    broker["leader"] = Value::Null;
                }
            }
        }
        for (name, topic) in self.fleet.topics() {
            world.insert(
                format!("topic {name}"),
                json!({ "partitions": topic.partitions, "config": topic.config }),
            );
        }
        // A released broker ignores this key, so the operator restores it only together with another one.
        for object in world.values_mut() {
            for config in ["/config", "/status/config"] {
                if let Some(Value::Object(config)) = object.pointer_mut(config) {
                    config.remove("compression.type");
                }
            }
        }
        world
    }

    /// Returns the operator's requests to the API server, except for its watches, which it renews even when idle.
    pub fn log(&self) -> Log {
        self.sim
            .log()
            .only(|it| it.user == OPERATOR && it.verb != Verb::Watch)
    }

    /// Returns the operator's metrics as text.
    pub fn scrape(&self) -> String {
        self.metrics.encode().unwrap()
    }

    /// Advances time by `seconds`, for Kubernetes and for the operator.
    pub async fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            self.sim.step();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Generates the CRDs once for all tests, because that takes a sixth of a short test's time.
fn definitions() -> &'static [Value] {
    static CRDS: OnceLock<Vec<Value>> = OnceLock::new();
    CRDS.get_or_init(|| {
        rivven_operator::api::crds()
            .iter()
            .map(|crd| json!(crd))
            .collect()
    })
}

/// The settings with which the operator starts.
struct Operator {
    access: Access,
    resync: Duration,
    metrics: Metrics,
    health: Health,
    scopes: Vec<Scope>,
    kubelet: Option<Kubelet>,
    may_write: MayWrite,
    allowed: Allowed,
    pod_templates: Option<Vec<String>>,
    image: &'static str,
    node_recovery: bool,
    checkpoint_period: Option<Duration>,
}

impl Operator {
    async fn run(&self, session: &Session) {
        let client = session.client();
        let (_stopper, stop) = shutdown::pair();
        let executor = Executor::new(client.clone(), Arc::clone(&self.may_write));
        let brokers =
            Brokers::with_resync(self.access.clone(), Arc::new(|_, _, _| {}), self.resync);
        let kubelets = self
            .kubelet
            .as_ref()
            .map(|kubelet| kubelet.asked_by(client.clone()));
        let (sim, looking) = (session.sim(), client.clone());
        let context = |caches| {
            let observer = Observer::new(looking, caches, brokers, "cluster.local".to_owned())
                .with_kubelets(kubelets)
                .with_node_recovery(self.node_recovery)
                .with_allowed(self.allowed.clone())
                .with_pod_templates(
                    self.pod_templates.is_some(),
                    self.pod_templates.clone().unwrap_or_default(),
                )
                .with_backup_image(Some(self.image).filter(|it| !it.is_empty()));
            let context = Context::new(observer, executor, self.metrics.clone(), self.resync)
                .with_clock(move || sim.now())
                .injecting_panics(true);
            match self.checkpoint_period {
                Some(period) => context.with_checkpoint_period(period),
                None => context,
            }
        };
        controllers::run(client, self.scopes.clone(), &self.health, &stop, context).await;
    }
}

/// Fills in every default, as the API server does.
fn filled<K: Serialize + DeserializeOwned>(object: Value) -> Value {
    let typed: K = serde_json::from_value(object).unwrap();
    serde_json::to_value(typed).unwrap()
}

/// Returns a cluster of one released broker.
pub fn released() -> Value {
    cluster(&json!({ "replicas": 1, "version": "0.0.22" }))
}

/// Returns a cluster of three replicating brokers.
pub fn clustered() -> Value {
    cluster(&json!({ "replicas": 3, "version": "0.1.0" }))
}

/// Returns a topic of the cluster `x`.
pub fn topic_of_x(name: &str, spec: &Value) -> Value {
    topic(name, &over(json!({ "clusterRef": { "name": "x" } }), spec))
}

pub fn cluster(spec: &Value) -> Value {
    filled::<RivvenCluster>(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "metadata": { "name": "x", "namespace": "default" },
        "spec": spec,
    }))
}

/// Returns a topic of one partition, unless `spec` has another number, or null to inherit it.
pub fn topic(name: &str, spec: &Value) -> Value {
    let spec = over(json!({ "partitions": 1 }), spec);
    filled::<RivvenTopic>(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenTopic", "metadata": { "name": name, "namespace": "default" },
        "spec": spec,
    }))
}

pub fn status<B: Served>(world: &World<B>) -> Value {
    world.status(CLUSTERS, "x")
}

/// Returns the uids of all pods. A recreated pod has a new uid.
pub fn pods<B: Served>(world: &World<B>) -> Vec<Value> {
    world.each("pods", "/metadata/uid")
}

/// Advances time until `holds` is true. Its argument is the cluster's status.
pub async fn until<B: Served>(world: &World<B>, what: &str, holds: impl Fn(&Value) -> bool) {
    for _ in 0..1800 {
        if holds(&status(world)) {
            return;
        }
        world.pass(1).await;
    }
    panic!("{what}: {:#}", status(world));
}

/// Advances time until the cluster's status has this reason.
pub async fn until_reason<B: Served>(world: &World<B>, reason: &str) {
    until(world, reason, |status| status["reason"] == reason).await;
}

/// Advances time until the cluster is Ready with volumes of this size.
pub async fn grown<B: Served>(world: &World<B>, size: &str) {
    let is_grown = |status: &Value| status["phase"] == "Ready" && status["storage"] == size;
    until(world, size, is_grown).await;
}

pub async fn as_wanted<B: Served>(world: &World<B>) {
    until_reason(world, "AsWanted").await;
}

/// Waits until every pod has been replaced and the status reason is `AsWanted`.
pub async fn restarted<B: Served>(world: &World<B>, before: &[Value]) {
    let is_new = || pods(world).iter().all(|uid| !before.contains(uid));
    until(world, "restarted", |status| {
        is_new() && status["reason"] == "AsWanted"
    })
    .await;
}

/// Waits until the operator is idle and the cluster is Ready with `replicas` brokers.
pub async fn ready<B: Served>(world: &World<B>, replicas: u32) -> Result<(), String> {
    world
        .settle()
        .await
        .map_err(|why| format!("{why}\n{:#}", status(world)))?;
    // Calls to brokers cause no API writes, so an operator that looks idle may still be working.
    for _ in 0..20 {
        let status = status(world);
        if status["phase"] == "Ready" && status["ready"] == format!("{replicas}/{replicas}") {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        world.settle().await?;
    }
    Err(format!("not Ready with {replicas}: {:#}", status(world)))
}

/// Changes the cluster's spec.
pub fn change<B: Served>(world: &World<B>, spec: &Value) {
    world.change("RivvenCluster", "x", spec);
}

/// Changes the cluster's spec, and waits until the operator is idle.
pub async fn changed<B: Served>(world: &World<B>, spec: Value) {
    change(world, &spec);
    world.settle().await.unwrap();
}

/// Acts like `kubectl replace`: removes every field that the file lacks, including annotations and
/// finalizers. The status is kept.
pub async fn replace<B: Served>(world: &World<B>, file: &Value) {
    let mut object: DynamicObject = serde_json::from_value(file.clone()).unwrap();
    let types = object.types.clone().unwrap();
    let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(&types).unwrap());
    let client = world.sim.client("kubectl");
    let api = Api::<DynamicObject>::namespaced_with(client, "default", &resource);
    let name = object.name_any();
    object.metadata.resource_version = api.get(&name).await.unwrap().resource_version();
    api.replace(&name, &PostParams::default(), &object)
        .await
        .unwrap();
}

/// Returns `all` with its top-level fields overridden by those of `spec`.
pub fn over(mut all: Value, spec: &Value) -> Value {
    let fields = spec.as_object().unwrap().clone();
    all.as_object_mut().unwrap().extend(fields);
    all
}

pub fn connect(spec: &Value) -> Value {
    filled::<RivvenConnect>(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenConnect", "metadata": { "name": "p", "namespace": "default" },
        "spec": over(json!({ "clusterRef": { "name": "x" } }), spec),
    }))
}

pub fn backup(spec: &Value) -> Value {
    let least =
        json!({ "clusterRef": { "name": "x" }, "destination": { "url": "s3://archive/x" } });
    filled::<RivvenBackup>(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenBackup", "metadata": { "name": "b", "namespace": "default" },
        "spec": over(least, spec),
    }))
}

pub fn restore(spec: &Value) -> Value {
    let least = json!({ "clusterRef": { "name": "x" }, "source": { "url": "s3://archive/x" } });
    filled::<RivvenRestore>(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenRestore", "metadata": { "name": "r", "namespace": "default" },
        "spec": over(least, spec),
    }))
}

/// The resource and name of each object that [`one_of_each`] creates.
pub const EACH: [(&str, &str); 5] = [
    (CLUSTERS, "x"),
    (TOPICS, "orders"),
    ("rivvenconnects.rivven.io", "p"),
    (BACKUPS, "b"),
    ("rivvenrestores.rivven.io", "r"),
];

/// Returns a test environment with an operator and one Ready object of each kind.
pub async fn one_of_each() -> World {
    let mut world = World::new(1);
    world
        .sim
        .behave_image("operator:test", rivven_sim::Behaviour::Ends);
    world.start(|_| {});
    let storage =
        json!({ "size": "1Gi", "deleteExpired": "AllTopics", "autoExpand": { "max": "9Gi" } });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
    ));
    world.apply(topic("orders", &json!({ "clusterRef": { "name": "x" } })));
    // The bundled worker would end like the Jobs, because it has their image.
    let released = "ghcr.io/hupe1980/rivven-connect:latest";
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    world.apply(connect(&json!({ "image": released, "sources": [source] })));
    world.apply(backup(
        &json!({ "schedule": "0 3 * * *", "timeZone": "Asia/Tokyo" }),
    ));
    world.apply(restore(&json!({})));
    world.settle().await.unwrap();
    for (resource, name) in EACH {
        assert_eq!(
            world.phase(resource, name),
            "Ready",
            "{:#}",
            world.status(resource, name)
        );
    }
    world
}

/// Stops the only broker, replaces its claim with a new one that has the same labels, and starts it again.
pub async fn start_with_new_claim(world: &World) {
    const CLAIM: &str = "data-rivven-x-0";
    changed(world, json!({ "stopped": true })).await;
    let mut claim = world.get(CLAIMS, CLAIM);
    world.delete(CLAIMS, CLAIM);
    world.settle().await.unwrap();
    let labels = claim["metadata"]["labels"].take();
    claim["metadata"] = json!({ "name": CLAIM, "namespace": "default", "labels": labels });
    (claim["spec"]["volumeName"], claim["status"]) = (Value::Null, Value::Null);
    world.apply(claim);
    change(world, &json!({ "stopped": false }));
}
