//! The size and the pace of the reads of a table. Used for all databases.

use std::time::Duration;

/// A chunk ends with the row that exceeds this size.
pub(crate) const CHUNK_BYTES: usize = 4 << 20;
const MAX_CHUNK_ROWS: usize = 8192;

/// The pause before a copy that was already repeated `count` times, so that it cannot flood the topic.
pub(crate) fn pause_before_repeat(count: u32) -> Duration {
    Duration::from_secs(4_u64.saturating_pow(count)).min(Duration::from_hours(1))
}

/// Pauses as long as a read of a scheduled `verify` has taken, so that its session is busy at most half of
/// the time.
pub(crate) async fn throttle_after(read: Duration) {
    tokio::time::sleep(read.max(Duration::from_millis(20))).await;
}

/// The `LIMIT` of the next chunk. It starts low, because the width of the rows is unknown.
#[derive(Clone, Copy)]
pub(crate) struct ChunkLimit {
    pub(crate) rows: usize,
}

impl Default for ChunkLimit {
    fn default() -> Self {
        Self { rows: 64 }
    }
}

impl ChunkLimit {
    /// Aims at half of [`CHUNK_BYTES`], so that a chunk rarely has to be cut short.
    pub(crate) fn adapt(&mut self, rows: usize, bytes: usize) {
        let fitting = rows * (CHUNK_BYTES / 2) / bytes.max(1);
        self.rows = fitting.min(self.rows * 4).clamp(1, MAX_CHUNK_ROWS);
    }
}
