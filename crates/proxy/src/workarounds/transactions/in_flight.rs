//! Records of transactions that the broker may have, while the ledger lacks their offsets.
//!
//! If the answer never comes, such a record is hidden by its time and content. That must not hide an
//! equal record of another request. So other writes to the topic run concurrently, but are acknowledged
//! only when the offset is known.
//!
//! Bound: one entry for each open transaction, and one for each unanswered record of the last hour.

use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::workarounds::clock::{Began, Millis, now};

/// How long a broker may still take to read a request whose connection is gone.
const GRACE_MILLIS: u16 = 1000;
/// Longer than any write takes.
const KEEP: Duration = Duration::from_hours(1);

struct Record {
    topic: String,
    began: Began,
    /// It is closed when the ledger knows the record.
    end: watch::Receiver<()>,
}

impl Record {
    fn is_in_flight(&self, topic: &str) -> bool {
        self.topic == topic && self.end.has_changed().is_ok()
    }
}

#[derive(Default)]
pub(super) struct InFlight {
    records: Mutex<Vec<Record>>,
    /// Until when an unanswered record may be dated, in one topic or in any.
    pauses: Mutex<Vec<(Option<String>, Instant)>>,
}

/// The latest time of a record that is given up now.
pub(super) fn end_of_grace() -> Millis {
    now() + Millis::from(GRACE_MILLIS)
}

impl InFlight {
    /// The record is in flight until the result is dropped.
    pub(super) fn add(&self, topic: &str) -> watch::Sender<()> {
        let (sender, end) = watch::channel(());
        let mut records = self.records.lock();
        records.retain(|record| record.end.has_changed().is_ok());
        records.push(Record {
            topic: topic.to_owned(),
            began: Began::now(),
            end,
        });
        sender
    }

    pub(super) fn has(&self, topic: &str) -> bool {
        self.records.lock().iter().any(|it| it.is_in_flight(topic))
    }

    /// Waits until the ledger knows all records that the broker has of this topic now.
    pub(super) async fn settle(&self, topic: &str) {
        self.settle_until(topic, Millis::MAX).await;
    }

    /// The same for the records that are dated up to a time.
    pub(super) async fn settle_until(&self, topic: &str, time: Millis) {
        let concerns = |record: &&Record| record.is_in_flight(topic) && record.began.is_by(time);
        let ends: Vec<_> = {
            let records = self.records.lock();
            let concerned = records.iter().filter(concerns);
            concerned.map(|record| record.end.clone()).collect()
        };
        for mut end in ends {
            let _ = end.changed().await;
        }
    }

    /// Delays writes until just after [`end_of_grace`].
    pub(super) fn pause(&self, topic: Option<&str>) {
        let end = Instant::now() + Duration::from_millis(u64::from(GRACE_MILLIS) + 10);
        let mut pauses = self.pauses.lock();
        pauses.retain(|(other, end)| other.as_deref() != topic && end.elapsed() < KEEP);
        pauses.push((topic.map(str::to_owned), end));
    }

    fn pause_after(&self, topic: &str, time: Instant) -> Option<Instant> {
        self.pauses.lock().iter().find_map(|(name, end)| {
            (*end > time && name.as_ref().is_none_or(|name| name == topic)).then_some(*end)
        })
    }

    /// Runs a write, and fails if it could be mistaken for an unanswered record.
    pub(super) async fn guard<T>(
        &self,
        topic: &str,
        write: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        while let Some(end) = self.pause_after(topic, Instant::now()) {
            sleep_until(end).await;
        }
        let started = Instant::now();
        let answer = write.await?;
        self.settle(topic).await;
        ensure!(
            self.pause_after(topic, started).is_none(),
            "a write of a transaction to the same topic failed, so the client must send its records again"
        );
        Ok(answer)
    }
}
