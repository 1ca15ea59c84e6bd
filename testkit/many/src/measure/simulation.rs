//! Runs the operator's binary against the simulated Kubernetes, and then restarts the operator.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rivven_e2e::variable;
use rivven_operator::api::{RivvenCluster, RivvenConnect, RivvenTopic, crds};
use rivven_sim::{Entry, Session, Sim, Verb};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::setup::Setup;
use crate::{servers, usage};

const CLUSTERS_PER_NAMESPACE: u32 = 10;
const TOPICS_PER_CLUSTER: u32 = 10;
const RESOURCES: [&str; 3] = [
    "rivvenclusters.rivven.io",
    "rivventopics.rivven.io",
    "rivvenconnects.rivven.io",
];
const METRICS: &str = "127.0.0.1:8180";
const LIMIT: Duration = Duration::from_mins(20);
/// The minimum pause between two runs of the simulated controllers.
const PAUSE: Duration = Duration::from_millis(200);
/// The operator counts as idle after this long with no request but for Secrets, and under 10% of one core.
const QUIET: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub clusters: usize,
    pub topics: usize,
    pub connectors: usize,
    pub ready_seconds: f64,
    pub cpu_seconds: f64,
    pub peak_mib: f64,
    pub restart_seconds: f64,
    pub restart_peak_mib: f64,
    pub restart_writes: usize,
}

pub async fn run(clusters: u32, setup: Setup) -> Result<Outcome> {
    let sim = Sim::new(1);
    sim.set_time(chrono::Utc::now());
    servers::pods(&sim, &populate(&sim, clusters, setup)?).await?;
    let [clusters, topics, connectors] = RESOURCES.map(|resource| sim.list(resource).len());

    let mut first = Operator::start(sim.session("first")).await?;
    let simulated = all_ready(&sim).await?;
    let ready_seconds = (first.began.elapsed().saturating_sub(simulated)).as_secs_f64();
    let cpu_seconds = usage::cpu_seconds(first.pid)?;
    first.idle(clusters + topics + connectors).await?;
    let peak_mib = usage::peak_mib(first.pid)?;
    first.process.kill().await?;

    let second = Operator::start(sim.session("second")).await?;
    let restart_seconds = second.idle(clusters + topics + connectors).await?;
    let writes = sim.log().of("second").only(|entry| entry.verb.writes());
    for write in writes.lines().iter().take(20) {
        eprintln!("after the restart: {write}");
    }
    Ok(Outcome {
        clusters,
        topics,
        connectors,
        ready_seconds,
        cpu_seconds,
        peak_mib,
        restart_seconds,
        restart_peak_mib: usage::peak_mib(second.pid)?,
        restart_writes: writes.0.len(),
    })
}

/// Creates the custom resources, and returns the namespace and name of each cluster.
fn populate(sim: &Sim, clusters: u32, setup: Setup) -> Result<Vec<(String, String)>> {
    for crd in crds() {
        sim.apply(json!(crd));
    }
    let mut all = Vec::new();
    for nth in 0..clusters {
        let namespace = format!("team-{}", nth / CLUSTERS_PER_NAMESPACE);
        let (name, reference) = (format!("c{nth}"), json!({ "name": format!("c{nth}") }));
        if nth % CLUSTERS_PER_NAMESPACE == 0 {
            sim.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } }));
            let source = json!({ "name": "orders", "connector": "datagen", "topic": "generated" });
            let spec = json!({ "clusterRef": reference, "version": "0.0.22", "sources": [source] });
            create::<RivvenConnect>(sim, &namespace, &name, &spec)?;
        }
        let spec = setup.of(json!({ "replicas": 1, "version": "0.0.22" }));
        create::<RivvenCluster>(sim, &namespace, &name, &spec)?;
        for topic in 0..TOPICS_PER_CLUSTER {
            let spec = json!({ "clusterRef": reference, "partitions": 3 });
            create::<RivvenTopic>(sim, &namespace, &format!("{name}-t{topic}"), &spec)?;
        }
        all.push((namespace, name));
    }
    Ok(all)
}

/// Creates an object with its defaults, which the simulated API server does not fill in.
fn create<K>(sim: &Sim, namespace: &str, name: &str, spec: &Value) -> Result<()>
where
    K: Serialize + DeserializeOwned,
{
    let object = json!({ "metadata": { "name": name, "namespace": namespace }, "spec": spec });
    sim.apply(json!(serde_json::from_value::<K>(object)?));
    Ok(())
}

