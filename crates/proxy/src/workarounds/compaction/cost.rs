//! What a compaction needs, and whether that fits. `docs/reference/performance.md` compares the
//! estimate with the broker's memory.
//!
//! Last segments count too, because any write can close one just before a compaction.

use std::collections::HashMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use rivven_contract::disk::{Cause, Limited};

use super::sample::Sample;
use crate::workarounds::volume::Volume;

/// What a loaded record takes beyond its size on disk: its structure, allocations and entry in a map.
const LOADED_RECORD: u64 = 320;
/// The same for a record of the segment that is being copied.
const COPIED_RECORD: u64 = 160;
/// The broker without any record.
const BROKER: u64 = 32 << 20;
/// An index takes at most one byte for so many of its segment, on disk and in memory.
const BYTES_PER_INDEX_BYTE: u64 = 256;

/// The samples of segments, by their files.
pub(super) type Samples = HashMap<PathBuf, Sample>;

/// The broker compacts one partition at a time, and copies one segment at a time.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    memory: u64,
    pub(super) copy: u64,
}

/// What the broker has.
pub(super) struct Room {
    pub(super) memory_limit: Option<u64>,
    /// The bytes of all topics, whose indexes the broker keeps in memory.
    pub(super) stored: u64,
    pub(super) available: Option<u64>,
    pub(super) reserve: u64,
}

impl Cost {
    /// Reads the segments that have no valid sample in `earlier`, and adds all samples to `current`.
    pub(super) fn measure(
        volume: &Volume,
        topic: &str,
        earlier: &Samples,
        current: &mut Samples,
    ) -> Result<Self> {
        ensure!(!volume.is_outdated, "cannot measure the volume");
        let mut cost = Self::default();
        let Some(topic) = volume.topics.get(topic) else {
            return Ok(cost);
        };
        ensure!(!topic.is_unreadable, "cannot read the topic's folder");
        for partition in &topic.partitions {
            let (mut loaded, mut copied) = (0, 0);
            for segment in &partition.segments {
                let bytes = segment.bytes;
                let log = partition.folder.join(format!("{:020}.log", segment.base));
                let known = earlier.get(&log).filter(|it| it.is_valid_for(bytes));
                let sample = match known {
                    Some(known) => Some(*known),
                    None => Sample::take(&log, bytes)
                        .with_context(|| format!("cannot sample {}", log.display()))?,
                };
                current.extend(sample.map(|it| (log, it)));
                let sample = sample.unwrap_or_default().scaled(bytes);
                // The map has a copy of each key, and an allocator rounds sizes up by as much as a quarter.
                loaded += (bytes + sample.key_bytes) * 5 / 4 + sample.records * LOADED_RECORD;
                copied = copied.max(bytes + sample.records * COPIED_RECORD);
                cost.copy = cost.copy.max(bytes + bytes / BYTES_PER_INDEX_BYTE);
            }
            cost.memory = cost.memory.max(loaded + copied);
        }
        Ok(cost)
    }

    /// Returns what limits the topic. `obstacle` forbids compaction whatever it costs.
    pub(super) fn limit(
        self,
        topic: &str,
        obstacle: Option<Cause>,
        room: &Room,
    ) -> Option<Limited> {
        // The added quarter is for clients' requests, and for records that arrive during a compaction.
        let memory = self.memory * 5 / 4 + BROKER + room.stored / BYTES_PER_INDEX_BYTE;
        // A copy may use half of the reserve, so that compaction can make room on a full disk.
        let free = self.copy + room.reserve / 2;
        let limit = room.memory_limit.unwrap_or(u64::MAX);
        let available = room.available.unwrap_or(u64::MAX);
        let mut limited = Limited::default();
        (limited.cause, limited.withheld) = match obstacle {
            Some(cause) => (cause, true),
            None if memory > limit => (Cause::Memory, true),
            None if free > available => (Cause::Space, true),
            None if memory > limit / 3 * 2 => (Cause::Memory, false),
            None if free > available / 2 => (Cause::Space, false),
            None => return None,
        };
        topic.clone_into(&mut limited.topic);
        limited.needed_memory_bytes = memory;
        limited.needed_free_bytes = free;
        Some(limited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_comes_before_each_limit() {
        let cost = Cost {
            memory: 80 << 20,
            copy: 16 << 20,
        };
        // In MiB: the memory limit, the free space, and the size of all topics.
        for (figures, expected) in [
            ([200, 96, 0], None),
            ([190, 96, 0], Some((Cause::Memory, false))),
            ([131, 96, 0], Some((Cause::Memory, true))),
            ([200, 96, 20_000], Some((Cause::Memory, true))),
            ([200, 95, 0], Some((Cause::Space, false))),
            ([190, 47, 0], Some((Cause::Space, true))),
        ] {
            let [memory, available, stored] = figures.map(|mib: u64| mib << 20);
            let room = Room {
                memory_limit: Some(memory),
                stored,
                available: Some(available),
                reserve: 64 << 20,
            };
            let limited = cost.limit("orders", None, &room);
            assert_eq!(
                limited.map(|it| (it.cause, it.withheld)),
                expected,
                "{figures:?}"
            );
        }
    }
}
