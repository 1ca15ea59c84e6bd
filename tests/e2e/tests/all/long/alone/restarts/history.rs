//! What each application has written or read, and what has gone wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

#[derive(Clone, Default)]
pub struct History(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The records that were acknowledged to a producer or returned to a consumer, by its name.
    records: BTreeMap<String, Vec<(Instant, String)>>,
    failures: Vec<String>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(&self, name: &str, value: &str) {
        let record = (Instant::now(), value.to_owned());
        self.lock()
            .records
            .entry(name.to_owned())
            .or_default()
            .push(record);
    }

    /// Runs `work`, and records its error.
    pub async fn watch(self, name: &str, work: impl Future<Output = Result<()>>) {
        if let Err(error) = work.await {
            self.lock().failures.push(format!("{name}: {error:#}"));
        }
    }

    /// Fails if anything has failed so far.
    pub fn check(&self) -> Result<()> {
        let failures = self.lock().failures.join("\n");
        ensure!(failures.is_empty(), "{failures}");
        Ok(())
    }

    pub fn values(&self, names: &[&str]) -> BTreeSet<String> {
        let state = self.lock();
        let records = names.iter().filter_map(|name| state.records.get(*name));
        records.flatten().map(|(_, value)| value.clone()).collect()
    }

    /// The time that an application has waited for each of its records after `since`.
    pub fn pauses(&self, name: &str, since: Instant) -> Vec<Duration> {
        let state = self.lock();
        let pairs = state
            .records
            .get(name)
            .into_iter()
            .flat_map(|all| all.windows(2));
        pairs
            .filter(|pair| pair[1].0 > since)
            .map(|pair| pair[1].0 - pair[0].0)
            .collect()
    }
}
