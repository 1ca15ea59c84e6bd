//! A broker and its archive, and the commands whose results the oracle checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chrono::{DateTime, TimeDelta, Utc};
use fastrand::Rng;
use rivven_backup::format::Record;
use serde_json::Value;
use tempfile::TempDir;

use super::store::Store;
use super::truth::{Ids, Truth, Verdict, key, open_losses, require};
use crate::broker::Released;
use crate::bucket::Bucket;
use crate::cli::{OUTAGE_SECONDS, Outcome, Site, confirmation, time, until_now};

pub const TOPICS: [&str; 2] = ["orders", "customers"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Ordinary,
    Locked,
    /// Its quota changes, and is often too low.
    Full,
}

pub struct History {
    pub kind: Kind,
    pub random: Rng,
    pub site: Site,
    pub bucket: Bucket,
    store: Arc<Mutex<Store>>,
    pub broker: Released,
    pub truth: Truth,
    /// All offsets that were given out, in any topic.
    pub offsets: BTreeSet<u64>,
    /// The losses that the last run has reported, and those that a person has confirmed.
    pub open: Vec<String>,
    pub confirmed: Vec<String>,
    /// The files of the journal and the restore points before the newest one.
    pub older_files: Vec<String>,
    pub events: Vec<String>,
    pub counts: BTreeMap<&'static str, u32>,
}

pub fn until(time: DateTime<Utc>) -> String {
    format!("--until {time:?}")
}

