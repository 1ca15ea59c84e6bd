//! Decides which records of a topic are those of a deleted one, whose files the broker keeps.
//!
//! They are told apart by their time. A wrong clock must not cost a record, so partitions that were empty
//! when the topic was created are never searched.

use super::observation::Reported;
use crate::retention::Millis;

/// What an object has recorded about the creation of its topic. The times are the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Creation {
    /// When the object claimed a topic that did not exist. `None` for an adopted topic.
    pub claimed_at: Option<Millis>,
    /// When the topic was created, if it had records at once.
    pub made_at: Option<Millis>,
    /// The first partition that was added later.
    pub grown_from: Option<u32>,
}

/// The records that may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leftovers {
    pub first_partition: u32,
    /// The time that they predate.
    pub before: Millis,
}

impl Creation {
    /// Returns the records to delete. The object must own the topic on this cluster, and only a standalone broker
    /// keeps files. `volume_since` reads since when the broker is known to have its volume.
    pub fn leftovers(
        self,
        is_owned: bool,
        replicates: bool,
        volume_since: impl FnOnce() -> Option<Millis>,
    ) -> Option<Leftovers> {
        let bounds = self.bounds().filter(|_| is_owned && !replicates)?;
        // Bounds describe one volume: on one that was rebuilt or bound later, the older records are the ones that
        // were recovered.
        (volume_since()? <= bounds.before).then_some(bounds)
    }

    /// Returns the partition to record before the topic grows for the first time. `None` for an adopted topic,
    /// whose older records are its own.
    pub fn first_added(self, reported: &Reported) -> Option<u32> {
        let is_due = self.claimed_at.is_some() && self.bounds().is_none();
        match reported {
            Reported::Present { partitions, .. } if is_due => Some(*partitions),
            _ => None,
        }
    }

    fn bounds(self) -> Option<Leftovers> {
        let (first_partition, before) = match self.made_at {
            Some(at) => (0, at),
            None => self.grown_from.zip(self.claimed_at)?,
        };
        Some(Leftovers {
            first_partition,
            before,
        })
    }
}
