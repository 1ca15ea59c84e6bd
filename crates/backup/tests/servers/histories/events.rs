//! What can happen in a history.

use std::time::Duration;

use rivven_backup::format::Record;
use tempfile::TempDir;
use tokio::time::{interval, timeout};

use super::history::{History, Kind, TOPICS, until};
use super::store::size;
use super::truth::{Ids, Verdict, key};
use crate::broker::Released;
use crate::made::noise;

const EVENTS_PER_HALF: usize = 16;

#[derive(Clone, Copy, Debug)]
enum Event {
    Write,
    WriteLarge,
    DeleteKeys,
    Expire,
    RecreateTopic,
    Follow,
    Run,
    KilledRun,
    Outage,
    OutageOfFile,
    Prune,
    Confirm,
    RestoreToTime,
    Harm(Harm),
    Rebuild,
    RebuildToTime,
    TakeOver,
}

#[derive(Clone, Copy, Debug)]
enum Harm {
    FlipBit,
    Rot,
    RemoveFile,
    MoveToCold,
    RemoveJournal,
    DamagePoint,
    SetQuota,
    LoseResponse,
}

/// Each with its weight.
const EVENTS: [(Event, usize); 21] = [
    (Event::Write, 6),
    (Event::WriteLarge, 1),
    (Event::DeleteKeys, 2),
    (Event::Expire, 3),
    (Event::RecreateTopic, 1),
    (Event::Follow, 4),
    (Event::Run, 6),
    (Event::KilledRun, 2),
    (Event::Outage, 1),
    (Event::OutageOfFile, 2),
    (Event::Prune, 1),
    (Event::Confirm, 2),
    (Event::RestoreToTime, 2),
    (Event::Harm(Harm::FlipBit), 1),
    (Event::Harm(Harm::Rot), 1),
    (Event::Harm(Harm::RemoveFile), 1),
    (Event::Harm(Harm::MoveToCold), 1),
    (Event::Harm(Harm::RemoveJournal), 1),
    (Event::Harm(Harm::DamagePoint), 1),
    (Event::Harm(Harm::SetQuota), 2),
    (Event::Harm(Harm::LoseResponse), 1),
];
/// These follow the compaction, which a new broker would postpone.
const NEW_VOLUMES: [(Event, usize); 3] = [
    (Event::Rebuild, 3),
    (Event::RebuildToTime, 1),
    (Event::TakeOver, 2),
];

impl History {
    pub async fn play(&mut self) -> Verdict {
        self.create_topics().await;
        // The compaction removes the first record.
        self.set_keys([0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9], 600).await;
        self.observe().await?;
        self.apply(Event::Run).await?;
        self.draw_events(&EVENTS).await?;
        self.wait_for_compaction().await;
        self.observe().await?;
        self.draw_events(&[&EVENTS[..], &NEW_VOLUMES].concat())
            .await?;
        for _ in 0..3 {
            self.apply(Event::RestoreToTime).await?;
        }
        self.end_faults().await
    }

    async fn draw_events(&mut self, weights: &[(Event, usize)]) -> Verdict {
        let events: Vec<_> = weights
            .iter()
            .flat_map(|&(event, weight)| vec![event; weight])
            .collect();
        for _ in 0..EVENTS_PER_HALF {
            let event = *self.random.choice(&events).unwrap();
            self.apply(event).await?;
        }
        Ok(())
    }

    async fn create_topics(&self) {
        let existing = self.broker.connect().await.topics().await.unwrap();
        for topic in TOPICS {
            if !existing.iter().any(|it| it == topic) {
                self.broker.create_topic(topic, 1).await;
            }
        }
        self.broker.set_compacted("customers").await;
    }

    async fn wait_for_compaction(&mut self) {
        let (mut seconds, mut client) = (
            interval(Duration::from_secs(1)),
            self.broker.connect().await,
        );
        let compacted = async {
            while client
                .consume("customers", 0, 0, 1)
                .await
                .unwrap()
                .iter()
                .any(|it| it.offset == 0)
            {
                seconds.tick().await;
            }
        };
        timeout(Duration::from_mins(7), compacted)
            .await
            .expect("the broker compacts");
        self.events.push("Compaction".to_owned());
    }

    async fn publish(&mut self, topic: &str, records: Vec<Record>) {
        let count = records.len() as u64;
        let first = self.broker.publish(topic, records).await;
        self.offsets.extend(first..first + count);
    }

    /// A value of size 0 deletes its key.
    async fn set_keys(&mut self, keys: impl IntoIterator<Item = u8>, size: usize) {
        let value = noise(self.random.u64(..1000)).value;
        let records = keys.into_iter().map(|key| Record {
            key: Some(format!("key {key}").into()),
            value: value.slice(usize::from(key) * size..).slice(..size),
            ..Record::default()
        });
        self.publish("customers", records.collect()).await;
    }

