//! A campaign of full disks, other files, retention, growth and kills. `RIVVEN_DISK_FAULTS` sets its length.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use rivven_test_support::disk::Disk;
use rivven_test_support::process::{Signal, address, output};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::seed::seed;
use rivven_test_support::servers::Released;
use rivven_test_support::wait::{eventually, until};
use serde_json::{Value, json};
use tempfile::tempdir_in;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::clients::{Clients, PACE, PARTITIONS, number};
use crate::cli::{Follower, Site};
use crate::load::{Pod, TOPIC, beside};

/// The proxy's reserve, and what the producers fill in a few seconds.
const ROOM: u64 = (64 + 6) << 20;

#[derive(Clone, Copy, Debug)]
enum Event {
    ProducersFill,
    OtherFilesFill,
    OtherFilesFillForAMoment,
    OtherFilesGo,
    Retention,
    Growth,
    BrokerKilled,
    ProxyKilled,
}

const EVENTS: [Event; 8] = [
    Event::ProducersFill,
    Event::OtherFilesFill,
    Event::OtherFilesFillForAMoment,
    Event::OtherFilesGo,
    Event::Retention,
    Event::Growth,
    Event::BrokerKilled,
    Event::ProxyKilled,
];

struct Campaign {
    clients: Clients,
    follower: Follower,
    site: Site,
    pod: Pod,
    disk: Disk,
    saved: BTreeSet<u64>,
    /// The first record that was sent since other files began to fill this pod's disk, if they did.
    endangered: Option<u64>,
    /// The records around each I/O error after which a loss was reported.
    reported: Vec<Range<u64>>,
    io_errors: u32,
}

impl Campaign {
    async fn start(kind: &str, random: &mut Rng) -> Self {
        let disk = Disk::new(kind);
        let data = tempdir_in(&disk.path).unwrap();
        let log = data.path().join("wal");
        fs::create_dir(&log).unwrap();
        fs::write(log.join(".last_replayed_lsn"), u64::MAX.to_string()).unwrap();
        let settings = [("RIVVEN_MAX_SEGMENT_SIZE", "1048576")];
        let broker = Released::start_at(data, [address(), address()], &settings).await;
        let pod = Pod::around(broker, true).await;
        let mut client = pod.client().await;
        client.create_topic(TOPIC, Some(PARTITIONS)).await.unwrap();
        disk.leave(ROOM);
        let site = Site::new();
        Self {
            clients: Clients::start(pod.address, random),
            follower: site.follow(&pod.address.to_string(), 1).await,
            site,
            pod,
            disk,
            saved: BTreeSet::new(),
            endangered: None,
            reported: Vec::new(),
            io_errors: 0,
        }
    }

    fn proxy(&mut self) -> &mut Proxy {
        self.pod.proxy.as_mut().unwrap()
    }

    async fn apply(&mut self, event: Event) {
        match event {
            Event::ProducersFill => {
                self.resume().await;
                let before = self.clients.history().refused.len();
                eventually("a refusal", async || {
                    self.clients.history().refused.len() > before
                })
                .await;
            }
            Event::OtherFilesFill => self.fill_under_writes().await,
            Event::OtherFilesFillForAMoment => {
                self.fill_under_writes().await;
                self.make_room();
            }
            Event::OtherFilesGo => self.make_room(),
            Event::Retention => self.expire().await,
            Event::Growth => self.disk.grow(8 << 20),
            Event::BrokerKilled => self.restart_broker().await,
            Event::ProxyKilled => self.proxy().restart().await,
        }
        // With more room, the producers would write more than is worth checking.
        self.disk.leave(ROOM);
    }

    fn make_room(&self) {
        self.disk.free(ROOM.saturating_sub(self.disk.available()));
    }

    /// The broker stands still meanwhile, so that writes which the proxy has admitted meet the full disk.
    async fn fill_under_writes(&mut self) {
        self.resume().await;
        self.endangered.get_or_insert(self.clients.history().sent);
        self.pod.broker.process.signal(Signal::STOP);
        self.make_room();
        sleep(3 * PACE).await;
        self.disk.fill();
        // Some writes then pass the write-ahead log, and fail in a segment.
        self.disk.free(self.clients.history().sent % 32 * 4096);
        let before = self.clients.history().refused.len();
        self.pod.broker.process.signal(Signal::CONT);
        eventually("a refusal", async || {
            self.clients.history().refused.len() > before
        })
        .await;
        // The other admitted writes go on meanwhile.
        sleep(5 * PACE).await;
    }

