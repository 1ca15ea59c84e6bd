//! The smallest manifest meets each fault of its volume, while a producer writes and the operator crashes after each
//! of its writes. No offset is acknowledged twice until a person has confirmed the loss, unless the volume was a
//! snapshot, which is reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rivven_fsm::cluster::canary;
use rivven_sim::{Behaviour, Fault};
use serde_json::{Value, json};

use crate::level::cases;
use crate::one_broker::lose_volume;
use crate::support::broker::Disk;
use crate::support::{
    CLUSTERS, TOPICS, World, assert_message, assert_phase, change, cluster, condition, items, pods,
    status, text, topic_of_x,
};

const POD: &str = "rivven-x-0";
/// The exit code of a volume check that finds a blank volume.
const BLANK: i32 = 66;

/// A cluster with the smallest manifest, and a producer that remembers its offsets.
pub struct Site {
    pub world: World,
    offsets: BTreeSet<u64>,
    /// What the volume check of a starting pod would find.
    refuses_volume: Arc<AtomicBool>,
}

impl Site {
    pub async fn new() -> Self {
        let mut site = Self::without_cluster();
        site.world.apply(cluster(&json!({ "replicas": 1 })));
        site.until_serving("AsWanted").await;
        site.pass(5).await;
        site
    }

    pub fn without_cluster() -> Self {
        let world: World = World::started();
        let refuses_volume = Arc::new(AtomicBool::new(false));
        let refuses = Arc::clone(&refuses_volume);
        world.behave(move |pod| {
            let is_guarded = pod["spec"]["initContainers"][0]["env"]
                .to_string()
                .contains("RIVVEN_EXPECTS_RECORDS_FILE");
            let is_starting = pod["status"]["containerStatuses"][0]["containerID"].is_null();
            (is_guarded && is_starting && refuses.load(Ordering::Relaxed))
                .then_some(Behaviour::InitExits(BLANK))
        });
        Self {
            world,
            offsets: BTreeSet::new(),
            refuses_volume,
        }
    }

    pub fn has_served(&self) -> bool {
        !self.offsets.is_empty()
    }

    /// The producer publishes a record each second.
    pub async fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let world = &self.world;
            let map = world.find("configmaps", "rivven-x-config");
            let expects_records = map.is_some_and(|it| it["data"]["expects-records"] == "true");
            self.refuses_volume
                .store(expects_records && world.fleet.is_blank(), Ordering::Relaxed);
            world.pass(1).await;
            if let Some(offset) = world.fleet.produce("orders") {
                let is_new = self.offsets.insert(offset);
                assert!(is_new, "offset {offset} again: {:#}", status(world));
            }
        }
    }

    async fn until(&mut self, what: &str, holds: impl Fn(&Value) -> bool) {
        for _ in 0..600 {
            if holds(&status(&self.world)) {
                return;
            }
            self.pass(1).await;
        }
        panic!("{what}: {:#}", status(&self.world));
    }

    /// Waits for this reason, and for a record that the broker acknowledges.
    pub async fn until_serving(&mut self, reason: &str) {
        self.until(reason, |it| {
            it["phase"] == "Ready" && it["reason"] == reason
        })
        .await;
        let before = self.offsets.len();
        self.pass(10).await;
        assert!(self.offsets.len() > before, "nothing is acknowledged");
        assert_phase(&status(&self.world), "Ready", reason);
    }

    /// Waits until the cluster offers the empty start, and checks that no broker starts by itself.
    pub async fn until_held(&mut self) {
        self.until("VolumeLost", |it| {
            it["reason"] == "VolumeLost" && it["confirmations"][0]["reason"] == "VolumeLost"
        })
        .await;
        let before = self.offsets.len();
        self.pass(30).await;
        assert_eq!(self.offsets.len(), before);
        assert_phase(&status(&self.world), "Degraded", "VolumeLost");
    }

    pub async fn start_empty(&mut self) {
        let offered = status(&self.world)["confirmations"][0].take();
        let (key, id) = (text(&offered["annotation"]), text(&offered["id"]));
        assert_message(&status(&self.world), &format!("{key}={id}"));
        self.world.annotate(CLUSTERS, "x", &key, Some(&id));
        self.offsets.clear();
        self.until_serving("AsWanted").await;
    }

    /// Replaces the content of the volume while the broker is stopped, and returns what it had.
    async fn swap_disk(&mut self, disk: Disk) -> Disk {
        change(&self.world, &json!({ "stopped": true }));
        self.until("Stopped", |it| it["reason"] == "Stopped").await;
        self.pass(10).await;
        assert!(pods(&self.world).is_empty());
        let before = self.world.fleet.swap_disk(disk);
        change(&self.world, &json!({ "stopped": false }));
        before
    }

    /// The node restarts with another disk under the same claim. Returns what the volume had.
    pub fn reboot_with(&self, disk: Disk) -> Disk {
        // No record is acknowledged between these two.
        self.world.delete("pods", POD);
        self.world.fleet.swap_disk(disk)
    }
}

#[derive(Clone, Copy, Debug)]
enum Row {
    DeletedClaim,
    BlankDiskThatReturns,
    BlankDiskForGood,
    Snapshot,
}

