//! The volume that the broker 0.0.22, and the proxy and the volume check of commit f5a8e16f, have written to
//! `tests/data/f5a8e16f-volume`. Never write it again.
//!
//! - `orders` has records of transactions, whose values say how these ended. The proxy was killed twice, so its
//!   journal has a snapshot, events and an open transaction.
//! - The check has removed the torn third record of `payments`, in which the group `billing` has the offset 1.
//! - The check has set aside `wide` for its 20 partitions. Partition 7 has a record.

use std::process::Command;

use rivven_test_support::process::{data_directory, output};
use tempfile::TempDir;

pub fn copy() -> TempDir {
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/f5a8e16f-volume/.");
    let volume = data_directory();
    output(Command::new("cp").args(["-R", stored]).arg(volume.path()));
    volume
}