    /// Starts it again whenever it exits, as the kubelet does.
    async fn restart_broker(&mut self) {
        let broker = &mut self.pod.broker;
        broker.process.kill();
        until("the broker", async || {
            if !broker.process.is_running() {
                broker.process.restart();
            }
            TcpStream::connect(broker.address).await.ok()
        })
        .await;
    }

    /// Makes room, and waits for an acknowledgement. Only an I/O error justifies a new pod.
    async fn resume(&mut self) {
        let sent = self.clients.history().sent;
        eventually("an acknowledgement", async || {
            self.make_room();
            self.replace_failed_pod().await;
            self.clients.history().acknowledged.last() >= Some(&sent)
        })
        .await;
    }

    /// Does what the operator does after an I/O error.
    async fn replace_failed_pod(&mut self) {
        let health = self.proxy().health().await;
        if health["disk"]["ioError"].is_null() {
            return;
        }
        let first = self
            .endangered
            .take()
            .expect("clients alone filled the disk");
        self.io_errors += 1;
        self.make_room();
        self.proxy().process.kill();
        self.pod.broker.process.terminate().await;
        self.pod.trimmer.kill();
        let mut check = beside("rivven-wal-trimmer");
        check
            .args(["check", "--data-dir"])
            .arg(self.pod.broker.data.path());
        let summary: Value = output(&mut check).lines().last().unwrap().parse().unwrap();
        println!(
            "{}, losses {}, check {summary}",
            health["disk"]["ioError"], health["losses"]
        );
        assert!(summary["failed"].is_null());
        if health["losses"] != json!([]) || summary["damaged"].is_string() {
            self.reported.push(first..self.clients.history().sent);
        }
        self.pod.trimmer.restart();
        self.restart_broker().await;
        self.proxy().replace().await;
    }

    /// Deletes what the consumer has read, once the backup has caught up.
    async fn expire(&mut self) {
        let offsets: Vec<_> = (0..).zip(self.clients.history().positions).collect();
        self.restore().await;
        let mut client = self.pod.client().await;
        client.delete_records(TOPIC, &offsets).await.unwrap();
    }

    /// Notes the records that a restore brings back now.
    async fn restore(&mut self) {
        self.follower.caught_up().await;
        let restored = self.site.restored("").await.everything().await;
        let records = restored.into_values().flat_map(|(_, records)| records);
        self.saved.extend(records.map(|it| number(&it.value)));
    }

    async fn verify(mut self) {
        self.resume().await;
        self.clients.producers.shutdown().await;
        let mut client = self.pod.client().await;
        for partition in 0..PARTITIONS {
            let (_, end) = client.get_offset_bounds(TOPIC, partition).await.unwrap();
            let position = || self.clients.history().positions[partition as usize];
            eventually("the consumer", async || position() >= end).await;
        }
        self.restore().await;
        let history = self.clients.history();
        let mut lost = &history.acknowledged - &(&history.read & &self.saved);
        println!(
            "{} records acknowledged, {} refused, {} I/O errors, {} with a reported loss; {} not read, {} not saved",
            history.acknowledged.len(),
            history.refused.len(),
            self.io_errors,
            self.reported.len(),
            lost.difference(&history.read).count(),
            lost.difference(&self.saved).count(),
        );
        lost.retain(|record| !self.reported.iter().any(|it| it.contains(record)));
        assert!(lost.is_empty(), "lost without a report: {lost:?}");
        assert!(history.refused.is_disjoint(&history.read));
    }
}

async fn run(kind: &str) {
    let count = std::env::var("RIVVEN_DISK_FAULTS").map_or(80, |it| it.parse().unwrap());
    let mut random = Rng::with_seed(seed(count));
    let mut campaign = Campaign::start(kind, &mut random).await;
    let mut deck = Vec::new();
    for _ in 0..count {
        // Drawn without replacement, so that retention comes before the records outgrow the volume.
        if deck.is_empty() {
            deck.extend(EVENTS);
        }
        let event = deck.swap_remove(random.usize(..deck.len()));
        println!("{event:?}");
        campaign.apply(event).await;
        sleep(Duration::from_millis(random.u64(..500))).await;
    }
    campaign.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_record_is_read_and_saved_on_xfs() {
    run("xfs").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_record_is_read_and_saved_on_ext4() {
    run("ext4").await;
}
