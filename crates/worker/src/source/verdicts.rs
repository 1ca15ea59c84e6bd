//! Passes the results of scheduled comparisons to the running source.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::copy::Copies;
use crate::connector::Context;

pub(crate) const DIFFERS: &str = "verify has found a difference";

#[derive(Default)]
pub(crate) struct Verdicts(Mutex<BTreeMap<String, Entry>>);

#[derive(Default)]
struct Entry {
    /// Whether the table was equal, and when that comparison began.
    verdict: Option<(bool, Instant)>,
    /// When the source last had a reason of its own to doubt the table's records.
    doubted_at: Option<Instant>,
    has_differed: bool,
}

impl Verdicts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, table: &str, is_equal: bool, began: Instant) {
        let mut entries = self.lock();
        let entry = entries.entry(table.to_owned()).or_default();
        entry.verdict = Some((is_equal, began));
        entry.has_differed &= !is_equal;
    }

    pub(crate) fn note_doubt(&self, table: &str) {
        self.lock().entry(table.to_owned()).or_default().doubted_at = Some(Instant::now());
    }

    /// Applies the new verdicts, and returns the tables that the caller must invalidate.
    pub(crate) fn apply(
        &self,
        context: &Context,
        copies: &mut Copies,
        is_captured: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut differing = Vec::new();
        for (table, entry) in self.lock().iter_mut() {
            let Some((is_equal, began)) = entry.verdict.take().filter(|_| is_captured(table))
            else {
                continue;
            };
            // The comparison may have read the rows before they changed.
            if entry.doubted_at >= Some(began) || copies.pending.contains_key(table) {
                continue;
            }
            if is_equal {
                if copies.stale.remove(table).is_some() {
                    tracing::info!("{table} is no longer stale, because verify has found it equal");
                }
            } else if std::mem::replace(&mut entry.has_differed, true) {
                // A difference that no copy repairs must not flood the topic.
                copies.mark_stale(
                    context,
                    table,
                    "verify has found a difference again after a copy",
                );
            } else {
                differing.push(table.clone());
            }
        }
        differing
    }
}
