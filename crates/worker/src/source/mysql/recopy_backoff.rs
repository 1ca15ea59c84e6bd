//! Delays the automatic copies of a table that keeps changing without row events, as by foreign key cascades.
//! The delay grows with the table's size and with each repeat.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::source::pacing::pause_before_repeat;

/// On average, such copies publish no more rows of a table than this.
const ROWS_PER_SECOND: u64 = 10;
/// After this long without a copy, earlier ones no longer count.
const QUIET: Duration = Duration::from_hours(2);

#[derive(Default)]
pub(super) struct RecopyBackoff {
    /// The rows of the last copy. The server's estimate can be a day old.
    pub(super) rows: u64,
    repeats: u32,
    last: Option<Instant>,
}

impl RecopyBackoff {
    pub(super) fn next_copy(&mut self, estimated_rows: Option<u64>) -> DateTime<Utc> {
        if self.last.is_some_and(|last| last.elapsed() > QUIET) {
            self.repeats = 0;
        }
        let rows = self.rows.max(estimated_rows.unwrap_or(0));
        let by_size = Duration::from_secs((rows / ROWS_PER_SECOND).min(u32::MAX.into()));
        Utc::now() + by_size.max(pause_before_repeat(self.repeats))
    }

    pub(super) fn note_repeat(&mut self) {
        self.repeats = self.repeats.saturating_add(1);
        self.last = Some(Instant::now());
    }
}
