//! Passes the results of scheduled comparisons to the running source.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;

struct Comparison {
    is_equal: bool,
    began: Instant,
}

pub(crate) enum Verdict {
    Equal,
    Differs,
    /// The table has not been equal since an earlier difference.
    DiffersAgain,
}

#[derive(Default)]
pub(crate) struct VerifyResults(Mutex<BTreeMap<String, Entry>>);

#[derive(Default)]
struct Entry {
    /// The last comparison, until the source takes it.
    latest: Option<Comparison>,
    /// When the source last had a reason of its own to doubt the table's records.
    marked_stale_at: Option<Instant>,
    has_differed: bool,
}

impl VerifyResults {
    pub(crate) fn add(&self, table: &str, is_equal: bool, began: Instant) {
        let mut entries = self.0.lock();
        let entry = entries.entry(table.to_owned()).or_default();
        entry.latest = Some(Comparison { is_equal, began });
        entry.has_differed &= !is_equal;
    }

    pub(crate) fn note_stale(&self, table: &str) {
        self.0
            .lock()
            .entry(table.to_owned())
            .or_default()
            .marked_stale_at = Some(Instant::now());
    }

    /// Takes the new verdicts, and returns those that still hold for the tables that are `wanted`.
    pub(crate) fn take(&self, wanted: impl Fn(&str) -> bool) -> Vec<(String, Verdict)> {
        let take = |(table, entry): (&String, &mut Entry)| {
            let Comparison { is_equal, began } = entry.latest.take()?;
            if !wanted(table) {
                return None;
            }
            // The comparison may have read the rows before they changed.
            if entry.marked_stale_at.is_some_and(|at| at >= began) {
                return None;
            }
            let verdict = if is_equal {
                Verdict::Equal
            } else if entry.has_differed {
                Verdict::DiffersAgain
            } else {
                Verdict::Differs
            };
            entry.has_differed = !is_equal;
            Some((table.clone(), verdict))
        };
        self.0.lock().iter_mut().filter_map(take).collect()
    }
}
