//! After any history, the newest restore equals the broker, or a run has said what is missing.
//!
//! The released broker compacts a minute after its start. So histories run side by side, and each has
//! events before and after that compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use futures::future::join_all;
use rivven_backup::Record;
use rivven_test_support::seed::seed;
use serde_json::Value;
use tokio::time::{interval, timeout};

use crate::broker::Released;
use crate::bucket::{Asked, Bucket, Files, Refusal};
use crate::cli::{Outcome, Site};
use crate::made::noise;

const TOPICS: [&str; 2] = ["orders", "customers"];
const EVENTS_PER_HALF: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Ordinary,
    /// No file is deleted or overwritten until two further runs have begun.
    Locked,
    /// Its quota changes, and is often too low.
    Full,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Write,
    WriteLarge,
    DeleteKeys,
    Expire,
    Follow,
    Run,
    KilledRun,
    Prune,
    FlipBit,
    RemoveFile,
    MoveToCold,
    SetQuota,
}

const EVENTS: [Event; 16] = [
    Event::Write,
    Event::Write,
    Event::WriteLarge,
    Event::DeleteKeys,
    Event::DeleteKeys,
    Event::Expire,
    Event::Follow,
    Event::Run,
    Event::Run,
    Event::Run,
    Event::KilledRun,
    Event::Prune,
    Event::FlipBit,
    Event::RemoveFile,
    Event::MoveToCold,
    Event::SetQuota,
];

#[derive(Default)]
struct Store {
    is_locked: bool,
    runs: u32,
    /// The run in which each file was written.
    written: BTreeMap<String, u32>,
    quota: Option<usize>,
    cold: BTreeSet<String>,
    /// After so many requests, a run has no further effect, as if it were killed.
    requests_left: Option<u32>,
}

fn size(files: &Files) -> usize {
    files.values().map(|(content, _)| content.len()).sum()
}

impl Store {
    fn refusal(&mut self, asked: &Asked, files: &Files) -> Refusal {
        if self.requests_left == Some(0) {
            return Some((400, "Killed"));
        }
        self.requests_left = self.requests_left.map(|left| left - 1);
        let is_locked = self.is_locked
            && files.contains_key(&asked.name)
            && self.runs < self.written[&asked.name] + 2;
        match asked.kind.as_str() {
            "GET" if self.cold.contains(&asked.name) && files.contains_key(&asked.name) => {
                Some((403, "InvalidObjectState"))
            }
            "PUT" | "DELETE" if is_locked => Some((403, "RetentionPolicyNotMet")),
            "PUT"
                if self
                    .quota
                    .is_some_and(|it| size(files) + asked.body.len() > it) =>
            {
                Some((403, "QuotaExceeded"))
            }
            "PUT" => {
                self.cold.remove(&asked.name);
                self.written.insert(asked.name.clone(), self.runs);
                None
            }
            _ => None,
        }
    }
}

struct History {
    kind: Kind,
    random: Rng,
    site: Site,
    bucket: Bucket,
    store: Arc<Mutex<Store>>,
    broker: Released,
    events: Vec<Event>,
    checked_restores: u32,
}

impl History {
    async fn new(kind: Kind, seed: u64) -> Self {
        let ((site, bucket), broker) = (
            Site::with_bucket().await,
            Released::with_small_segments().await,
        );
        for topic in TOPICS {
            broker.create_topic(topic, 1).await;
        }
        broker.set_compacted("customers").await;
        let store = Arc::new(Mutex::new(Store {
            is_locked: kind == Kind::Locked,
            ..Store::default()
        }));
        let shared = store.clone();
        bucket.set_rule(move |asked, files| shared.lock().unwrap().refusal(asked, files));
        Self {
            kind,
            random: Rng::with_seed(seed),
            site,
            bucket,
            store,
            broker,
            events: Vec::new(),
            checked_restores: 0,
        }
    }

