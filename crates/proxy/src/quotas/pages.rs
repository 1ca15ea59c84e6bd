//! Turns the bytes that a page may have into a number of records, which is all that a fetch can limit.
//!
//! The estimate comes from the last page of the same topic and connection, so a connection's first page has one
//! record.

use std::collections::HashMap;

/// The next records may be much larger than the last ones, so a page has at most this many times as many.
const GROWTH: u64 = 8;

/// The records and the bytes of the last page of each topic on one connection.
#[derive(Default)]
pub(crate) struct Pages(HashMap<String, (u64, u64)>);

impl Pages {
    /// Returns at least 1, because sinks take an empty page for a gap.
    pub(crate) fn most_records(&self, topic: &str, bytes: u64) -> u32 {
        let Some(&(records, size)) = self.0.get(topic) else {
            return 1;
        };
        let fitting = bytes / size.div_ceil(records).max(1);
        u32::try_from(fitting.clamp(1, records * GROWTH)).unwrap_or(u32::MAX)
    }

    pub(crate) fn record(&mut self, topic: &str, records: u64, bytes: usize) {
        if records > 0 {
            self.0.insert(topic.to_owned(), (records, bytes as u64));
        }
    }
}