    async fn write(&mut self) {
        let keys: [u8; 8] = std::array::from_fn(|_| self.random.u8(..24));
        self.set_keys(keys, 600).await;
        let order = noise(self.random.u64(..1000));
        self.publish("orders", vec![order]).await;
    }

    async fn apply(&mut self, event: Event) -> Verdict {
        self.events.push(format!("{event:?}"));
        let keep = self.random.u8(1..9);
        match event {
            Event::Write => self.write().await,
            // A file of this size is not written again with the next records.
            Event::WriteLarge => {
                let value = (0..55).flat_map(|it| noise(it).value).collect();
                self.publish(
                    "orders",
                    vec![Record {
                        value,
                        ..Record::default()
                    }],
                )
                .await;
            }
            Event::DeleteKeys => {
                let keys: [u8; 4] = std::array::from_fn(|_| self.random.u8(..24));
                self.set_keys(keys, 0).await;
            }
            Event::Expire => {
                let kept = self.random.usize(..3);
                let expired = self.expire(kept).await;
                self.truth.expired.extend(expired);
            }
            Event::RecreateTopic => self.recreate_topic(keep).await?,
            Event::Follow => self.follow(true).await?,
            Event::Run => drop(self.run_and_check(keep).await?),
            Event::KilledRun => self.interrupt_run(keep, (400, "Killed")).await,
            Event::Outage => self.interrupt_run(keep, (503, "SlowDown")).await,
            Event::OutageOfFile => self.throttle_file(keep).await?,
            Event::Prune => drop(self.site.read("prune --keep-last 1").await),
            Event::Confirm => self.confirm(),
            Event::RestoreToTime => {
                let wanted = self.draw_time();
                self.check_time(wanted).await?;
            }
            Event::Harm(harm) => self.harm(harm),
            Event::Rebuild => self.rebuild("").await?,
            Event::RebuildToTime => {
                let wanted = self.draw_time();
                self.rebuild(&until(wanted)).await?;
            }
            Event::TakeOver => self.take_over(keep).await?,
        }
        self.observe().await
    }

    fn harm(&mut self, harm: Harm) {
        let mut files = match harm {
            Harm::RemoveJournal => self.bucket.below("journal/"),
            Harm::DamagePoint => self.bucket.below("points/"),
            _ => self.bucket.below("data/"),
        };
        files.retain(|it| it.contains("/data/") || self.older_files.contains(it));
        let number = self.random.usize(..30_000);
        let Some(file) = files.get(number % files.len().max(1)).cloned() else {
            return;
        };
        let name = key(&file);
        match harm {
            // A second flip would put the intact file back.
            Harm::DamagePoint if self.truth.harmed.contains(&name) => {}
            Harm::FlipBit | Harm::DamagePoint => self.bucket.damage(&file),
            Harm::Rot => self.store().rotten = Some(file),
            Harm::RemoveFile | Harm::RemoveJournal => {
                drop(self.bucket.edit(|files| files.remove(&file)));
            }
            Harm::MoveToCold => drop(self.store().cold.insert(file)),
            Harm::SetQuota => {
                let quota = self.bucket.edit(|files| size(files)) + number;
                self.store().quota = (self.kind == Kind::Full).then_some(quota);
                return;
            }
            Harm::LoseResponse => {
                self.store().loses_response = true;
                return;
            }
        }
        self.truth.harmed.insert(name);
    }