    async fn play(&mut self) -> Result<(), String> {
        // The compaction removes the first record.
        self.set_keys([0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9], 600).await;
        self.apply(Event::Run).await?;
        self.draw_events().await?;
        self.wait_for_compaction().await;
        self.draw_events().await?;
        self.store.lock().unwrap().quota = None;
        self.apply(Event::Run).await?;
        self.check_all_points().await?;
        if let Some(earlier) = self.site.rolled_back() {
            earlier.read("prune --keep-last 1").await;
            self.compare(&earlier)
                .await
                .map_err(|it| format!("after a rollback, {it}"))?;
        }
        Ok(())
    }

    async fn draw_events(&mut self) -> Result<(), String> {
        for _ in 0..EVENTS_PER_HALF {
            let event = self.random.choice(EVENTS).unwrap();
            self.apply(event).await?;
        }
        Ok(())
    }

    async fn is_compacted(&self) -> bool {
        let first = self
            .broker
            .connect()
            .await
            .consume("customers", 0, 0, 1)
            .await
            .unwrap();
        first.first().is_none_or(|record| record.offset > 0)
    }

    async fn wait_for_compaction(&self) {
        let mut seconds = interval(Duration::from_secs(1));
        let compacted = async {
            while !self.is_compacted().await {
                seconds.tick().await;
            }
        };
        timeout(Duration::from_mins(7), compacted)
            .await
            .expect("the broker compacts");
    }

    /// A value of size 0 deletes its key.
    async fn set_keys(&mut self, keys: impl IntoIterator<Item = u8>, size: usize) {
        let records = keys.into_iter().map(|key| Record {
            key: Some(format!("key {key}").into()),
            value: noise(self.random.u64(..1000)).value.slice(..size),
            ..Record::default()
        });
        self.broker.publish("customers", records.collect()).await;
    }

    async fn apply(&mut self, event: Event) -> Result<(), String> {
        self.events.push(event);
        let keys: [u8; 8] = std::array::from_fn(|_| self.random.u8(..24));
        let file = self
            .random
            .choice(self.bucket.below("data/"))
            .unwrap_or_default();
        match event {
            Event::Write => {
                self.set_keys(keys, 600).await;
                self.broker
                    .publish("orders", vec![noise(self.random.u64(..1000))])
                    .await;
            }
            // A file of this size is not written again with the next records.
            Event::WriteLarge => {
                let value = (0..55).flat_map(|it| noise(it).value).collect();
                self.broker
                    .publish(
                        "orders",
                        vec![Record {
                            value,
                            ..Record::default()
                        }],
                    )
                    .await;
            }
            Event::DeleteKeys => self.set_keys(keys.into_iter().take(4), 0).await,
            Event::Expire => {
                let (start, end) = self
                    .broker
                    .connect()
                    .await
                    .bounds("orders", 0)
                    .await
                    .unwrap();
                self.broker
                    .expire("orders", self.random.u64(start..=end))
                    .await;
            }
            Event::Follow => {
                let follower = self.site.follow(&self.broker.address, 1).await;
                follower
                    .wait(|it| it["recoverableUntil"].is_string() || it["error"].is_string())
                    .await;
                follower.kill();
            }
            Event::Run => return self.run_and_check().await,
            Event::KilledRun => {
                self.store.lock().unwrap().requests_left = Some(self.random.u32(..110));
                self.run().await;
                self.store.lock().unwrap().requests_left = None;
            }
            Event::Prune => drop(self.site.read("prune --keep-last 1").await),
            Event::FlipBit if !file.is_empty() => self.bucket.damage(&file),
            Event::RemoveFile => drop(self.bucket.edit(|files| files.remove(&file))),
            Event::MoveToCold => drop(self.store.lock().unwrap().cold.insert(file)),
            Event::SetQuota if self.kind == Kind::Full => {
                let quota = self.bucket.edit(|files| size(files)) + self.random.usize(..30_000);
                self.store.lock().unwrap().quota = Some(quota);
            }
            Event::FlipBit | Event::SetQuota => {}
        }
        Ok(())
    }

