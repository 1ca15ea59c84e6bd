//! Remembers the copies that began after the checkpoint at which a source resumes.
//!
//! A restore can remove the request for a copy and its checkpoints, while the topic or its readers keep
//! the `truncate`. Nothing in the database's log would cause that copy again.

use std::collections::BTreeMap;

use chrono::Utc;
use parking_lot::Mutex;

/// When this process last planned or began a copy of each table, in microseconds.
#[derive(Default)]
pub(crate) struct CopyTimes(Mutex<BTreeMap<String, i64>>);

impl CopyTimes {
    /// Records a copy of the table. Its time is later than `saved`, the last time in the checkpoint, and than
    /// all earlier copies, even if the clock has gone back.
    pub(crate) fn note(&self, table: &str, saved: Option<i64>) {
        let earliest = self.last().max(saved).unwrap_or(0) + 1;
        self.0.lock().insert(
            table.to_owned(),
            Utc::now().timestamp_micros().max(earliest),
        );
    }

    pub(crate) fn last(&self) -> Option<i64> {
        self.0.lock().values().max().copied()
    }

    /// The tables with a copy after `time`.
    pub(crate) fn after(&self, time: Option<i64>) -> Vec<String> {
        let times = self.0.lock();
        let later = times
            .iter()
            .filter(|(_, at)| time.is_none_or(|time| **at > time));
        later.map(|(table, _)| table.clone()).collect()
    }
}
