//! A pod with a compacted topic and an expiring one, and a user who does only what the proxy's report,
//! from which the operator takes its remedies, calls for.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;
use rivven_broker_client::Refused;
use rivven_contract::disk::Cause;
use rivven_protocol::Response;
use rivven_test_support::disk::Disk;
use rivven_test_support::process::{Process, data_directory, output};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire;
use serde_json::json;

use crate::support::client::{Client, TOPIC};
use crate::support::keys::{PRICES, Table};
use crate::support::pod::{DiskReport, PROGRAM, Pod, repair};

/// Their last segments alone exceed the room.
pub const EXPIRING_PARTITIONS: u32 = 24;
const ROOM: u64 = 160 << 20;
const SEGMENT: u32 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Remedy {
    Restart,
    RaiseMemory,
    RaiseSize,
    ShortenRetention,
}

pub struct Site {
    pub broker: Process,
    pub proxy: Proxy,
    trimmer: Process,
    pub pod: Pod,
    pub disk: Disk,
    pub random: Rng,
    pub remedies: Vec<Remedy>,
    partitions: u32,
    value_bytes: u32,
    acknowledged: Table,
}

impl Site {
    pub async fn start(kind: &str, has_launcher: bool, mut random: Rng) -> Self {
        let disk = Disk::new(kind);
        disk.leave(ROOM);
        let mut pod = Pod::new(&disk.path);
        pod.segment_bytes = SEGMENT.into();
        pod.has_launcher = has_launcher;
        let broker = pod.broker().await;
        let partitions = random.u32(1..=2);
        let mut client = Client::with_topic(&pod, EXPIRING_PARTITIONS).await;
        client
            .send(wire::create_topic(PRICES, partitions))
            .await
            .unwrap();
        Self {
            broker,
            proxy: pod.proxy().await,
            trimmer: pod.trimmer().await,
            pod,
            disk,
            value_bytes: random.u32(20_000..60_000),
            random,
            remedies: Vec::new(),
            partitions,
            acknowledged: Table::new(),
        }
    }

    pub async fn client(&self) -> Client {
        Client::at(self.proxy.address).await
    }

    pub fn compactions(&self) -> usize {
        self.broker
            .log()
            .matches("Log compaction completed")
            .count()
    }

    /// Closes a segment in each partition. One record in twenty updates a key, beginning with the first.
    pub async fn write_keys(&mut self) {
        let mut client = self.client().await;
        for number in 0..self.partitions * SEGMENT * 5 / 4 / self.value_bytes {
            let keys = u32::try_from(self.acknowledged.len()).unwrap();
            let key = match number {
                1 => 0,
                _ if number % 20 == 1 => self.random.u32(..keys),
                _ => keys,
            };
            let (partition, key) = (key % self.partitions, key.to_string());
            let value = self
                .random
                .u64(..)
                .to_be_bytes()
                .repeat(self.value_bytes as usize / 8);
            eventually("writes to resume", async || {
                let answer = client.put(partition, &key, &value).await;
                if let Err(error) = &answer {
                    assert!(Refused::is_pause(&error.to_string()), "{error}");
                    self.follow_advice().await;
                    client = self.client().await;
                }
                matches!(answer, Ok(Response::Published { .. }))
            })
            .await;
            self.acknowledged.insert(key, value);
        }
    }

    /// Like a person, it acts only on a report that lasts.
    pub async fn follow_advice(&mut self) {
        let first = self.advice(&DiskReport::of(&self.proxy).await);
        tokio::time::sleep(Duration::from_secs(12)).await;
        let report = DiskReport::of(&self.proxy).await;
        let Some(remedy) = self.advice(&report).filter(|it| Some(*it) == first) else {
            return;
        };
        self.remedies.push(remedy);
        match remedy {
            Remedy::Restart => self.new_pod().await,
            Remedy::RaiseSize => self.disk.grow(96 << 20),
            Remedy::ShortenRetention => self.expire().await,
            Remedy::RaiseMemory => {
                let needed = report.compaction.limited[0].needed_memory_bytes;
                self.pod.limit_memory(2 * needed);
            }
        }
    }

    fn advice(&self, report: &DiskReport) -> Option<Remedy> {
        let contents = report.contents();
        let withheld = report.compaction.limited.iter().find(|it| it.withheld);
        let mut expiring = contents.largest.iter().filter(|it| !it.compacted);
        let can_expire = expiring.any(|it| it.closed_bytes + it.closable_bytes > 0)
            && !self.remedies.contains(&Remedy::ShortenRetention);
        match withheld.map(|it| it.cause) {
            _ if contents.restart_makes_room => Some(Remedy::Restart),
            _ if report.full && can_expire => Some(Remedy::ShortenRetention),
            _ if report.full => Some(Remedy::RaiseSize),
            _ if report.io_error.is_some() => Some(Remedy::Restart),
            Some(Cause::AbandonedCopy) => Some(Remedy::Restart),
            Some(Cause::Memory) => Some(Remedy::RaiseMemory),
            Some(Cause::Space) => Some(Remedy::RaiseSize),
            _ => None,
        }
    }

    /// Replaces the pod, and applies policy and retention again, as the operator does.
    pub async fn new_pod(&mut self) {
        self.proxy.process.kill();
        self.broker.kill();
        self.trimmer.kill();
        repair(&self.disk.path);
        self.trimmer.restart();
        self.pod.keep_starting(&mut self.broker).await;
        self.proxy.replace().await;
        self.client()
            .await
            .set_policy(PRICES, "compact")
            .await
            .unwrap();
        if self.remedies.contains(&Remedy::ShortenRetention) {
            self.expire().await;
        }
    }

    async fn expire(&self) {
        let mut client = self.client().await;
        for partition in 0..EXPIRING_PARTITIONS {
            match client.send(wire::bounds(TOPIC, partition)).await.unwrap() {
                Response::OffsetBounds { latest, .. } => {
                    client.delete_before(partition, latest).await.unwrap()
                }
                other => panic!("{other:?}"),
            };
        }
    }

    /// Asserts that a consumer and a restore have the newest value of every key. Returns their number.
    pub async fn verify(&self) -> usize {
        assert_eq!(self.wrong_keys(&self.proxy).await, 0, "keys were not read");
        assert_eq!(self.proxy.health().await["losses"], json!([]));
        let (archive, volume) = (data_directory(), data_directory());
        let url = format!("file://{}", archive.path().display());
        let backup = || Command::new(Path::new(PROGRAM).with_file_name("rivven-backup"));
        let address = self.proxy.address.to_string();
        output(backup().args(["create", "--broker", &address, "--output", &url]));
        output(
            backup()
                .args(["restore", "--source", &url, "--volume"])
                .arg(volume.path()),
        );
        let restored = Pod::new(volume.path());
        let _broker = restored.broker().await;
        assert_eq!(
            self.wrong_keys(&restored.proxy().await).await,
            0,
            "keys were not saved"
        );
        self.acknowledged.len()
    }

    async fn wrong_keys(&self, proxy: &Proxy) -> usize {
        let found = Client::at(proxy.address).await.table(self.partitions).await;
        let all = self.acknowledged.iter();
        all.filter(|(key, value)| found.get(*key) != Some(value))
            .count()
    }
}