    async fn run(&mut self) -> Outcome {
        self.store.lock().unwrap().runs += 1;
        let keep = format!("--keep-last {}", self.random.u8(1..5));
        self.site.try_create(&self.broker, &keep).await
    }

    async fn run_and_check(&mut self) -> Result<(), String> {
        let was_compacted = self.is_compacted().await;
        let outcome = self.run().await;
        let said = format!("{}{}", outcome.stdout, outcome.stderr);
        let is_incomplete = outcome.code != Some(0) || said.contains("INCOMPLETE");
        if is_incomplete {
            let is_full =
                self.store.lock().unwrap().quota.is_some() && said.contains("the store is full");
            return if is_full {
                Ok(())
            } else {
                Err(format!("a run failed: {said}"))
            };
        }
        let compared = self.compare(&self.site).await;
        // On a slow machine, the broker can compact between the run and the comparison.
        if was_compacted != self.is_compacted().await {
            return Ok(());
        }
        self.checked_restores += 1;
        compared
    }

    async fn compare(&self, site: &Site) -> Result<(), String> {
        let (volume, outcome) = site.volume("").await;
        if outcome.code != Some(0) {
            return Err(format!("the restore failed: {}", outcome.stderr));
        }
        let copy = Released::start(volume).await;
        for topic in TOPICS {
            let (restored, live) = (copy.records(topic).await, self.broker.records(topic).await);
            if restored != live {
                return Err(format!(
                    "the restore has {} records of {topic}, and the broker {}",
                    restored.len(),
                    live.len()
                ));
            }
        }
        Ok(())
    }

    /// Each file that breaks an older restore point must be named in a finding.
    async fn check_all_points(&self) -> Result<(), String> {
        let verified: Value = self
            .site
            .read("verify -o json")
            .await
            .stdout
            .parse()
            .unwrap_or_default();
        let findings = self.bucket.below("missed/");
        let findings: String = self.bucket.edit(|files| {
            findings
                .iter()
                .map(|it| String::from_utf8_lossy(&files[it].0))
                .collect()
        });
        for damage in verified["damaged"].as_array().ok_or("verify failed")? {
            let url = damage.as_str().unwrap().split(' ').next().unwrap();
            // Without its hash, because the finding may name the replacement of this file, which was damaged later.
            let file = url[self.site.url.len() + 1..]
                .rsplitn(3, '-')
                .last()
                .unwrap();
            if !findings.contains(file) {
                return Err(format!("no run has said that {damage}"));
            }
        }
        Ok(())
    }
}

async fn check_histories(count: u32) {
    let (mut seeds, mut failures, mut restores) = (Rng::with_seed(seed(count)), Vec::new(), 0);
    let kinds = [Kind::Ordinary, Kind::Locked, Kind::Full]
        .into_iter()
        .cycle();
    let cases: Vec<_> = kinds
        .take(count as usize)
        .map(|kind| (kind, seeds.u64(..)))
        .collect();
    for cases in cases.chunks(9) {
        let played = cases.iter().map(async |&(kind, seed)| {
            let mut history = History::new(kind, seed).await;
            let failure = history
                .play()
                .await
                .err()
                .map(|why| format!("{kind:?} {:?}: {why}", history.events));
            (failure, history.checked_restores)
        });
        for (failure, checked) in join_all(played).await {
            failures.extend(failure);
            restores += checked;
        }
    }
    println!(
        "{count} histories, {restores} restores compared, {} histories failed",
        failures.len()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_restore_equals_the_broker_on_each_kind_of_store() {
    check_histories(3).await;
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    async fn the_newest_restore_equals_the_broker_after_many_histories() {
        super::check_histories(27).await;
    }
}
