//! The volumes in `tests/data`. The broker 0.0.22 has written each, with the proxy and the volume check of the
//! commit or release in its name. Never write one again.

use std::process::Command;

use rivven_test_support::process::{data_directory, output};
use tempfile::TempDir;

/// - `orders` has records of transactions, whose values say how these ended. The proxy was killed twice, so its
///   journal has a snapshot, events and an open transaction.
/// - The check has removed the torn third record of `payments`, in which the group `billing` has the offset 1.
/// - The check has set aside `wide` for its 20 partitions. Partition 7 has a record.
pub const WITH_TRANSACTIONS: &str = "f5a8e16f-volume";

/// - The first two of the three records of `payments` were deleted.
/// - A client has deleted the topic `clicks` with its record, before the operator had named the managed topics.
/// - The compaction of `orders` waits for the group `cache`, which is behind a closed segment.
pub const WITH_DELETIONS: &str = "0.2.0-volume";

pub fn copy(name: &str) -> TempDir {
    let stored = format!("{}/tests/data/{name}/.", env!("CARGO_MANIFEST_DIR"));
    let volume = data_directory();
    output(Command::new("cp").args(["-R", &stored]).arg(volume.path()));
    volume
}