    async fn interrupt_run(&mut self, keep: u8, answer: (u16, &'static str)) {
        let requests = self.random.u32(..110);
        self.store().fails_after = Some((requests, answer));
        self.run(keep).await;
        self.store().fails_after = None;
    }

    /// One intact file fails for as long as a run or a restore needs to find it unreadable. Neither may give it up.
    async fn throttle_file(&mut self, keep: u8) -> Verdict {
        /// The requests of four reads, each with its retries.
        const REQUESTS: u32 = 44;
        let files = [self.bucket.below("data/"), self.bucket.below("journal/")].concat();
        let file = self.random.choice(files);
        let is_outage_of_store = file.as_ref().is_some_and(|it| self.would_all_fail(it));
        self.store().throttled = file.map(|it| (it, REQUESTS));
        if self.random.bool() {
            if is_outage_of_store {
                // The run may fail, but it must not report a loss, and the next run must succeed.
                self.run(keep).await;
                self.store().throttled = None;
            }
            self.run_and_check(keep).await?;
        } else {
            self.restore("").await?;
        }
        self.store().throttled = None;
        self.count("outages of a file");
        Ok(())
    }

    /// Whether a second file fails beside the `throttled` one, and no file of records is left to show that the store works.
    fn would_all_fail(&self, throttled: &str) -> bool {
        let mut others = self.bucket.below("data/");
        others.retain(|it| it != throttled);
        let rotten = self.store().rotten.clone();
        let is_harmed = |file: &String| self.truth.harmed.contains(&key(file));
        rotten.is_some_and(|it| others.contains(&it)) && others.iter().all(is_harmed)
    }

    /// Deletes all but the newest orders, and returns the deleted ones.
    async fn expire(&self, kept: usize) -> Ids {
        let mut orders = self.truth.present();
        orders.retain(|id| id.0 == "orders");
        let (_, end) = self
            .broker
            .connect()
            .await
            .bounds("orders", 0)
            .await
            .unwrap();
        let first_kept = (0..kept).filter_map(|_| orders.pop_last()).min();
        self.broker
            .expire("orders", first_kept.map_or(end, |id| id.1))
            .await;
        orders
    }

    /// As the operator does it, with or without a backup in between.
    async fn recreate_topic(&mut self, keep: u8) -> Verdict {
        // Deleting the last topic with records counts as a loss.
        if !(&self.truth.present() & &self.truth.saved)
            .iter()
            .any(|id| id.0 == "customers")
        {
            return Ok(());
        }
        let mut deleted = self.expire(0).await;
        // No backup can find unsaved offsets while their topic is gone.
        deleted.append(&mut self.truth.expired);
        self.truth.unknown.extend(&deleted - &self.truth.saved);
        self.broker
            .client()
            .await
            .delete_topic("orders")
            .await
            .unwrap();
        self.observe().await?;
        match self.random.u8(..3) {
            0 => self.follow(false).await?,
            1 => drop(self.run_and_check(keep).await?),
            _ => {}
        }
        self.create_topics().await;
        self.expire(0).await;
        self.truth.expired = deleted;
        self.count("recreated topics");
        Ok(())
    }

    /// A follower catches up, and may save a further write in its last round.
    async fn follow(&mut self, may_write: bool) -> Verdict {
        let writes = self.random.bool() && may_write;
        let mut follower = self.site.follow(&self.broker.address, 1).await;
        let status = follower
            .wait(|it| it["recoverableUntil"].is_string() || it["error"].is_string())
            .await;
        self.observe().await?;
        if status["error"].is_null() {
            self.truth.saved.extend(self.truth.present());
        }
        if writes {
            self.write().await;
            self.observe().await?;
        }
        follower.process.terminate().await;
        self.truth.seen.extend(self.truth.present());
        Ok(())
    }

    /// Goes on with another volume, and returns the records that went with the old one.
    async fn switch_to(&mut self, volume: TempDir) -> Verdict<Ids> {
        self.broker = Released::start(volume).await;
        self.create_topics().await;
        let mut gone: Ids = self
            .truth
            .moments
            .iter()
            .flat_map(|it| it.1.clone())
            .collect();
        self.observe().await?;
        self.truth.expired.clear();
        let present = self.truth.present();
        gone.retain(|id| {
            !present
                .iter()
                .any(|it| it.0 == id.0 && it.2 >= id.2 && it.1 >= id.1)
        });
        Ok(gone)
    }

    async fn rebuild(&mut self, until: &str) -> Verdict {
        self.store().quota = None;
        let Some((volume, outcome)) = self.restore(&format!("--rebuild {until}")).await? else {
            return Ok(());
        };
        let passed = outcome
            .stderr
            .lines()
            .filter(|it| it.starts_with("DAMAGED"));
        let passed: Vec<_> = passed.map(key).collect();
        let before = self.truth.present();
        let gone = self.switch_to(volume).await?;
        self.truth.unknown.extend(gone);
        if !passed.is_empty() {
            self.truth.unknown.extend(&before - &self.truth.present());
        }
        self.truth.given_up.extend(passed);
        self.truth.lost_volumes += usize::from(!until.is_empty());
        self.count("rebuilds");
        Ok(())
    }

    /// A new cluster begins with an earlier state, and takes the archive over.
    async fn take_over(&mut self, keep: u8) -> Verdict {
        let wanted = self.draw_time();
        let (volume, outcome) = self.site.volume(&until(wanted)).await;
        // The holes of an incomplete restore are a real loss of the new broker.
        if outcome.code != Some(0) || !outcome.ok()["missed"].is_null() {
            return Ok(());
        }
        self.store().quota = None;
        let gone = self.switch_to(volume).await?;
        self.truth.unknown.extend(&gone - &self.truth.saved);
        self.truth.replaced.extend(gone);
        self.truth.lost_volumes += 1;
        self.count("take-overs");
        let owner = self.counts["take-overs"];
        self.site
            .set("RIVVEN_BACKUP_TAKE_OVER", &format!("uid-{owner}"));
        self.site
            .set("RIVVEN_BACKUP_CLUSTER_UID", &format!("uid-{}", owner + 1));
        if self.random.bool() {
            self.follow(false).await
        } else {
            self.run_and_check(keep).await.map(drop)
        }
    }
}
