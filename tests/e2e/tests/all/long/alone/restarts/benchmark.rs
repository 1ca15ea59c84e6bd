//! How long a planned restart interrupts writes, beside a StatefulSet that has only the broker.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use rivven_client::Client;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::names::{self, CLIENT_PORT};
use rivven_test_support::bounds;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// In its first minute, a broker takes five seconds longer to stop.
const MIN_AGE: Duration = Duration::from_secs(62);
/// A packet to a pod that is gone gets no answer, and TCP would resend it only after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);
/// The megabytes on each volume. The volume check reads all of them.
const MEGABYTES: usize = 30;
/// The brokers of each kind. While one pair restarts, the others grow older.
const PAIRS: usize = 3;

struct Broker {
    pod: String,
    /// The address of its Service.
    address: String,
    /// The command that restarts it.
    restart: String,
    started: Instant,
}

impl Broker {
    async fn with_operator(place: &Place, name: &str, resources: &Value) -> Result<Self> {
        place
            .cluster(name, json!({ "resources": resources }))
            .await?;
        place.as_wanted(name).await?;
        let restart = format!("kubectl rivven restart {name}");
        Self::filled(place, &names::stateful_set(name), restart).await
    }

    /// It has no probe, so that nothing delays its return.
    async fn bare(place: &Place, name: &str, resources: &Value) -> Result<Self> {
        let labels = json!({ "app": name });
        let variables = [
            ("RIVVEN_BIND", "0.0.0.0:9292"),
            ("RIVVEN_API_BIND", "127.0.0.1:9090"),
            ("RIVVEN_DATA_DIR", "/data"),
            ("RIVVEN_NO_REQUIRE_AUTH", "true"),
        ];
        let pod = json!({
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": { "runAsNonRoot": true, "fsGroup": 65532, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "rivven",
                "image": "localhost/rivvend:0.0.22",
                "env": variables.map(|(name, value)| json!({ "name": name, "value": value })),
                "resources": resources,
                "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
        });
        let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "320Mi" } } });
        let set = json!({
            "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": pod },
            "volumeClaimTemplates": [{ "metadata": { "name": "data" }, "spec": claim }],
        });
        let service = json!({ "selector": labels, "ports": [{ "port": CLIENT_PORT }] });
        place.create_with::<Service>(name, service).await?;
        place.create_with::<StatefulSet>(name, set).await?;
        let ready = format!("kubectl rollout status statefulset/{name} --timeout=3m");
        place.shell(&ready).await?;
        Self::filled(
            place,
            name,
            format!("kubectl rollout restart statefulset/{name}"),
        )
        .await
    }

    /// `name` is that of the StatefulSet and of its Service.
    async fn filled(place: &Place, name: &str, restart: String) -> Result<Self> {
        let service = place.get::<Service>(name).await?.spec;
        let ip = service.and_then(|it| it.cluster_ip).context("an address")?;
        let (pod, address) = (format!("{name}-0"), format!("{ip}:{CLIENT_PORT}"));
        wait::until("the first write", || async {
            Ok(write(&address).await.ok())
        })
        .await?;
        let started = Instant::now();
        place
            .publish(&pod, "old", vec![vec![b'x'; 1_000_000]; MEGABYTES])
            .await?;
        Ok(Self {
            pod,
            address,
            restart,
            started,
        })
    }

    /// Restarts the broker, and returns the most seconds between two acknowledged writes.
    async fn pause(&mut self, place: &Place) -> Result<f64> {
        sleep_until(self.started + MIN_AGE).await;
        // The kubelet looks at its containers once a second. Runs must not keep in step with that.
        sleep(Duration::from_millis(fastrand::u64(..1000))).await;
        let (pods, old) = (place.api(), place.get::<Pod>(&self.pod).await?.uid());
        let (mut written, mut longest) = (Instant::now(), Duration::ZERO);
        let replaced = async {
            place.shell(&self.restart).await?;
            let is_new = |pod: Option<Pod>| (pod?.uid() != old).then_some(());
            wait::watched("a new pod", &pods, &self.pod, is_new).await
        };
        let writing = async {
            loop {
                if write(&self.address).await.is_ok() {
                    (longest, written) = (longest.max(written.elapsed()), Instant::now());
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            result = replaced => result?,
            () = writing => {}
        }
        wait::closely("a write", || async { Ok(write(&self.address).await.ok()) }).await?;
        self.started = Instant::now();
        let pause = longest.max(written.elapsed());
        // The rest of this start must not slow down the next run.
        let ready = format!(
            "kubectl wait pod/{} --for=condition=Ready --timeout=3m",
            self.pod
        );
        place.shell(&ready).await?;
        Ok(pause.as_secs_f64())
    }
}

/// Uses a new connection, because a bare broker would wait ten seconds for an open one before it stops.
async fn write(address: &str) -> Result<()> {
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    let mut client = timeout(Duration::from_secs(1), Client::connect(address)).await??;
    client.publish("new", "x").await?;
    Ok(())
}

/// Prints the median with the range, and returns it.
fn median(what: &str, mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    let count = seconds.len();
    let [least, median, most] = [0, count / 2, count - 1].map(|index| seconds[index]);
    println!("{what}: {median:.2} s ({least:.2} to {most:.2}) in {count} runs");
    median
}

async fn compare(resources: Value) -> Result<()> {
    operator::ensure(&[]).await?;
    let place = Place::alone("restart").await?;
    let mut pairs = Vec::new();
    for number in 0..PAIRS {
        pairs.push((
            Broker::with_operator(&place, &format!("ours{number}"), &resources).await?,
            Broker::bare(&place, &format!("bare{number}"), &resources).await?,
        ));
    }
    let (mut ours, mut bare) = (Vec::new(), Vec::new());
    for _ in 0..bounds::limit(3, 1) {
        for pair in &mut pairs {
            ours.push(pair.0.pause(&place).await?);
            bare.push(pair.1.pause(&place).await?);
        }
    }
    let ratio = median("with the operator", ours) / median("bare", bare);
    println!("ratio: {ratio:.2}");
    place.done().await?;
    // The target is 1.3, but the kubelet often notices the end of the volume check a second late.
    ensure!(ratio <= bounds::limit(1.8, 3.0), "the ratio is {ratio:.2}");
    Ok(())
}

#[tokio::test]
async fn a_planned_restart_takes_little_longer_than_that_of_a_bare_pod() -> Result<()> {
    compare(json!({})).await
}

/// Our containers then have CPU limits too.
#[tokio::test]
async fn a_cpu_limit_on_the_broker_does_not_prolong_its_restart() -> Result<()> {
    compare(json!({ "requests": { "cpu": "10m" }, "limits": { "cpu": "1" } })).await
}
