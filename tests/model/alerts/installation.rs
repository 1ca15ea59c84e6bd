//! The recommended sample with a pipeline, on the model of Kubernetes.
//!
//! The model's workers and backups report only what a test tells them. So this file has them follow the broker, as the
//! real ones do.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use rivven_sim::Behaviour;
use rivven_test_support::certificates::Ca;
use rivven_test_world::{CLUSTERS, World, as_wanted, ready};
use serde_json::{Value, json};

use crate::proxy::SCRAPES;

pub const BROKER: &str = "rivven-x-0";
/// The part of the volume that is used before an incident.
pub const USUAL_PERCENT: u64 = 35;
const VOLUME_BYTES: u64 = 50 << 30;
/// The seconds between two rounds of Kubernetes' controllers.
const STEP: u64 = 5;

pub struct Installation {
    pub world: World,
    pub broker_hangs: Cell<bool>,
    pub bucket_refuses: Cell<bool>,
    /// Why the source fails although it can publish.
    pub source_error: Cell<Option<&'static str>>,
    /// What the continuous backup adds to its report.
    pub backup: Cell<fn() -> Value>,
    /// It issues the broker's certificate, if the operator does not.
    ca: Ca,
    source_errors: Cell<u64>,
    saved_until: Cell<chrono::DateTime<chrono::Utc>>,
}

