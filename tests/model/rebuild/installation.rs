//! A cluster that is prepared for a rebuild, with a model of what `rivven-backup` does to its archive.

use std::sync::{Arc, Mutex};

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use super::{CLAIM, has_started};
use crate::one_broker::{lose_volume, running};
use crate::support::{
    BACKUPS, CLAIMS, CLUSTERS, TOPICS, World, backup, change, condition, items, status, text,
    topic_of_x,
};

pub const TAKE_OVER: &str = "rivven.io/take-over-archive";
const JOB: &str = "rivven-x-restore";
const TOPIC: &str = "orders";
/// The operator asks a continuous backup every 15 seconds.
const QUIET_SECONDS: u32 = 20;

#[derive(Default)]
struct Archive {
    /// The uid of the cluster that it belongs to.
    owner: Option<String>,
    records: usize,
}

fn variable(pod: &Value, name: &str) -> Option<String> {
    let found = items(&pod["spec"]["containers"][0]["env"]).find(|it| it["name"] == name)?;
    Some(text(&found["value"]))
}

fn command(pod: &Value) -> &str {
    let first = pod["spec"]["containers"][0]["args"][0].as_str();
    first.unwrap_or_default()
}

fn is_at_work(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["ready"] == true
}

/// A pod that asks for a voucher waits until it has one.
fn is_vouched(pod: &Value) -> bool {
    let metadata = &pod["metadata"];
    variable(pod, "RIVVEN_BACKUP_VOUCHER").is_none()
        || metadata["annotations"]["rivven.io/vouched-uid"] == metadata["uid"]
}

impl Archive {
    /// Makes the pod's cluster the owner, or returns the error of `rivven-backup`.
    fn claim(&mut self, pod: &Value) -> Result<(), String> {
        let cluster = variable(pod, "RIVVEN_BACKUP_CLUSTER_UID");
        if let Some(owner) = &self.owner
            && self.owner != cluster
            && self.owner != variable(pod, "RIVVEN_BACKUP_TAKE_OVER")
        {
            return Err(format!(
                "the archive belongs to another cluster, default/x: use another path, or take it over by annotating the RivvenBackup {TAKE_OVER}={owner} (without the operator: --take-over {owner})"
            ));
        }
        self.owner = cluster;
        Ok(())
    }

    fn end_of_job(&mut self, pod: &Value) -> Option<Behaviour> {
        let is_due =
            matches!(command(pod), "create" | "restore") && is_at_work(pod) && is_vouched(pod);
        is_due.then(|| match self.claim(pod) {
            Ok(()) => {
                let result = json!({ "point": "20200101T020000Z", "records": self.records, "bytes": 7, "gaps": 0 });
                Behaviour::EndsWith(0, result.to_string())
            }
            Err(error) => Behaviour::EndsWith(3, error),
        })
    }
}

pub struct Installation {
    pub world: World,
    archive: Arc<Mutex<Archive>>,
    is_continuous: bool,
    /// The time of the first records.
    began: chrono::DateTime<chrono::Utc>,
}

impl Installation {
    pub async fn prepared(is_continuous: bool) -> Self {
        let world = running().await;
        let archive = Arc::new(Mutex::new(Archive::default()));
        let shared = Arc::clone(&archive);
        world.behave(move |pod| shared.lock().unwrap().end_of_job(pod));
        let spec = json!({ "partitions": 1 });
        world.apply_and_settle(topic_of_x(TOPIC, &spec)).await;
        world.fleet.publish(TOPIC, 0, 5, None);
        let continuous = is_continuous.then(|| json!({}));
        world.apply(backup(
            &json!({ "schedule": "0 3 * * *", "continuous": continuous }),
        ));
        let rebuild = json!({ "backupRef": { "name": "b" } });
        change(&world, &json!({ "storage": { "rebuild": rebuild } }));
        let installation = Self {
            began: world.sim.now(),
            world,
            archive,
            is_continuous,
        };
        installation.settle().await;
        assert!(!installation.warns(), "{}", installation.statuses());
        installation
    }

