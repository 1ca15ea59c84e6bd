//! The gaps that readers have passed, and that neither compaction, retention nor a rebuild explains.
//!
//! Bound: the first [`REMEMBERED`]. The log has the others.

use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivven_broker_client::Partition;

use super::loss::Loss;
use crate::log;

const REMEMBERED: usize = 16;
/// A broker that starts has forgotten which topics are compacted, until the operator tells it again.
const SETTINGS_RETURN_WITHIN: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cause {
    /// The segment has records that the broker does not return.
    Damage,
    /// The records are gone, and the topic is not compacted.
    Absence,
}

struct Skip {
    partition: Partition,
    offsets: Range<u64>,
    cause: Cause,
    found: Instant,
}

#[derive(Default)]
pub(super) struct Skips(Mutex<Vec<Skip>>);

impl Skips {
    pub(super) fn add(&self, partition: &Partition, offsets: Range<u64>, cause: Cause) {
        let mut skips = self.0.lock();
        // Readers enter a gap at different offsets, and one at the partition's end grows.
        let is_same = |known: &Skip| {
            known.partition == *partition
                && known.offsets.start < offsets.end
                && offsets.start < known.offsets.end
        };
        if skips.iter().any(is_same) {
            return;
        }
        let skip = Skip {
            partition: partition.clone(),
            offsets,
            cause,
            found: Instant::now(),
        };
        log::limited(skip.describe().message);
        if skips.len() < REMEMBERED {
            skips.push(skip);
        }
    }

    /// The topic is compacted after all.
    pub(super) fn explain(&self, topic: &str) {
        let is_explained = |it: &Skip| it.partition.topic == topic && it.cause == Cause::Absence;
        self.0.lock().retain(|skip| !is_explained(skip));
    }

    pub(super) fn list(&self, now: Instant) -> Vec<Loss> {
        let is_certain =
            |it: &&Skip| it.cause == Cause::Damage || now >= it.found + SETTINGS_RETURN_WITHIN;
        let skips = self.0.lock();
        let certain = skips.iter().filter(is_certain);
        certain.map(Skip::describe).collect()
    }
}

impl Skip {
    fn describe(&self) -> Loss {
        let (kind, why) = match self.cause {
            Cause::Damage => ("unreadable", "the broker cannot read them"),
            Cause::Absence => (
                "missing",
                "their records are gone although the topic is not compacted",
            ),
        };
        let (offsets, partition) = (&self.offsets, &self.partition);
        Loss {
            id: format!("{kind}:{partition}:{offsets:?}"),
            message: format!("readers skip the offsets {offsets:?} of {partition}, because {why}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_records_are_reported_once_unless_their_topic_turns_out_to_be_compacted() {
        let skips = Skips::default();
        for (topic, offsets) in [("orders", 5..90), ("orders", 7..90), ("prices", 5..90)] {
            let topic = topic.to_owned();
            skips.add(&Partition { topic, index: 0 }, offsets, Cause::Absence);
        }
        assert!(skips.list(Instant::now()).is_empty());
        skips.explain("prices");
        let reported = skips.list(Instant::now() + SETTINGS_RETURN_WITHIN);
        assert!(matches!(&reported[..], [only] if only.id == "missing:orders/0:5..90"));
    }
}