/// Runs Kubernetes' controllers until every custom resource is Ready, and returns the time that they took.
async fn all_ready(sim: &Sim) -> Result<Duration> {
    let (began, mut simulated) = (Instant::now(), Duration::ZERO);
    loop {
        let step = Instant::now();
        let waiting = tokio::task::block_in_place(|| {
            // Set the clock one second back, because `step` advances it by one second.
            sim.set_time(chrono::Utc::now() - Duration::from_secs(1));
            sim.step();
            let is_waiting = |object: &Value| object["status"]["phase"] != "Ready";
            let mut resources = RESOURCES.iter();
            resources.find_map(|resource| sim.select(resource, is_waiting).pop())
        });
        let took = step.elapsed();
        simulated += took;
        let Some(waiting) = waiting else {
            return Ok(simulated);
        };
        ensure!(began.elapsed() < LIMIT, "this is not Ready: {waiting:#}");
        // The simulated API server answers no request during a step.
        while_operator_writes(sim, took * 4).await;
    }
}

/// Waits until the operator needs the next step, but no longer than `limit` and one pause.
async fn while_operator_writes(sim: &Sim, limit: Duration) {
    let began = Instant::now();
    loop {
        let before = sim.version();
        sleep(PAUSE).await;
        if sim.version() == before || began.elapsed() >= limit {
            return;
        }
    }
}

struct Operator {
    session: Session,
    process: Child,
    pid: u32,
    began: Instant,
    _kubeconfig: NamedTempFile,
}

impl Operator {
    async fn start(session: Session) -> Result<Self> {
        let (address, kubeconfig) = (
            servers::api_server(session.client()).await?,
            NamedTempFile::new()?,
        );
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "model",
            "clusters": [{ "name": "model", "cluster": { "server": format!("http://{address}") } }],
            "users": [{ "name": "model", "user": {} }],
            "contexts": [{ "name": "model", "context": { "cluster": "model", "user": "model" } }],
        });
        std::fs::write(&kubeconfig, config.to_string())?;
        let process = Command::new(variable("RIVVEN_E2E_OPERATOR")?)
            .args(["--leader-election=false", "--broker-access=direct"])
            // Without this image, brokers would have no sidecars.
            .arg("--backup-image=localhost/rivven-operator:dev")
            .args(["--metrics-addr", METRICS, "--health-addr", "127.0.0.1:8181"])
            .env_clear()
            .env("KUBECONFIG", kubeconfig.path())
            .stderr(tempfile::tempfile()?)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self {
            session,
            pid: process.id().context("the operator has ended")?,
            process,
            began: Instant::now(),
            _kubeconfig: kubeconfig,
        })
    }

    /// Returns the seconds from the operator's start until it is idle and reports all `objects` as Ready.
    async fn idle(&self, objects: usize) -> Result<f64> {
        // An idle operator rereads Secrets, and with enough clusters it never pauses for long.
        let counts = |it: &Entry| it.verb != Verb::Get || it.key.plural != "secrets";
        let requests = || self.session.sim().log().only(counts).0.len();
        while self.began.elapsed() < LIMIT {
            let (since, before) = (self.began.elapsed(), requests());
            let cpu = usage::cpu_seconds(self.pid)?;
            sleep(QUIET).await;
            let is_busy = usage::cpu_seconds(self.pid)? - cpu > QUIET.as_secs_f64() / 10.0;
            if !is_busy && requests() == before && ready_in_metrics().await? == objects {
                return Ok(since.as_secs_f64());
            }
        }
        bail!("the operator is not idle after {LIMIT:?}")
    }
}

/// Counts the Ready objects in the operator's metrics, which list an object only once it is reconciled.
async fn ready_in_metrics() -> Result<usize> {
    let client = kube::Client::try_from(kube::Config::new(format!("http://{METRICS}").parse()?))?;
    let request = http::Request::get("/metrics").body(Vec::new())?;
    let is_ready = |line: &&str| {
        line.starts_with("rivven_operator_object_phase{") && line.contains(r#"phase="Ready""#)
    };
    let metrics = client.request_text(request).await?;
    Ok(metrics.lines().filter(is_ready).count())
}