    /// Lets a second pass, in which the pods of the backup save what the broker has.
    async fn tick(&self) {
        let world = &self.world;
        world.pass(1).await;
        let saves = |pod: &Value| matches!(command(pod), "create" | "follow") && is_at_work(pod);
        let mut report = json!({ "behindSeconds": 0 });
        for pod in world.sim.select("pods", |it| saves(it) && is_vouched(it)) {
            let stored = self.records();
            let mut archive = self.archive.lock().unwrap();
            let outcome = archive.claim(&pod);
            if outcome.is_ok() {
                archive.records = archive.records.max(stored);
            }
            match outcome {
                _ if command(&pod) == "create" => {}
                Err(error) => report["error"] = json!(error),
                Ok(()) if stored == 0 => report["error"] = json!("connection refused"),
                Ok(()) => report["recoverableUntil"] = json!(self.began),
            }
        }
        world.fleet.report("follower", report);
    }

    pub async fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        for _ in 0..600 {
            if holds() {
                return;
            }
            self.tick().await;
        }
        panic!("{what}: {}", self.statuses());
    }

    /// Waits until no object changes any more.
    pub async fn settle(&self) {
        let (mut version, mut quiet) = (0, 0);
        self.until("idle", || {
            let before = std::mem::replace(&mut version, self.world.sim.version());
            quiet = if before == version { quiet + 1 } else { 0 };
            quiet == QUIET_SECONDS
        })
        .await;
    }

    pub fn statuses(&self) -> String {
        let world = &self.world;
        format!("{:#}\n{:#}", status(world), world.status(BACKUPS, "b"))
    }

    /// Returns false if the cluster is prepared, as the manual defines that.
    pub fn warns(&self) -> bool {
        let status = status(&self.world);
        ["RebuildPossible", "RebuildComplete"]
            .iter()
            .any(|kind| condition(&status, kind)["status"] == "False")
    }

    pub fn records(&self) -> usize {
        self.world.fleet.stored(TOPIC, 0)
    }

    pub fn gibibytes(&self) -> u64 {
        let size = text(&self.world.get(CLAIMS, CLAIM)["status"]["capacity"]["storage"]);
        size.strip_suffix("Gi").unwrap().parse().unwrap()
    }

    /// Does what the cluster's status says, and nothing else.
    pub fn follow_advice(&self) {
        let world = &self.world;
        let said = status(world)["conditions"].to_string();
        if let Some((_, rest)) = said.split_once(&format!("{TAKE_OVER}=")) {
            world.annotate(BACKUPS, "b", TAKE_OVER, rest.split(' ').next());
        }
        if said.contains("RivvenBackup b is suspended") {
            world.change("RivvenBackup", "b", &json!({ "suspend": false }));
        }
    }

    /// Loses the volume, and rebuilds it. The user does more than start that only if the cluster has warned.
    pub async fn lose_and_rebuild(&self) {
        let world = &self.world;
        if self.is_continuous {
            world.fleet.publish(TOPIC, 0, 3, None);
            self.tick().await;
        }
        let (has_warned, records, size) = (self.warns(), self.records(), self.gibibytes());
        let lost = world.uid(CLAIMS, CLAIM);
        lose_volume(world, 0);
        self.until("the loss reported", || {
            status(world)["reason"] == "VolumeLost"
        })
        .await;
        world.fleet.wipe();
        world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
        self.until("the volume written", || {
            assert!(!has_started(world), "a broker runs on an empty volume");
            if status(world)["reason"] == "RestoreFailed" {
                assert!(has_warned, "no warning: {}", self.statuses());
                self.follow_advice();
            }
            world.status("pods", &format!("{JOB}-0"))["phase"] == "Succeeded"
        })
        .await;
        let saved = self.archive.lock().unwrap().records;
        world.fleet.create(TOPIC, 1);
        let began = self.began.timestamp_millis();
        world.fleet.publish(TOPIC, 0, saved as u64, Some(began));

        self.until("the rebuild reported", || {
            status(world)["reason"] == "RecordsLost"
        })
        .await;
        world.confirm(CLUSTERS, "x", "RecordsLost");
        self.settle().await;
        assert_ne!(world.uid(CLAIMS, CLAIM), lost);
        assert_eq!(self.gibibytes(), size, "the size of the new volume");
        assert_eq!(self.records(), if has_warned { saved } else { records });
        assert_eq!(world.phase(TOPICS, TOPIC), "Ready");
        assert!(has_warned || !self.warns(), "{}", self.statuses());
    }

    /// Follows the advice until the cluster is prepared.
    pub async fn heed_warnings(&self) {
        self.until("prepared", || {
            self.follow_advice();
            !self.warns() && self.world.phase(BACKUPS, "b") == "Ready"
        })
        .await;
    }
}