/// The model's proxy serves only a cluster named `x`.
fn sample(file: &str, cluster: &str) -> Vec<Value> {
    let path = format!("{}/../../deploy/samples/{file}", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(path).unwrap();
    let mut text = text.replace(&format!(": {cluster}\n"), ": x\n");
    for separator in [" ", ":"] {
        text = text.replace(&format!("{separator}{cluster}-"), &format!("{separator}x-"));
    }
    serde_saphyr::from_multiple(&text).unwrap()
}

pub fn is_backup_run(pod: &Value) -> bool {
    pod["spec"]["containers"][0]["args"][0] == "create"
}

pub fn is_worker(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["rivven.io/connectors"].is_string()
}

pub fn is_broker(pod: &Value) -> bool {
    pod["metadata"]["name"] == BROKER
}

impl Installation {
    /// With `has_own_certificate`, the broker's certificate is from a Secret, because the operator renews its own.
    pub async fn healthy(has_own_certificate: bool) -> Self {
        let mut world: World = World::new(1);
        world.resync = Duration::from_mins(5);
        world.metrics.set_leader(true);
        world.start(|_| {});
        let installation = Self {
            broker_hangs: Cell::default(),
            bucket_refuses: Cell::default(),
            source_error: Cell::default(),
            backup: Cell::new(|| json!({})),
            ca: Ca::new("ca"),
            source_errors: Cell::default(),
            saved_until: Cell::new(world.sim.now()),
            world,
        };
        installation.install(has_own_certificate).await;
        installation
    }

    async fn install(&self, has_own_certificate: bool) {
        let world = &self.world;
        world.apply(json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "retained" },
            "provisioner": "model", "reclaimPolicy": "Retain",
        }));
        let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        world.secret("x-backup", &keys.map(|key| (key, "0123456789abcdef")));
        self.let_backups_succeed();
        self.report();
        let mut objects = sample("recommended.yaml", "main");
        if has_own_certificate {
            self.issue_certificate(90);
            objects[0]["spec"]["tls"]["certSecretName"] = json!("brokers");
        }
        for object in objects.into_iter().chain(sample("flow.yaml", "quickstart")) {
            world.apply(object);
        }
        ready(world, 1).await.unwrap();
        self.fill(USUAL_PERCENT * 10);
        for _ in 0..3 {
            self.pass_minute().await;
        }
        as_wanted(world).await;
    }

    /// Sets how many thousandths of the volume are used.
    pub fn fill(&self, thousandths: u64) {
        let used = VOLUME_BYTES * thousandths.min(1000) / 1000;
        self.world.fleet.proxy().disk.lock().unwrap().used = Some(used);
    }

    pub fn issue_certificate(&self, days: u64) {
        let end = self.world.sim.now() + Duration::from_hours(24 * days);
        let names = ["*.rivven-x-headless.default.svc.cluster.local"];
        let issued = self.ca.issue_valid(&names, 0..end.timestamp());
        self.world.secret("brokers", &issued.data());
    }

    /// Decides how the matching pods behave from now on.
    pub fn behave(&self, matches: fn(&Value) -> bool, behaviour: Behaviour) {
        self.world
            .behave(move |pod| matches(pod).then(|| behaviour.clone()));
    }

    /// Like [`Self::behave`], and deletes those pods.
    pub fn replace_pods(&self, matches: fn(&Value) -> bool, behaviour: Behaviour) {
        self.behave(matches, behaviour);
        for pod in self.world.sim.select("pods", matches) {
            self.world
                .delete("pods", pod["metadata"]["name"].as_str().unwrap());
        }
    }

    pub fn let_backups_succeed(&self) {
        let point = self.world.sim.now().format("%Y%m%dT%H%M%SZ").to_string();
        let saved = json!({ "point": point, "records": 5, "bytes": 7, "gaps": 0 });
        self.behave(is_backup_run, Behaviour::EndsWith(0, saved.to_string()));
    }

    /// Starts a run as the CronJob's controller does, which the model lacks.
    pub fn run_backup(&self, name: &str) {
        let cron_job = self.world.get("cronjobs.batch", "rivven-backup-x");
        let mut job = cron_job["spec"]["jobTemplate"].clone();
        (job["apiVersion"], job["kind"]) = (json!("batch/v1"), json!("Job"));
        job["metadata"]["name"] = json!(name);
        job["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "batch/v1", "kind": "CronJob", "name": "rivven-backup-x",
            "uid": cron_job["metadata"]["uid"], "controller": true,
        }]);
        self.world.apply(job);
    }

    /// Acts like `kubectl rivven restart --now`, because the sample's maintenance window is closed.
    pub fn restart_now(&self) {
        let now = self.world.sim.now().to_rfc3339();
        self.world.edit(CLUSTERS, "x", |cluster| {
            for key in ["rivven.io/restarted-at", "rivven.io/restart-now"] {
                cluster["metadata"]["annotations"][key] = json!(now);
            }
        });
    }

    fn broker_runs(&self) -> bool {
        let pod = self.world.sim.shared("pods", "default", BROKER);
        pod.is_some_and(|it| it["status"]["containerStatuses"][0]["ready"] == true)
    }

    /// Sets what the continuous backup and the source report.
    fn report(&self) {
        let fleet = &self.world.fleet;
        let serves = self.broker_runs() && !self.broker_hangs.get();
        let mut backup = self.backup.get()();
        if serves && !self.bucket_refuses.get() {
            self.saved_until.set(self.world.sim.now());
        } else {
            backup["error"] = json!("a request has failed");
        }
        backup["recoverableUntil"] = json!(self.saved_until.get());
        fleet.report("follower", backup);

        let is_full = fleet.proxy().disk.lock().unwrap().used == Some(VOLUME_BYTES);
        let of_broker = (!serves || is_full).then_some("the broker takes no records");
        let error = self.source_error.get().or(of_broker);
        self.source_errors
            .update(|it| it + u64::from(error.is_some()));
        let source = json!({
            "name": "shop", "status": if error.is_some() { "unhealthy" } else { "running" },
            "errors_count": self.source_errors.get(), "last_error": error,
        });
        fleet.report("source/shop", source);
    }

    pub async fn pass_minute(&self) {
        for _ in 0..60 / STEP {
            self.report();
            self.world.sim.advance(Duration::from_secs(STEP - 1));
            self.world.sim.step();
            tokio::time::sleep(Duration::from_secs(STEP)).await;
        }
    }

    /// Returns what the broker's pod exports. While the broker's port is closed, its scrape fails.
    pub fn scrape_proxy(&self) -> &'static str {
        match (self.broker_runs(), self.broker_hangs.get()) {
            (false, _) => "",
            (true, false) => &SCRAPES.serving,
            (true, true) => &SCRAPES.hanging,
        }
    }
}
