//! The operator's controllers on the model of Kubernetes, in real time, and with a released broker behind
//! the broker's pod. All other pods exist only in the model.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::Utc;
use rivven_operator::broker::Access;
use rivven_sim::{Behaviour, Sim};
use rivven_test_support::servers::Addresses;
use rivven_test_support::wait::{eventually, until};
use rivven_test_world::broker::{Fleet, Topic};
use rivven_test_world::{
    BACKUPS, CLAIMS, CLUSTERS, Served, World, backup, change, cluster, status, text,
};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::backup::Archive;
use super::broker::Broker;

const POD: &str = "rivven-x-0";

struct Pods {
    models: Fleet,
    broker: Arc<OnceLock<Addresses>>,
}

impl Served for Pods {
    fn of(sim: &Sim) -> Self {
        Self {
            models: Fleet::new(sim),
            broker: Arc::default(),
        }
    }

    fn access(&self) -> Access {
        let broker = Arc::clone(&self.broker);
        let Access::Piped(models) = self.models.access() else {
            unreachable!()
        };
        Access::Piped(Arc::new(move |address, port| {
            if address.pod != POD {
                return models(address, port);
            }
            let (near, mut far) = tokio::io::duplex(1 << 16);
            let Some(&[clients, api]) = broker.get() else {
                return near;
            };
            let target = if port == address.api_port {
                api
            } else {
                clients
            };
            tokio::spawn(async move {
                let mut broker = TcpStream::connect(target).await?;
                broker.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut far, &mut broker).await
            });
            near
        }))
    }

    fn topics(&self) -> BTreeMap<String, Topic> {
        BTreeMap::new()
    }

    async fn stopped(&self) {}

    fn carry(&self, _: &str, _: &str) {}
}

pub(crate) struct Operator {
    world: World<Pods>,
    _clock: JoinSet<()>,
}

impl Operator {
    /// Starts a cluster with `deleteExpired`, in which checkpoints are kept for `period`, and its broker.
    pub(crate) async fn start(period: Duration) -> (Self, Broker) {
        let mut world = World::<Pods>::new(1);
        world.resync = Duration::from_secs(1);
        world.checkpoint_period = Some(period);
        world.sim.set_time(Utc::now());
        let (sim, mut clock) = (world.sim.clone(), JoinSet::new());
        clock.spawn(async move {
            loop {
                // A step adds a second.
                sim.set_time(Utc::now() - Duration::from_secs(1));
                sim.step();
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        });
        world.start(|_| {});
        world.apply(cluster(&json!({
            "replicas": 1, "version": "0.0.22", "sidecars": { "proxyDisabled": true },
            "storage": { "deleteExpired": "ManagedTopics" },
        })));
        let secret = until("the token", async || world.find("secrets", "rivven-x-auth")).await;
        let token = BASE64_STANDARD.decode(text(&secret["data"]["token"]));
        let token = String::from_utf8(token.unwrap()).unwrap();
        let broker = Broker::start_with(&[
            ("RIVVEN_CLUSTER_AUTH_TOKEN", &token),
            ("RIVVEN_MAX_SEGMENT_SIZE", "4096"),
        ])
        .await;
        let addresses = [broker.address, broker.api];
        world.fleet.broker.set(addresses).unwrap();
        let operator = Self {
            world,
            _clock: clock,
        };
        operator.reports("AsWanted").await;
        (operator, broker)
    }

    async fn reports(&self, reason: &str) {
        eventually(reason, async || status(&self.world)["reason"] == reason).await;
    }

    pub(crate) fn restart(&mut self) {
        self.world.restart();
    }

    /// Adds a continuous backup that keeps up, and from which a lost volume is rebuilt.
    pub(crate) async fn protect(&self) {
        let (world, now) = (&self.world, Utc::now());
        let point = now.format("%Y%m%dT%H%M%SZ").to_string();
        let result = json!({ "point": point, "records": 1, "bytes": 1, "gaps": 0, "until": now, "lost": [] });
        world.behave(move |pod| {
            let command = &pod["spec"]["containers"][0]["args"][0];
            (command == "create" || command == "restore")
                .then(|| Behaviour::EndsWith(0, result.to_string()))
        });
        let report = json!({ "recoverableUntil": now, "behindSeconds": 1 });
        world.fleet.models.report("follower", report);
        world.apply(backup(
            &json!({ "schedule": "0 3 * * *", "continuous": {} }),
        ));
        let rebuild = json!({ "backupRef": { "name": "b" }, "mode": "Automatic" });
        change(world, &json!({ "storage": { "rebuild": rebuild } }));
        eventually("the backup", async || world.phase(BACKUPS, "b") == "Ready").await;
    }

    /// Loses the volume, does the work of the operator's Job, and waits until the loss is reported.
    pub(crate) async fn rebuild(&self, archive: &Archive, broker: &mut Broker) {
        broker.process.kill();
        self.world.delete(CLAIMS, &format!("data-{POD}"));
        self.world.delete("pods", POD);
        eventually("the Job", async || {
            self.world.find("jobs.batch", "rivven-x-restore").is_some()
        })
        .await;
        archive.rebuild(broker).await;
        self.reports("RecordsLost").await;
    }

    pub(crate) async fn confirm_loss(&self) {
        self.world.confirm(CLUSTERS, "x", "RecordsLost");
        self.reports("AsWanted").await;
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", status(&self.world));
        }
    }
}