/// Returns the number of writes of the operator that meets the fault.
async fn play(row: Row, crash_after_write: Option<u64>) -> u64 {
    println!("{row:?}, crash after write {crash_after_write:?}");
    let mut site = Site::new().await;
    let snapshot = site.world.fleet.snapshot();
    let mut real_disk = Disk::default();
    site.world.stop();
    match row {
        Row::DeletedClaim => lose_volume(&site.world, 0),
        Row::BlankDiskThatReturns | Row::BlankDiskForGood => {
            real_disk = site.reboot_with(Disk::default());
        }
        Row::Snapshot => {}
    }
    // The protection holds while the operator is down.
    site.pass(20).await;
    let session = site.world.start(|session| {
        if let Some(nth) = crash_after_write {
            session.on_write(nth, Fault::CutAfter);
        }
    });
    match row {
        Row::DeletedClaim | Row::BlankDiskForGood => {
            site.until_held().await;
            site.start_empty().await;
        }
        Row::BlankDiskThatReturns => {
            site.until_held().await;
            site.world.fleet.swap_disk(real_disk);
            site.until_serving("AsWanted").await;
        }
        Row::Snapshot => {
            site.pass(50).await;
            site.swap_disk(snapshot).await;
            site.offsets.clear();
            site.until_serving("RecordsLost").await;
            let lost = condition(&status(&site.world), "RecordsLost");
            assert_message(&lost, "older state of its volume");
            site.world.confirm(CLUSTERS, "x", "RecordsLost");
            site.until_serving("AsWanted").await;
        }
    }
    session.writes()
}

#[tokio::test(start_paused = true)]
async fn no_offset_is_reused_unconfirmed_wherever_the_operator_crashes() {
    for row in [
        Row::DeletedClaim,
        Row::BlankDiskThatReturns,
        Row::BlankDiskForGood,
        Row::Snapshot,
    ] {
        let writes = play(row, None).await;
        for nth in cases(1..=writes) {
            play(row, Some(nth)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_counts_for_one_loss_only() {
    let mut site = Site::new().await;
    for _ in 0..2 {
        lose_volume(&site.world, 0);
        site.until_held().await;
        site.start_empty().await;
    }
}

#[tokio::test(start_paused = true)]
async fn topics_are_created_again_after_an_empty_start_and_the_old_disk_is_noticed() {
    let mut site = Site::new().await;
    // No resync may hide a missing trigger.
    site.world.resync = std::time::Duration::from_mins(5);
    site.world.restart();
    site.world.apply(topic_of_x("events", &json!({})));
    site.pass(20).await;
    let real_disk = site.swap_disk(Disk::default()).await;
    site.until_held().await;
    site.start_empty().await;
    assert_phase(&site.world.status(TOPICS, "events"), "Ready", "AsWanted");
    assert!(site.world.fleet.topics().contains_key("events"));

    site.swap_disk(real_disk).await;
    site.offsets.clear();
    site.until("RecordsGone", |it| it["reason"] == "RecordsGone")
        .await;
}

/// After an empty start, release 0.2.0 has left such a plan.
#[tokio::test(start_paused = true)]
async fn a_status_that_is_too_large_to_cache_is_repaired() {
    let mut site = Site::new().await;
    let plan = vec![json!({ "step": "RestartPod", "on": "0" }); 5000];
    site.world
        .edit(CLUSTERS, "x", |it| it["status"]["plan"] = json!(plan));
    site.world.apply(topic_of_x("events", &json!({})));
    site.pass(20).await;
    assert!(status(&site.world)["plan"].is_null());
    assert_phase(&site.world.status(TOPICS, "events"), "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_lost_volume_that_an_earlier_release_has_offered_stays_valid() {
    let mut site = Site::new().await;
    lose_volume(&site.world, 0);
    site.until_held().await;
    let state = text(&status(&site.world)["remembered"]["rivven.io/rebuild-state"]);
    let since = text(&state.parse::<Value>().unwrap()["since"]).replace(['-', ':'], "");
    let id = format!("{since:.15}Z");
    site.world
        .annotate(CLUSTERS, "x", "rivven.io/confirm-loss", Some(&id));
    site.offsets.clear();
    site.until_serving("AsWanted").await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_noticed_by_an_operator_that_has_restarted_while_the_broker_was_stopped() {
    let mut site = Site::new().await;
    let snapshot = site.world.fleet.snapshot();
    site.pass(50).await;
    site.swap_disk(snapshot).await;
    site.world.restart();
    site.offsets.clear();
    site.until_serving("RecordsLost").await;
}

#[tokio::test(start_paused = true)]
async fn a_kill_a_restart_and_a_deleted_canary_are_no_step_back_in_time() {
    let mut site = Site::new().await;
    let name = canary::topic(&site.world.uid(CLUSTERS, "x"));
    let faults: [&dyn Fn(&World); 3] = [
        &|world| world.sim.restart_containers("default", POD),
        &|world| world.delete("pods", POD),
        &|world| world.fleet.lose(&name),
    ];
    for fault in faults {
        site.pass(50).await;
        fault(&site.world);
        site.pass(100).await;
        site.until_serving("AsWanted").await;
    }
    assert_eq!(site.world.warnings("RecordsLost"), 0);
}

#[tokio::test(start_paused = true)]
async fn no_broker_serves_while_its_proxy_has_no_room() {
    let world: World = World::started();
    world.behave(|pod| {
        let has_proxy = items(&pod["spec"]["containers"]).any(|it| it["name"] == "tls-proxy");
        has_proxy.then(|| Behaviour::Unschedulable("1 Insufficient memory".to_owned()))
    });
    world.apply(cluster(&json!({ "replicas": 1 })));
    for _ in 0..500 {
        world.pass(1).await;
        assert_eq!(world.fleet.produce("orders"), None);
    }
    assert_eq!(status(&world)["reason"], "Unschedulable");
    assert_message(&status(&world), "set sidecars.proxyDisabled");
    change(&world, &json!({ "sidecars": { "proxyDisabled": true } }));
    world.pass(30).await;
    assert_eq!(world.fleet.produce("orders"), Some(0));
}
