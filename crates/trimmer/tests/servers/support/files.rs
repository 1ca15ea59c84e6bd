//! One partition, written and read by the broker's own storage library.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rivven_core::Message;
use rivven_core::storage::LogManager;
use rivven_test_support::process::data_directory;
use tempfile::TempDir;

use super::client::TOPIC;

pub const LOG: &str = "orders/partition-0/00000000000000000000.log";
#[allow(dead_code, reason = "the tests without servers use it")]
pub const INDEX: &str = "orders/partition-0/00000000000000000000.index";
pub const ONE_SEGMENT: u64 = 1 << 30;

pub struct Volume {
    home: TempDir,
    segment_bytes: u64,
}

impl Volume {
    pub fn new(segment_bytes: u64) -> Self {
        Self {
            home: data_directory(),
            segment_bytes,
        }
    }

    pub fn path(&self) -> &Path {
        self.home.path()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Recovers the partition as a starting broker does, and returns it with its next offset.
    pub async fn start(&self) -> (LogManager, u64) {
        let log = LogManager::new(self.path().into(), TOPIC, 0, self.segment_bytes);
        let mut log = log.await.unwrap();
        let next = log.recover_next_offset().await.unwrap();
        (log, next)
    }

    /// Appends records, and returns their positions. Every second one has the same key.
    pub async fn append(&self, count: u64, value: &[u8]) -> Vec<u64> {
        let (mut log, next) = self.start().await;
        let message = |offset| {
            let key = (offset % 2 == 0).then(|| "key".into());
            (
                offset,
                Message {
                    key,
                    ..Message::new(value.to_vec().into())
                },
            )
        };
        let positions = log
            .append_batch((next..next + count).map(message).collect())
            .await
            .unwrap();
        log.flush().await.unwrap();
        positions
    }

    /// Asserts what a consumer gets that reads record by record, and what else the broker needs.
    pub async fn assert_has(&self, offsets: impl IntoIterator<Item = u64>) {
        let (log, end) = self.start().await;
        let mut next = 0;
        for offset in offsets {
            let found = log.read(next, 1).await.unwrap();
            assert_eq!(found.first().map(|record| record.offset), Some(offset));
            next = offset + 1;
        }
        assert_eq!(end, next);
        // Retention depends on this search, which reads each segment from its first byte.
        log.find_offset_for_timestamp(i64::MAX).await.unwrap();
    }
}

pub fn length(file: &Path) -> u64 {
    fs::metadata(file).unwrap().len()
}

pub fn resize(file: &Path, length: u64) {
    File::options()
        .write(true)
        .open(file)
        .unwrap()
        .set_len(length)
        .unwrap();
}

pub fn overwrite(file: &Path, position: u64, bytes: &[u8]) {
    File::options()
        .write(true)
        .open(file)
        .unwrap()
        .write_all_at(bytes, position)
        .unwrap();
}

pub fn zero(file: &Path, range: Range<u64>) {
    overwrite(file, range.start, &vec![0; range.count()]);
}

/// Returns all files below a folder, except the write-ahead log.
pub fn snapshot(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            files.insert(path.clone(), fs::read(path).unwrap());
        } else if !path.ends_with("wal") {
            files.extend(snapshot(&path));
        }
    }
    files
}

/// Returns a volume with 40 records, and their positions.
pub async fn written() -> (Volume, Vec<u64>) {
    let volume = Volume::new(ONE_SEGMENT);
    let positions = volume.append(40, &[1; 1500]).await;
    (volume, positions)
}