impl History {
    pub async fn new(kind: Kind, seed: u64) -> Self {
        let (mut site, bucket) = Site::with_bucket().await;
        site.set(OUTAGE_SECONDS, "1");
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
            broker: Released::with_small_segments().await,
            truth: Truth::default(),
            offsets: BTreeSet::new(),
            open: Vec::new(),
            confirmed: Vec::new(),
            older_files: Vec::new(),
            events: Vec::new(),
            counts: BTreeMap::new(),
        }
    }

    pub fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Reads a broker with the published client.
    async fn records(&self, broker: &Released) -> Vec<(&'static str, Record)> {
        let (mut client, mut records) = (broker.client().await, Vec::new());
        for topic in TOPICS {
            let (mut at, end) = client.get_offset_bounds(topic, 0).await.unwrap_or_default();
            while let Some(&next) = self.offsets.range(at..).next().filter(|it| **it < end) {
                let page = client.consume(topic, 0, next, 1000).await.unwrap();
                at = page.last().map_or(next, |last| last.offset) + 1;
                records.extend(page.into_iter().map(|it| (topic, it.into())));
            }
        }
        records
    }

    pub async fn ids(&self, broker: &Released) -> Ids {
        let records = self.records(broker).await.into_iter();
        records
            .map(|(topic, it)| (topic, it.offset, it.timestamp))
            .collect()
    }

    /// Notes what the broker has now, and checks the new findings.
    pub async fn observe(&mut self) -> Verdict {
        until_now().await;
        let now = until_now().await["--until ".len()..].parse().unwrap();
        self.truth.moments.push((now, self.ids(&self.broker).await));
        let findings = std::mem::take(&mut self.store().findings);
        findings
            .values()
            .flatten()
            .try_for_each(|it| self.truth.check_finding(it))
    }

    pub async fn run(&mut self, keep: u8) -> Outcome {
        self.store().runs += 1;
        self.truth.seen.extend(self.truth.present());
        let mut options = format!("--keep-last {keep}");
        if !self.confirmed.is_empty() {
            options = format!("{options} --confirm-loss {}", self.confirmed.join(","));
        }
        self.site.try_create(&self.broker, &options).await
    }

    /// Returns the result, unless the store is full.
    pub async fn run_and_check(&mut self, keep: u8) -> Verdict<Value> {
        let (before, outcome) = (self.truth.present(), self.run(keep).await);
        let said = format!("{}{}", outcome.stdout, outcome.stderr);
        let is_incomplete = outcome.code != Some(0) || said.contains("INCOMPLETE");
        if is_incomplete && self.store().quota.is_some() && said.contains("the store is full") {
            return Ok(Value::Null);
        }
        require!(outcome.code == Some(0), "rule 3, a run fails: {said}");
        let result = outcome.ok();
        self.observe().await?;
        self.truth.check_run(&result, &self.confirmed)?;
        self.truth.saved.extend(self.truth.present());
        self.open = open_losses(&result);
        self.older_files = [self.bucket.below("journal/"), self.bucket.below("points/2")].concat();
        self.older_files.pop();
        if is_incomplete {
            let keeps_files =
                result["protected"].is_array() && said.contains("keeps its earlier files");
            require!(
                keeps_files,
                "rule 2, a run is incomplete without an open loss: {said}"
            );
        } else {
            self.compare(&before).await?;
            self.count("newest restores");
        }
        Ok(result)
    }

    /// The newest restore equals the broker, unless that has compacted since it had the records `before`.
    async fn compare(&self, before: &Ids) -> Verdict {
        let (volume, outcome) = self.site.volume(&self.site.newest().await).await;
        require!(
            outcome.code == Some(0),
            "the newest restore fails: {}",
            outcome.stderr
        );
        let copy = Released::start(volume).await;
        let is_equal = self.records(&copy).await == self.records(&self.broker).await;
        require!(
            is_equal || self.ids(&self.broker).await != *before,
            "the newest restore differs from the broker: {:?}",
            &self.ids(&copy).await ^ before
        );
        Ok(())
    }

    /// Restores, and passes the damaged files. `None`: it was refused for a cause that is true.
    pub async fn restore(&mut self, options: &str) -> Verdict<Option<(TempDir, Outcome)>> {
        let (mut volume, mut outcome) = self.site.volume(options).await;
        if outcome.code == Some(6) {
            self.count("restores that pass files");
            let passed = outcome
                .stderr
                .lines()
                .filter(|it| it.starts_with("DAMAGED"));
            let intact = passed.map(key).find(|it| !self.truth.harmed.contains(it));
            require!(
                intact.is_none(),
                "rule 2, an intact file is given up: {intact:?}"
            );
            (volume, outcome) = self
                .site
                .volume(&format!("{options} {}", confirmation(outcome)))
                .await;
        }
        let said = outcome.stderr.lines().last().unwrap_or_default();
        let has_harmed = |folder| self.truth.harmed.iter().any(|it| it.starts_with(folder));
        let is_true = match outcome.code {
            Some(0) => return Ok(Some((volume, outcome))),
            Some(4) => self.truth.lost_volumes > 0,
            Some(5) => true,
            _ if said.contains("choose another restore point") => has_harmed("points/"),
            _ => said.contains("journal") && has_harmed("journal/"),
        };
        require!(is_true, "a restore fails: {options} {said}");
        self.count("refused restores");
        Ok(None)
    }

    pub fn draw_time(&mut self) -> DateTime<Utc> {
        // Recent times are more often within the retention.
        let [one, other] = [(); 2].map(|()| self.random.usize(..self.truth.moments.len()));
        self.truth.moments[one.max(other)].0
    }

    /// Rule 1, for a time and for the whole times that its restore names.
    pub async fn check_time(&mut self, wanted: DateTime<Utc>) -> Verdict {
        let Some((volume, outcome)) = self.restore(&until(wanted)).await? else {
            return Ok(());
        };
        let (result, restored) = (outcome.ok(), self.ids(&Released::start(volume).await).await);
        let offsets = result["missed"]["offsets"].as_str().unwrap_or_default();
        self.truth.check_restore(
            wanted,
            &result,
            &format!("{offsets} {}", outcome.stderr),
            &restored,
        )?;
        self.count(
            match (
                offsets.contains("whole"),
                time(&result["until"]) == Some(wanted),
            ) {
                (true, _) => "restores that name offsets and a whole time",
                (false, true) => "restores to the wanted time",
                (false, false) => "restores that report an earlier time",
            },
        );
        for whole in offsets.split(' ').flat_map(str::parse) {
            if let Some((volume, outcome)) = self.restore(&until(whole)).await? {
                let (result, restored) =
                    (outcome.ok(), self.ids(&Released::start(volume).await).await);
                require!(
                    !result.to_string().contains("whole"),
                    "rule 1, a time is wrongly called whole: {offsets} {result}"
                );
                self.truth
                    .check_restore(whole, &result, &outcome.stderr, &restored)?;
            }
        }
        Ok(())
    }

    pub fn confirm(&mut self) {
        self.confirmed.append(&mut self.open);
        self.truth.unknown.append(&mut self.truth.replaced);
    }

    /// Rule 3.
    pub async fn end_faults(&mut self) -> Verdict {
        self.store().quota = None;
        self.store().is_locked = false;
        self.run_and_check(99).await?;
        // An unreadable file is reported once it has failed for five minutes.
        self.bucket.edit(|files| {
            let marks = files.iter_mut().filter(|it| it.0.contains("/damage/"));
            marks.for_each(|(_, file)| file.1 -= TimeDelta::minutes(6));
        });
        self.run_and_check(99).await?;
        let verified: Value = self
            .site
            .read("verify -o json")
            .await
            .stdout
            .parse()
            .unwrap_or_default();
        for damage in verified["damaged"].as_array().ok_or("verify fails")? {
            let damage = damage.as_str().unwrap();
            let lacks_journal = self
                .truth
                .harmed
                .iter()
                .any(|it| it.starts_with("journal/"));
            if !(lacks_journal && damage.contains("of the journal before")) {
                self.truth.check_damage(damage)?;
            }
        }
        self.confirm();
        self.bucket
            .edit(|files| files.values_mut().for_each(|it| it.1 -= TimeDelta::days(4)));
        let result = self.run_and_check(2).await?;
        let points = self.site.points().await;
        let is_pruned = result["notPruned"].is_null() && points.len() <= 4 && self.open.is_empty();
        require!(
            is_pruned,
            "rule 3, pruning does not resume: {points:?} {result}"
        );
        Ok(())
    }
}
